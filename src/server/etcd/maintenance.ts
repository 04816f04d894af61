import { createHash } from 'node:crypto';

import { only, PLAIN_READ } from '../../core/common/ordered.js';
import { sizeIn } from '../../core/protocol/namespace-sizes.js';
import { seesSize } from '../../core/view/access.js';
import { sleep } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { ownerOf } from '../../transport/security/identity.js';
import {
  type AlarmMember,
  AlarmRequest_AlarmAction as AlarmAction,
  AlarmType,
  type HashKVResponse,
  type MaintenanceService,
} from '../../wire/gen/etcd/rpc.js';
import { ERRORS, ownError } from './errors.js';
import type { EtcdCall } from './etcd-call.js';
import type { EtcdHandlers } from './handlers.js';
import { RangePages, readPatiently } from './range-pages.js';
import { ETCD_VERSION } from './settings.js';

/** Time after which `Status` reports that there is no leader, ms. */
const STATUS_MS = 1000;
const ALL_KEYS = { start: '', end: '' } as const;

export const MAINTENANCE: EtcdHandlers<typeof MaintenanceService> = {
  /** The leader is the primary of the namespace. Answers also without one. */
  status: async (call) => {
    const { server, served } = call;
    const hasLeader = await Promise.race([served.findLeader(), sleep(STATUS_MS, { ref: false })]);
    const header = call.header(served.revision);
    const alarms = alarmsOf(call).map(({ memberID }) => `memberID:${memberID} alarm:NOSPACE `);
    const { space, bucket } = served;
    const isShown = seesSize(server.gateway.view!.users, ownerOf(call.sender), space.number);
    const bytes = isShown ? sizeIn(server.host.machine(), space, [bucket]).bytes : 0;
    return {
      header,
      version: ETCD_VERSION,
      dbSize: bytes,
      dbSizeInUse: bytes,
      leader: hasLeader === true ? server.memberId(served.row.replicas[0]!) : '0',
      raftIndex: header.revision,
      raftAppliedIndex: header.revision,
      raftTerm: header.raftTerm,
      errors: hasLeader === true ? alarms : [ERRORS.noLeader.details, ...alarms],
      isLearner: false,
    };
  },

  /** An alarm lasts as long as its cause, so deactivating it changes nothing. */
  alarm: (call, { action, alarm }) => {
    if (action === AlarmAction.ACTIVATE) {
      throw ownError(
        'UNIMPLEMENTED',
        'a client cannot activate an alarm',
        'kvs raises and clears alarms itself, based on the free space',
      );
    }
    const isListed = action === AlarmAction.GET && alarm !== AlarmType.CORRUPT;
    return { header: call.header(call.served.revision), alarms: isListed ? alarmsOf(call) : [] };
  },

  /** The storage engine reclaims space by itself. */
  defragment: (call) => ({ header: call.header(call.served.revision) }),

  hash: (call) => hashAt(call, 0),
  hashKv: (call, { revision }) => hashAt(call, Math.max(0, revision)),

  moveLeader: (call, { targetID }) => {
    const { server, served } = call;
    if (server.memberId(served.row.replicas[0]!) === targetID) {
      return { header: call.header(served.revision) };
    }
    const hint = 'a server that is stopped or drained hands over its leadership by itself';
    throw ownError(
      'UNIMPLEMENTED',
      'MoveLeader is not supported, because kvs chooses the leader itself',
      hint,
    );
  },

  snapshot: async (call, _, send) => (await import('./snapshot.js')).sendSnapshot(call, send),

  downgrade: ownError(
    'UNIMPLEMENTED',
    "etcd's Downgrade call is not supported",
    'to go back to an older version of kvs, see docs/upgrading.md',
  ),
};

/** Returns an alarm for each replica that is full, as far as this server has heard from them. */
function alarmsOf({ server, served }: EtcdCall): AlarmMember[] {
  const { diskSpace, quotas } = server.host.machine();
  return served.row.replicas
    .filter((replica) => diskSpace.isFull(replica) || quotas.isFull(served.space.number))
    .map((replica) => ({ memberID: server.memberId(replica), alarm: AlarmType.NOSPACE }));
}

/** Hashes the keys as a revision left them, without their history. It needs the right to read. */
async function hashAt(call: EtcdCall, wanted: number): Promise<HashKVResponse> {
  const options = { ...PLAIN_READ, revision: wanted };
  const asked = { type: 'read', range: ALL_KEYS, options } as const;
  const { ordered, more } = await readPatiently(call, asked, () => call.served.findLeader());
  const { revision, newest = revision } = ordered;
  const whole = { call, range: ALL_KEYS, options: { ...options, revision }, tag: 0, more: false };
  const hash = createHash('sha256');
  let page = new RangePages(whole).after(ordered.results[0]!.versions, more);
  for (; ; page = await page.rest.find(false)) {
    for (const { key, value, created, modified, writes, lease } of page.versions) {
      const head = `${created} ${modified} ${writes} ${lease} ${key.length} ${value!.length} `;
      hash.update(head + key, 'latin1').update(value!);
    }
    if (page.rest === null) break;
  }
  return {
    header: call.header(newest),
    hash: hash.digest().readUInt32BE(),
    hashRevision: revision,
    compactRevision: await compactedRevision(call),
  };
}

/** Resolves to -1 while the first revision can be read, as in etcd. */
async function compactedRevision(call: EtcdCall): Promise<number> {
  try {
    const options = { ...PLAIN_READ, revision: 1, limit: 1, keysOnly: true };
    await call.ask({ type: 'read', range: only('\0'), options });
    return -1;
  } catch (error) {
    if (error instanceof KvsError && error.oldestRevision !== undefined)
      return error.oldestRevision;
    throw error;
  }
}
