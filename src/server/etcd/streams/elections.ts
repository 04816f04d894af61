// Locks and elections, with the keys of etcd's Go client, so that its own recipes take part in
// them: each contender writes `name/<its lease in hexadecimal>`, and the oldest key leads.
import { rangeOfKey } from '../../../client/ordered/ordered-store.js';
import type { Key } from '../../../core/common/ids.js';
import { int64Of } from '../../../core/common/int64.js';
import { LIMITS } from '../../../core/common/limits.js';
import {
  type Change,
  type Comparison,
  Field,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  newestUpTo,
  only,
  type OrderedRequest,
  PLAIN_READ,
  Relation,
  type Revision,
  type Step,
} from '../../../core/common/ordered.js';
import { STATUS } from '../../../transport/grpc/call-error.js';
import { asBuffer, fromBinary, toBinary } from '../../../wire/binary.js';
import type { ElectionService, LeaderKey } from '../../../wire/gen/etcd/election.js';
import type { LockService } from '../../../wire/gen/etcd/lock.js';
import { keyValueOf } from '../convert.js';
import { ERRORS, EtcdError } from '../errors.js';
import type { EtcdCall } from '../etcd-call.js';
import type { EtcdHandlers } from '../handlers.js';
import { grant } from './lease.js';
import { type Ask, askPatiently, isRefusal, storeFor } from './requests.js';
import { changeOf } from '../../../core/records/range-lists.js';

/** Time to live of the lease of a contender that names none, as in etcd, ms. */
const SESSION_MS = 60_000;
/** Longest wait of a poll at the primary, ms. */
const WAIT_MS = 2000;
/** Longest wait of a contender that is not the next one, of which there may be hundreds, ms. */
const QUIET_MS = 10_000;
const NO_BYTES = asBuffer(null);
const OLDEST = { ...PLAIN_READ, limit: 1, sortBy: Field.Created };

// Clients compare these texts with etcd's.
const NOT_LEADER = new EtcdError(STATUS.UNKNOWN, 'election: not leader');
const NO_LEADER = new EtcdError(STATUS.UNKNOWN, 'election: no leader');
const NO_LEADER_KEY = new EtcdError(STATUS.UNKNOWN, '"leader" field must be provided');
const EXPIRED = new EtcdError(STATUS.UNKNOWN, 'mutex: session is expired');

interface Winner {
  readonly key: Key;
  readonly lease: LeaseId;
  readonly created: Revision;
  /** A revision at which it had the oldest key. */
  readonly revision: Revision;
}

export const LOCK: EtcdHandlers<typeof LockService> = {
  async lock(call, { name, lease }) {
    const winner = await contend(call, rangeOfName(name), int64Of(lease), NO_BYTES);
    if (winner === null) throw EXPIRED;
    return { header: call.header(winner.revision), key: fromBinary(winner.key) };
  },

  async unlock(call, { key }) {
    const { ordered } = await call.ask(transaction([], removal(keyOf(key))));
    return { header: call.header(ordered.revision) };
  },
};

export const ELECTION: EtcdHandlers<typeof ElectionService> = {
  async campaign(call, { name, lease: wanted, value }) {
    const winner = await contend(call, rangeOfName(name), int64Of(wanted), value);
    if (winner === null) throw NOT_LEADER;
    const { key, created: rev, lease, revision } = winner;
    const leader = { name, key: fromBinary(key), rev, lease: String(lease) };
    return { header: call.header(revision), leader };
  },

  async proclaim(call, { leader, value }) {
    const { key, isThere } = claimOf(leader);
    const put = { type: 'put', key, value, lease: 0, keepsLease: true, countOnly: true } as const;
    const { ordered } = await call.ask(transaction([isThere], put));
    if (!ordered.succeeded) throw NOT_LEADER;
    return { header: call.header(ordered.revision) };
  },

  async resign(call, { leader }) {
    const { key, isThere } = claimOf(leader);
    const { ordered } = await call.ask(transaction([isThere], removal(key)));
    return { header: call.header(ordered.revision) };
  },

  async leader(call, { name }) {
    const { ordered } = await call.ask({ type: 'read', range: rangeOfName(name), options: OLDEST });
    const [leader] = ordered.results[0]!.versions;
    if (leader === undefined) throw NO_LEADER;
    return { header: call.header(ordered.revision), kv: keyValueOf(leader) };
  },

  async observe(call, { name }, send) {
    const ask = askPatiently(call, { countsPages: true });
    for await (const [leader, revision] of leadersOf(ask, rangeOfName(name))) {
      const response = { header: call.header(revision), kv: keyValueOf(leader) };
      call.quota?.take(0, leader.key.length + response.kv.value.length);
      await new Promise<void>((written) => send([response], written));
    }
  },
};

/** Returns the keys of all contenders. Throws if the name is too long. */
function rangeOfName(name: Uint8Array): KeyRange {
  const text = toBinary(name);
  return { start: rangeOfKey(`${text}/`).start, end: `${text}0` };
}

function keyOf(bytes: Uint8Array): Key {
  if (bytes.length === 0) throw ERRORS.emptyKey;
  return rangeOfKey(toBinary(bytes)).start;
}

function claimOf(leader: LeaderKey | undefined): { key: Key; isThere: Comparison } {
  if (leader === undefined) throw NO_LEADER_KEY;
  const key = keyOf(leader.key);
  // An absent key has the revision 0, and no key has the revision 1.
  return { key, isThere: equals(key, Field.Created, Math.max(1, leader.rev)) };
}

function equals(key: Key, field: Field, number: Revision): Comparison {
  return { range: only(key), field, relation: Relation.Equal, number, value: NO_BYTES };
}

function isDeletion({ value }: KeyVersion): boolean {
  return value === null;
}

function removal(key: Key): Step {
  return { type: 'delete', range: only(key), countOnly: true };
}

function transaction(conditions: readonly Comparison[], step: Step): OrderedRequest {
  return { type: 'transact', conditions, success: [step], failure: [] };
}

/**
 * Writes the contender's key, and waits until it is the oldest. A key that exists keeps its place.
 * Resolves to null if the key was deleted meanwhile, as by the expiry of its lease.
 */
async function contend(
  call: EtcdCall,
  range: KeyRange,
  named: LeaseId,
  value: Uint8Array,
): Promise<Winner | null> {
  const lease = named === 0 ? (await grant(call, 0, SESSION_MS)).lease : named;
  const key = range.start + lease.toString(16);
  const { ordered: put } = await call.ask(transaction([], { type: 'put', key, value, lease }));
  const created = put.results[0]!.versions[0]?.created ?? put.revision;
  const options = newestUpTo(created - 1, 2);
  const look = transaction([equals(key, Field.Created, created)], { type: 'read', range, options });
  const ask = askPatiently(call, { countsPages: true });
  // An earlier call with this lease may hold the lock.
  let mayBeHeld = created < put.revision;
  try {
    for (;;) {
      const { succeeded, results, revision } = (await ask(look)).ordered;
      if (!succeeded) return null;
      const [before, further] = results[0]!.versions;
      if (before === undefined) return { key, lease, created, revision };
      mayBeHeld = false;
      // Only the next contender wakes when a key goes.
      const waitMs = further === undefined ? WAIT_MS : QUIET_MS;
      for await (const change of changesOf(ask, only(before.key), revision, waitMs)) {
        if (change.deleted !== undefined || change.versions.some(isDeletion)) break;
      }
    }
  } catch (error) {
    if (!mayBeHeld) withdraw(call, key, put.revision);
    throw error;
  }
}

/**
 * Deletes the key of a call that has closed, unless a later call has written it: a client repeats
 * its call on another server, and may hold the lock before this server sees the connection close.
 */
function withdraw(call: EtcdCall, key: Key, written: Revision): void {
  const { sender, memory, quota } = call;
  const store = storeFor(call, { sender, memory, quota, cancelled: false });
  const request = transaction([equals(key, Field.Modified, written)], removal(key));
  // After a failure the key stays until its lease expires.
  store.ask(request, { timeoutMs: LIMITS.timeoutMs }).catch(() => undefined);
}

/** Yields the transactions after a revision that changed the range. Stops at a compacted one. */
async function* changesOf(
  ask: Ask,
  range: KeyRange,
  from: Revision,
  waitMs = WAIT_MS,
): AsyncGenerator<Change> {
  const request = { type: 'changes', range, waitMs, previous: false } as const;
  try {
    for (let after = from; ;) {
      const { ordered } = await ask({ ...request, after });
      yield* ordered.changes;
      after = Math.max(after, ordered.revision);
    }
  } catch (error) {
    if (!isRefusal(error, 'COMPACTED')) throw error;
  }
}

/** Yields the leader and each of its proclamations, with a revision at which it led. */
async function* leadersOf(ask: Ask, range: KeyRange): AsyncGenerator<[KeyVersion, Revision]> {
  for (let last = 0; ;) {
    const { ordered } = await ask({ type: 'read', range, options: OLDEST });
    let [leader] = ordered.results[0]!.versions;
    let { revision } = ordered;
    if (leader === undefined) {
      for await (const change of changesOf(ask, range, revision)) {
        const latest = new Map(change.versions.map((version) => [version.key, version]));
        leader = latest.values().find((version) => !isDeletion(version));
        ({ revision } = change);
        break;
      }
      if (leader === undefined) continue;
    }
    // After a compaction the same leader is read again.
    if (leader.modified !== last) yield [leader, revision];
    last = leader.modified;
    let { lease } = leader;
    for await (const change of changesOf(ask, only(leader.key), revision)) {
      const version = changeOf(change, leader.key, lease);
      if (version === undefined) continue;
      if (version.value === null) break;
      ({ modified: last, lease } = version);
      yield [version, last];
    }
  }
}
