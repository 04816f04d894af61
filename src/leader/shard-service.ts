import { shardOfBucket } from '../core/view/copies.js';
import { MemberState, type View } from '../core/view/view.js';
import type { MemberStatus } from '../core/view-leader/status/status.js';
import type { ViewLeader } from '../core/view-leader/view-leader.js';
import type { PreviewAnswer } from '../core/view-leader/rebalance/preview.js';
import { shardMembers } from '../core/view-leader/rebalance/shard-assignment.js';
import type { ShardAnswer, ShardCommands } from '../core/view-leader/commands/shard-commands.js';
import { preconditionError } from '../transport/grpc-errors.js';
import type { Done, Handlers } from '../transport/grpc/handlers.js';
import { memberToWire } from '../wire/convert-view.js';
import type {
  LeaderServiceService,
  ListShardsResponse,
  PreviewPlacementResponse,
} from '../wire/gen/kvs/v1/leader.js';
import { commandError } from './command-error.js';
import type { LeaderDriver } from './driver.js';
import type { WhenReady } from './when-ready.js';

/** The shard operations of the view leader's service. */
export function shardService(
  whenReady: WhenReady,
): Pick<
  Handlers<typeof LeaderServiceService>,
  'listShards' | 'addShardMember' | 'reshard' | 'removeShard'
> {
  return {
    listShards: whenReady((driver, _call, done) => {
      const { policy } = driver.view.parameters;
      if (policy === 'shards')
        done(null, shardsOf(driver.view, driver.status().members, driver.machine));
      else
        done(
          preconditionError('NO_SHARDS', `the placement policy is ${policy}, which has no shards`),
        );
    }),
    addShardMember: whenReady((driver, call, done) => {
      const { shard, id } = call.request;
      return change(driver, done, (shards) => shards.addMember(shard, id));
    }),
    reshard: whenReady((driver, call, done) => {
      const { shards: count, dryRun } = call.request;
      if (!dryRun) {
        return change(driver, done, (shards) => shards.reshard(count));
      }
      answerPreview(driver.machine.shards.preview(count), done, (preview) => ({
        epoch: driver.view.epoch,
        preview,
      }));
      return undefined;
    }),
    removeShard: whenReady((driver, call, done) => {
      const { shard } = call.request;
      return change(driver, done, (shards) => shards.remove(shard));
    }),
  };
}

/** Answers with a preview, or with the reason why there is none. */
export function answerPreview<Response>(
  answer: PreviewAnswer,
  done: Done<Response>,
  responseWith: (preview: PreviewPlacementResponse) => Response,
): void {
  if (!answer.ok) {
    done(preconditionError(answer.code, answer.message));
    return;
  }
  const { moves, loads, ...rest } = answer.preview;
  done(null, responseWith({ moves: [...moves], loads: [...loads], ...rest }));
}

export function shardsOf(
  view: View,
  statuses: readonly MemberStatus[],
  leader: Pick<ViewLeader, 'census'>,
): ListShardsResponse {
  const held = new Map(statuses.map((status) => [status.member.ordinal, status]));
  const lists = shardMembers(view.members.values(), view.parameters.shardCount);
  const shards = lists.map((list, at) => {
    const own = view.rows.flatMap(({ replicas }, bucket) => {
      return shardOfBucket(view, bucket) === at + 1 ? { bucket, replicas } : [];
    });
    const counts = own.flatMap(({ bucket }) => leader.census.get(bucket)?.records ?? []);
    const members = list.map((member) => {
      const { ordinal, id, address } = member;
      const { isSilent = true, records = 0, buckets = 0 } = held.get(ordinal) ?? {};
      const seen = isSilent ? { ...member, state: MemberState.Down } : member;
      const hasAll = own.every(({ replicas }) => replicas.includes(ordinal));
      const isUp = seen.state === MemberState.Up;
      const isInSync = isUp && hasAll && buckets === own.length;
      const { state } = memberToWire(seen);
      return { ordinal, id, address, state, records: isUp ? records : 0, isInSync };
    });
    const records = counts.reduce((sum, count) => sum + count, 0);
    return { shard: at + 1, records, uncounted: own.length - counts.length, members };
  });
  return { shards };
}

async function change(
  driver: LeaderDriver,
  done: Done<{ epoch: number; preview: undefined }>,
  command: (shards: ShardCommands) => ShardAnswer,
): Promise<void> {
  const answer = await driver.shards(command);
  if (answer.ok) done(null, { epoch: driver.view.epoch, preview: undefined });
  else done(commandError(answer));
}
