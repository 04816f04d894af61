import type { sendUnaryData, ServiceError } from '@grpc/grpc-js';

import type { PreviewAnswer } from '../core/view-leader/preview.js';
import { type ShardAnswer, shardMembers } from '../core/view-leader/shard-commands.js';
import { preconditionError } from '../transport/grpc-errors.js';
import { memberToWire } from '../wire/convert-view.js';
import type {
  LeaderServiceServer,
  ListShardsResponse,
  PreviewPlacementResponse,
} from '../wire/gen/kvs/v1/leader.js';
import { commandError } from './command-error.js';
import type { LeaderDriver } from './driver.js';

type Ready = (refuse: (error: Partial<ServiceError>) => void) => LeaderDriver | null;

/** The shard operations of the view leader's service. */
export function shardService(
  ready: Ready,
): Pick<LeaderServiceServer, 'listShards' | 'addShardMember' | 'reshard' | 'removeShard'> {
  return {
    listShards: (_call, done) => {
      const driver = ready(done);
      if (driver === null) return;
      const { policy } = driver.view.parameters;
      if (policy === 'shards') done(null, shardsOf(driver));
      else done(preconditionError('NO_SHARDS', `the policy is ${policy}, which has no shards`));
    },
    addShardMember: (call, done) => {
      const { shard, id } = call.request;
      const driver = ready(done);
      if (driver === null) return undefined;
      return tell(
        driver,
        driver.shards((shards) => shards.addMember(shard, id)),
        done,
      );
    },
    reshard: (call, done) => {
      const { shards: count, dryRun } = call.request;
      const driver = ready(done);
      if (driver === null) return undefined;
      if (!dryRun) {
        return tell(
          driver,
          driver.shards((shards) => shards.reshard(count)),
          done,
        );
      }
      previewToWire(driver.previewReshard(count), (error, preview) => {
        if (preview === null) done(error);
        else done(null, { epoch: driver.view.epoch, preview });
      });
      return undefined;
    },
    removeShard: (call, done) => {
      const { shard } = call.request;
      const driver = ready(done);
      if (driver === null) return undefined;
      return tell(
        driver,
        driver.shards((shards) => shards.remove(shard)),
        done,
      );
    },
  };
}

/** Passes on a preview, or the reason why there is none. */
export function previewToWire(
  answer: PreviewAnswer,
  done: (error: Partial<ServiceError> | null, preview: PreviewPlacementResponse | null) => void,
): void {
  if (!answer.ok) {
    done(preconditionError(answer.code, answer.message), null);
    return;
  }
  const { moves, loads, replicasLeast, seconds } = answer.preview;
  done(null, { moves: [...moves], loads: [...loads], replicasLeast, seconds });
}

function shardsOf(driver: LeaderDriver): ListShardsResponse {
  const { members, parameters } = driver.view;
  const held = new Map(driver.status().members.map((status) => [status.member.ordinal, status]));
  return {
    shards: shardMembers(members.values(), parameters.shardCount).map((list, at) => ({
      shard: at + 1,
      records: list.reduce((sum, one) => sum + (held.get(one.ordinal)?.primaryRecords ?? 0), 0),
      members: list.map((member) => {
        const { id, address, state } = memberToWire(member);
        return { id, address, state, records: held.get(member.ordinal)?.records ?? 0 };
      }),
    })),
  };
}

async function tell(
  driver: LeaderDriver,
  answering: Promise<ShardAnswer>,
  done: sendUnaryData<{ epoch: number; preview: undefined }>,
): Promise<void> {
  const answer = await answering;
  if (answer.ok) done(null, { epoch: driver.view.epoch, preview: undefined });
  else done(commandError(answer));
}
