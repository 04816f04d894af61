import { cannot } from '../core/view-leader/operator-refusal.js';
import { shardOfBucket } from '../core/view/copies.js';
import { MemberState, type View } from '../core/view/view.js';
import type { MemberStatus } from '../core/view-leader/status/status.js';
import type { ViewLeader } from '../core/view-leader/view-leader.js';
import { shardMembers } from '../core/view-leader/rebalance/shard-assignment.js';
import type { ShardAnswer, ShardCommands } from '../core/view-leader/commands/shard-commands.js';
import type { Handlers } from '../transport/grpc/handlers.js';
import type { LeaderServiceService, ListShardsResponse } from '../wire/gen/kvs/v1/leader.js';
import type { LeaderDriver } from './driver.js';
import { type Answer, type WhenReady, withPreview } from './when-ready.js';

/** The shard operations of the view leader's service. */
export function shardService(
  whenReady: WhenReady,
): Pick<
  Handlers<typeof LeaderServiceService>,
  'listShards' | 'addShardMember' | 'reshard' | 'removeShard'
> {
  return {
    listShards: whenReady((driver) => {
      const { policy } = driver.view.parameters;
      if (policy === 'shards')
        return shardsOf(driver.view, driver.status().members, driver.machine);
      return cannot('NO_SHARDS', `the placement policy is ${policy}, which has no shards`);
    }),
    addShardMember: whenReady((driver, { request: { shard, id } }) =>
      change(driver, (shards) => shards.addMember(shard, id)),
    ),
    reshard: whenReady(async (driver, { request: { shards: count, dryRun } }) => {
      if (!dryRun) return change(driver, (shards) => shards.reshard(count));
      return withPreview({ epoch: driver.view.epoch }, driver.machine.shards.preview(count));
    }),
    removeShard: whenReady((driver, { request }) =>
      change(driver, (shards) => shards.remove(request.shard)),
    ),
  };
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
      const state = isSilent ? MemberState.Down : member.state;
      const hasAll = own.every(({ replicas }) => replicas.includes(ordinal));
      const isUp = state === MemberState.Up;
      const isInSync = isUp && hasAll && buckets === own.length;
      return { ordinal, id, address, state, records: isUp ? records : 0, isInSync };
    });
    const records = counts.reduce((sum, count) => sum + count, 0);
    return { shard: at + 1, records, uncounted: own.length - counts.length, members };
  });
  return { shards };
}

async function change(
  driver: LeaderDriver,
  command: (shards: ShardCommands) => ShardAnswer,
): Promise<Answer<{ epoch: number; preview: undefined }>> {
  const answer = await driver.execute(() => command(driver.machine.shards));
  return answer.ok ? { epoch: driver.view.epoch, preview: undefined } : answer;
}
