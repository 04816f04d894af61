import { Code } from '../common/codes.js';
import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import type { Operation } from '../common/operation.js';
import {
  answerAt,
  FIRST_REVISION,
  type KeyVersion,
  RAISE,
  type RestorePart,
  versionsOf,
  type Space,
} from '../common/ordered.js';
import type { EntryWrite } from '../protocol/entry.js';
import type { HostWith } from '../protocol/server-context.js';
import { AHEAD_MS, isAhead } from '../common/version-floor.js';
import { withCheckpoint, withDeadline } from './leases/checkpoints.js';
import type { OrderedLog } from './ordered-log.js';
import {
  backupRow,
  EMPTY_ROW,
  ENDED_LEASE,
  isUnused,
  leaseRow,
  newestRow,
  NO_STATE,
  packLease,
  packState,
  Row,
  skippedTo,
} from './rows.js';
import type { SpaceWriter } from './space-writer.js';
import { keptRowsOf, loggedBytes, oldestRowsOf } from './transaction-writes.js';
import { Gate } from '../common/operation-kinds.js';

/** Reason for users why a request is refused during a restore. */
export const BEING_RESTORED =
  'the namespace is being restored; if the restore was interrupted, repeat its command: ' +
  '`kvs-client restore FILE --existing keep` or `kvs-client import-etcd ENDPOINTS`';

const OTHER_BACKUP =
  'the namespace holds an unfinished restore of another backup: finish that restore, or delete ' +
  'the namespace';

const AHEAD =
  "the backup's revision is too high: kvs bounds revisions by the time, and this one is " +
  "ahead of the server's clock; nothing was written; check the clocks of the server and of " +
  'this machine';

/** The rest of a part must wait for the end of a sweep. */
const SWEEPING = Symbol('sweeping');

/**
 * Fills new ordered namespaces from backups, with their revisions. The primary builds all rows
 * itself, so no request can store a malformed one. Until the last part, the namespace is closed to
 * clients, its leases do not expire, and its history is not trimmed. Then its revisions continue
 * from the floor of versions (B1).
 */
export class Restores {
  /** True for each namespace that is being filled. Read from the store once. */
  private readonly underWay = new Map<Key, boolean>();

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: HostWith<'requests'>,
    /** Called when a namespace was closed. */
    private readonly onBegun: (space: Space) => void,
  ) {}

  isUnderWay(space: Space): boolean {
    return this.underWay.getOrInsertComputed(space.prefix, () =>
      this.spaces.rows.has(space, Row.restore),
    );
  }

  /**
   * Logs what the namespace lacks of a part. The answer has not `succeeded` if it is in use; a last
   * part then only raises its revision.
   */
  submit(request: number, operation: Operation, space: Space, part: RestorePart): void {
    const { host, log, spaces } = this;
    if (!log.passes(Gate.Lease, request, operation)) return;
    const state = spaces.rows.stateOf(space, true);
    const isUnderWay = this.isUnderWay(space);
    const mayBegin = isUnused(state) && !isUnderWay;
    if (part.backup === RAISE.backup || !(mayBegin || isUnderWay)) {
      // The end of a restore that is under way raises the revision.
      if (part.isLast && !isUnderWay) this.raise(request, operation, space);
      else spaces.answer(request, space, answerAt(state.revision, { succeeded: mayBegin }));
      return;
    }
    // All parts are committed before the last one lets clients read.
    const pending = spaces.rows.pendingIn(space);
    if (pending > 0) {
      log.awaits(pending, request, operation, 'again');
      return;
    }
    if (isTooLarge(part)) {
      const why =
        `a request of the restore has too much data; send at most ${LIMITS.orderedKeys} keys in ` +
        'each request, and fewer if they are large';
      host.requests.refuse(request, log.id, Code.TooLarge, why);
      return;
    }
    // The namespaces of a log share its versions, so the revision would raise theirs, too (S3).
    if (
      !isUnderWay &&
      isAhead(part.oldest, host.view.parameters.versionFloor, host.wallMs + AHEAD_MS)
    ) {
      host.requests.refuse(request, log.id, Code.Invalid, AHEAD);
      return;
    }
    if (!isUnderWay) this.begin(space, part);
    const isOurs = spaces.rows.has(space, backupRow(part.backup));
    const { compacted } = spaces.rows.stateOf(space, false);
    if (isOurs && compacted !== part.oldest) {
      const why =
        `this restore starts at revision ${part.oldest}, but an unfinished one in the namespace ` +
        `started at ${compacted}; finish that restore, or delete the namespace`;
      host.requests.refuse(request, log.id, Code.Compacted, why, compacted);
      return;
    }
    if (isOurs) this.addKeys(space, part);
    const obstacle = isOurs ? this.addChanges(space, part) : OTHER_BACKUP;
    if (obstacle === null) this.conclude(request, operation, space, part);
    else if (obstacle === SWEEPING) spaces.awaitSweep(request, operation, space);
    else host.requests.refuse(request, log.id, Code.Invalid, obstacle);
  }

  end(): void {
    this.underWay.clear();
  }

  /** Call when the namespace was deleted. */
  forget(prefix: Key): void {
    this.underWay.delete(prefix);
  }

  /** Lets a namespace continue from the floor of versions. */
  private raise(request: number, operation: Operation, space: Space): void {
    const { host, log, spaces } = this;
    const { versionFloor = 0 } = host.view.parameters;
    const raised = skippedTo(spaces.rows.stateOf(space, false), versionFloor);
    const written = [{ key: Row.state, value: packState(raised) }];
    const answer = answerAt(raised.revision, { succeeded: false });
    spaces.logRows(null, space, written, answer);
    // The entry of the request has no rows, which tells its retry that nothing was restored (D4).
    const entry = spaces.logRows(operation, space, [], answer);
    log.awaits(entry.sequence, request, operation, 'written');
  }

  private begin(space: Space, { backup, oldest }: RestorePart): void {
    const revision = Math.max(oldest, FIRST_REVISION);
    const state = { ...NO_STATE, revision, compacted: oldest, trimmed: revision };
    const written = [
      { key: Row.restore, value: EMPTY_ROW },
      { key: backupRow(backup), value: EMPTY_ROW },
      { key: Row.state, value: packState(state) },
    ];
    this.spaces.logRows(null, space, written, answerAt(revision));
    this.underWay.set(space.prefix, true);
    this.onBegun(space);
  }

  /** Logs the missing keys of the oldest revision. */
  private addKeys(space: Space, { keys, oldest }: RestorePart): void {
    const { rows } = this.spaces;
    const state = rows.stateOf(space, false);
    // An earlier attempt has sent all keys before its first transaction.
    if (state.revision > oldest) return;
    const missing = keys.filter(({ key }) => rows.formerOf(space, newestRow(key)) === null);
    if (missing.length === 0) return;
    const written = oldestRowsOf(missing, state, (lease) => rows.leaseOf(space, lease));
    this.spaces.logRows(null, space, written, answerAt(oldest));
  }

  /** Logs the missing transactions. Returns why one of them is refused, or null. */
  private addChanges(space: Space, { changes }: RestorePart): string | typeof SWEEPING | null {
    for (const change of changes) {
      const { revision, versions, deleted: ranges } = change;
      const state = this.spaces.rows.stateOf(space, false);
      const next = state.revision + 1;
      // A watch cannot begin with deleted ranges whose keys are not in the history.
      const isKept = revision === state.compacted && state.kept === 0 && ranges === undefined;
      if (isKept && this.hasLeft(space, versions)) {
        this.spaces.logRows(null, space, keptRowsOf(change, state), answerAt(state.revision));
      }
      if (revision < next) continue;
      if (revision > next)
        return (
          `the restore sent revision ${revision} of the backup too early: revision ${next} ` +
          'must come before it'
        );
      if (state.rangeTombstone !== null && ranges !== undefined) return SWEEPING;
      if (ranges === undefined) this.spaces.write(null, space, versions);
      else this.spaces.writeWithRanges(null, space, versions, { ranges, counts: new Map() });
    }
    return null;
  }

  /** True if the keys are as the transaction with these versions left them. */
  private hasLeft(space: Space, versions: readonly KeyVersion[]): boolean {
    const last = new Map(versions.map((version) => [version.key, version]));
    return last.values().every(({ key, value, modified }) => {
      const { rows } = this.spaces;
      const present = rows.peek(space, key, false);
      if (present === undefined || value === null) return present === undefined && value === null;
      return present.modified === modified && present.value?.length === value.length;
    });
  }

  /** Logs the leases of a part, or the end of the restore, with the request. */
  private conclude(request: number, operation: Operation, space: Space, part: RestorePart): void {
    const { rows } = this.spaces;
    const written = part.leases.map(({ lease, leftMs, ...granted }): EntryWrite => {
      const held = rows.leaseOf(space, lease) ?? ENDED_LEASE;
      let row = { ...held, ...granted, endMs: 0, hasDeadline: false };
      if (row.endsWithKeys) row = withDeadline(row, this.host.wallMs, leftMs);
      else if (leftMs !== undefined) row = withCheckpoint(this.log, row, leftMs);
      return { key: leaseRow(lease), value: packLease(row) };
    });
    let state = rows.stateOf(space, false);
    if (!state.hasDeadlines && part.leases.some(({ endsWithKeys }) => endsWithKeys)) {
      state = { ...state, hasDeadlines: true };
      if (!part.isLast) written.push({ key: Row.state, value: packState(state) });
    }
    if (part.isLast) {
      state = skippedTo(state, this.host.view.parameters.versionFloor ?? 0);
      for (const key of [Row.restore, backupRow(part.backup)]) written.push({ key, value: null });
      written.push({ key: Row.state, value: packState(state) });
    }
    const entry = this.spaces.logRows(operation, space, written, answerAt(state.revision));
    if (part.isLast) this.underWay.set(space.prefix, false);
    this.log.awaits(entry.sequence, request, operation, 'written');
  }
}

/** True if the part has more keys and values than a transaction may change. */
function isTooLarge(part: RestorePart): boolean {
  const ranges = part.changes.flatMap(({ deleted = [] }) => deleted);
  return loggedBytes(versionsOf(part), ranges) > LIMITS.orderedBytes;
}
