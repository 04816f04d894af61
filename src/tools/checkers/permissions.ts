import { Code, CODES } from '../../core/common/codes.js';
import type { Key, LogId } from '../../core/common/ids.js';
import type { Operation, Result } from '../../core/common/operation.js';
import { isRead, OperationKind, TRAITS } from '../../core/common/operation-kinds.js';
import {
  conditionsIn,
  type KeyRange,
  type OrderedRequest,
  stepsIn,
} from '../../core/common/ordered.js';
import { keyOfNewest } from '../../core/ordered/rows.js';
import type { CausalRecord } from '../../core/protocol/causal-record.js';
import {
  byMember,
  type Entry,
  EntryKind,
  type EntryWrite,
  membersOf,
} from '../../core/protocol/entry.js';
import { changesIn, isTransaction } from '../../core/records/history-block.js';
import type { IndirectDeletion, LogRecord } from '../../core/protocol/outbox.js';
import type { ReplicaState } from '../../core/replication/replica-state.js';
import { Right, type Users } from '../../core/view/access.js';
import { isOrdered, keyIn, namespaceOf, plainKey } from '../../core/view/namespace.js';
import type { Violation } from './history.js';

/** The naive model of permissions: one key at a time, without the code of the servers. */
function may(users: Users, name: string, right: Right, key: Key): boolean {
  const user = users.get(name);
  if (name === '' || user?.isAdmin === true) return true;
  return (user?.grants ?? []).some((grant) => {
    const isHere = grant.namespace === namespaceOf(key) && plainKey(key).startsWith(grant.prefix);
    return isHere && grant.right === right;
  });
}

/**
 * Checks S2 on what servers really log and answer. A key is shown only with a permission in the
 * server's present view. It is changed only with one in a view that the server had while the
 * request was open, so a request that arrives after a revocation changes nothing.
 */
export class PermissionChecker {
  readonly violations: Violation[] = [];
  /** Effects that were judged, because other replicas log them again. */
  private readonly judged = new Set<string>();
  /** Keys of the intents of each transaction. They change when the coordinator logs its commit. */
  private readonly intents = new Map<string, Key[]>();

  /** True at the first call with this name. */
  isNew(effect: string): boolean {
    return this.judged.size < this.judged.add(effect).size;
  }

  /** Returns the name of each request of an entry, with the stored keys that it changes. */
  changedBy(entry: Entry): [string, readonly Key[]][] {
    const { kind, transaction } = entry;
    const { Add, Commit, Delete, Intent, Set } = EntryKind;
    if (kind === Set || kind === Delete || kind === Add) return [[nameOf(entry), keysIn([entry])]];
    const { writes = [], commit = false, group } = transaction ?? {};
    if (!group) return kind === Commit && commit ? [[nameOf(entry), keysIn(writes)]] : [];
    return byMember(group.members, writes).map((own, at) => {
      const place = `${group.name} ${at}`;
      const keys = [...keysIn(own), ...(this.intents.get(place) ?? [])];
      if (kind === Intent) this.intents.set(place, keys);
      return [nameOf(group.members[at]!), group.versions[at] ? keys : []];
    });
  }

  report(what: string, key: Key): void {
    if (this.violations.length > 0) return;
    this.violations.push({ promise: 'S2', what: `${what}: ${JSON.stringify(key)}`, keys: [] });
  }
}

/** One arrival of a write at a server process. */
interface Attempt {
  readonly operation: Operation;
  /** The permissions from its arrival to its answer. It may have been accepted with any of them. */
  moments: Users[];
}

/** What one server process did for users. */
export class ServerPermissions {
  /** The attempts of each numbered write, and those to revoke each lease. */
  private readonly attempts = new Map<string, Attempt[]>();
  /** Unanswered writes, for causal records and deleted ranges, which do not name their request. */
  private readonly open = new Map<number, Attempt>();
  private seen: Users | null = null;

  constructor(
    private readonly checker: PermissionChecker,
    private readonly server: number,
    private readonly users: () => Users,
  ) {}

  /** Call before each input. */
  look(): void {
    const users = this.users();
    if (users !== this.seen) for (const { moments } of this.open.values()) moments.push(users);
    this.seen = users;
  }

  /** `led`: the logs of its primaries. Their newest entries may leave with a later batch. */
  endBatch(led: readonly ReplicaState[]): void {
    for (const { id, prepared, commitPoint, last } of led) {
      this.emitted(id, prepared.range(commitPoint + 1, last));
    }
  }

  submitted(request: number, operation: Operation): void {
    if (isRead(operation.kind)) return;
    const attempt = { operation, moments: [this.users()] };
    this.open.set(request, attempt);
    const { ordered } = operation;
    const revoked = ordered?.type === 'revoke' ? [`lease ${ordered.lease}`] : [];
    for (const name of [nameOf(operation), ...revoked]) {
      this.attempts.set(name, [...(this.attempts.get(name) ?? []), attempt]);
    }
  }

  answered(request: number, operation: Operation, result: Result): void {
    this.look();
    const attempt = this.open.get(request);
    this.open.delete(request);
    // A refused attempt must not excuse a retry. See `afterUncertainty` for the exception.
    const isRefused = CODES[result.code].noEffect && result.code !== Code.WrongNamespace;
    if (attempt !== undefined && isRefused) attempt.moments = [];
    const { identity } = operation;
    if (identity === '' || result.code !== Code.Ok) return;
    const key = revealedBy(operation, result).find((one) => {
      return !may(this.users(), identity, Right.Read, one);
    });
    if (key === undefined) return;
    this.checker.report(`server ${this.server} showed ${identity} a key without permission`, key);
  }

  logged(record: LogRecord): void {
    if (record.type === 'causal') for (const one of record.change.records) this.onCausal(one);
    if (record.type === 'entries') this.emitted(record.log, record.run.entries);
  }

  /**
   * Judges entries when they first leave their primary, for its disk or for a follower. A resend
   * can reach a follower before the primary logs them, and the follower may have another view.
   */
  emitted(log: LogId, entries: readonly Entry[]): void {
    const { checker } = this;
    for (const entry of entries) {
      if (entry.client === '' && membersOf(entry).length === 0) continue;
      if (!checker.isNew(`${log} ${entry.ballot} ${entry.sequence}`)) continue;
      for (const [name, keys] of checker.changedBy(entry)) {
        this.judge(this.attempts.get(name) ?? [], keys);
      }
    }
  }

  deleted({ cause, user, keys, lease, isSwept = false }: IndirectDeletion): void {
    if (cause === 'ExpireLease' || isSwept) return;
    const all = cause === 'RevokeLease' ? this.attempts.get(`lease ${lease}`) : this.open.values();
    const own = Array.from(all ?? []).filter(({ operation }) => operation.identity === user);
    this.judge(own, keys, [user]);
  }

  private onCausal({ key, writer, clock, origin }: CausalRecord): void {
    if (writer !== this.server || !this.checker.isNew(`${key} ${clock} ${origin}`)) return;
    const writes = Array.from(this.open.values()).filter(({ operation }) => operation.key === key);
    this.judge(writes, [key]);
  }

  /** One of the senders must have the permission for all keys, or have had it in an attempt. */
  private judge(
    attempts: readonly Attempt[],
    keys: readonly Key[],
    senders = attempts.map(({ operation }) => operation.identity),
  ): void {
    const forbiddenTo = (name: string, users: Users): Key | undefined =>
      keys.find((key) => !may(users, name, Right.Write, key));
    const forbidden = [
      ...senders.map((name) => forbiddenTo(name, this.users())),
      ...attempts.flatMap(({ operation, moments }) =>
        moments.map((users) => forbiddenTo(operation.identity, users)),
      ),
    ];
    const [key] = forbidden;
    if (key === undefined || forbidden.includes(undefined)) return;
    const what = `server ${this.server} changed a key for ${senders[0]} without permission`;
    this.checker.report(what, key);
  }
}

function nameOf({ client, clientSequence }: Pick<Entry, 'client' | 'clientSequence'>): string {
  return `${client} ${clientSequence}`;
}

/** Returns the stored keys of users among logged rows. */
function keysIn(writes: readonly EntryWrite[]): Key[] {
  return writes.flatMap((write) => {
    const space = namespaceOf(write.key);
    if (!isTransaction(write)) return isOrdered(write.key) ? [] : [write.key];
    return changesIn(write).map(({ name }) => keyIn(space, keyOfNewest(name)));
  });
}

/** Returns stored keys of which a successful answer shows the value, or that there is none. */
function revealedBy(operation: Operation, { records, ordered: answer }: Result): Key[] {
  const { kind, key, reads, ordered: request } = operation;
  if ((isRead(kind) && TRAITS[kind].target === 'key') || kind === OperationKind.Add) return [key];
  if (reads !== null) return [...reads.keys];
  if (kind === OperationKind.ScanLog)
    return [operation.prefix, ...records.map((record) => record.key)];
  if (request === null || answer === null) return records.map((record) => record.key);
  const changed = answer.changes.flatMap(({ versions, previous = [] }) => [
    ...versions,
    ...previous,
  ]);
  if (request.type === 'follow')
    return [key + request.range.start, ...changed.map((one) => one.key)];
  const read = answer.results.flatMap(({ versions }) => versions);
  // A writer may learn the revisions of a key that it names.
  const shown = request.type === 'read' ? read : read.filter(({ value }) => value?.length !== 0);
  const keys = [...changed, ...shown].map((one) => one.key);
  return [...keys, ...readBy(request).map(({ range }) => range.start)].map((one) => key + one);
}

/** Returns the ranges that an answer depends on, if only by a count, an order or a branch. */
function readBy(request: OrderedRequest): { readonly range: KeyRange }[] {
  if (request.type !== 'transact') return 'range' in request ? [request] : [];
  return [...conditionsIn(request), ...stepsIn(request).filter((step) => step.type === 'read')];
}
