import type { sendUnaryData } from '@grpc/grpc-js';

import type { PreviewAnswer } from '../core/view-leader/preview.js';
import {
  type ShardAnswer,
  shardMembers,
  type ShardCommands,
} from '../core/view-leader/shard-commands.js';
import { preconditionError } from '../transport/grpc-errors.js';
import { memberToWire } from '../wire/convert-view.js';
import type {
  LeaderServiceServer,
  ListShardsResponse,
  PreviewPlacementResponse,
} from '../wire/gen/kvs/v1/leader.js';
import { commandError } from './command-error.js';
import type { LeaderDriver } from './driver.js';
import type { WhenReady } from './when-ready.js';

/** The shard operations of the view leader's service. */
export function shardService(
  whenReady: WhenReady,
): Pick<LeaderServiceServer, 'listShards' | 'addShardMember' | 'reshard' | 'removeShard'> {
  return {
    listShards: whenReady((driver, _call, done) => {
      const { policy } = driver.view.parameters;
      if (policy === 'shards') done(null, shardsOf(driver));
      else done(preconditionError('NO_SHARDS', `the policy is ${policy}, which has no shards`));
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
      answerPreview(driver.machine.previewReshard(count), done, (preview) => ({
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
  done: sendUnaryData<Response>,
  responseWith: (preview: PreviewPlacementResponse) => Response,
): void {
  if (!answer.ok) {
    done(preconditionError(answer.code, answer.message));
    return;
  }
  const { moves, loads, replicasLeast, seconds } = answer.preview;
  done(null, responseWith({ moves: [...moves], loads: [...loads], replicasLeast, seconds }));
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

async function change(
  driver: LeaderDriver,
  done: sendUnaryData<{ epoch: number; preview: undefined }>,
  command: (shards: ShardCommands) => ShardAnswer,
): Promise<void> {
  const answer = await driver.shards(command);
  if (answer.ok) done(null, { epoch: driver.view.epoch, preview: undefined });
  else done(commandError(answer));
}
