import { Code } from '../common/codes.js';
import type { Key, LogId } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { type Operation, Result } from '../common/operation.js';
import {
  type CommittedTransaction,
  PAUSE_MS,
  type SnapshotRequest,
  SnapshotStep,
} from '../common/snapshot.js';
import { committedWrites } from '../protocol/entry.js';
import type { DamagedBucket, KeptWrite } from '../protocol/outbox.js';
import type { HostWith } from '../protocol/server-context.js';
import { PASSED_ROWS, SCAN_BYTES } from '../records/scan-pages.js';
import type { ReplicaState } from '../replication/replica-state.js';
import { NO_LOG } from '../view/log-layout.js';
import { isUp, type LogRow } from '../view/view.js';
import type { ServedPrimary } from './serving.js';
import { SnapshotTaker } from './snapshot-taker.js';
import { Gate } from '../common/operation-kinds.js';

/** After a pause, a log commits for this multiple of its length before it pauses again. */
const REST = 3;
const MOVED_ON =
  "the servers took too long to agree on one instant for the backup's snapshot, and writes " +
  'changed the data meanwhile';
const RESTING =
  'the backup has to wait a moment, because a server has just paused writes for a snapshot, ' +
  'and lets them run before it pauses them again';

interface Pause {
  readonly id: string;
  readonly primary: ServedPrimary;
  readonly sinceMs: number;
  readonly longestMs: number;
  untilMs: number;
}

/** A server's part in snapshots of the cluster: see `SnapshotTaker`. */
export class LogSnapshots {
  private readonly pauses = new Map<LogId, Pause>();
  /** Time before which each log does not pause again. */
  private readonly rests = new Map<LogId, number>();
  private taken = 0;

  constructor(
    private readonly host: HostWith<'requests' | 'integrity' | 'parking'>,
    /** Distinguishes this process from all others. */
    private readonly name: string,
    private readonly isLeading: (primary: ServedPrimary) => boolean,
  ) {}

  /**
   * Carries out the steps that need no primary, and returns false for the others. A part is read
   * from the server that kept it, also after its buckets have moved.
   */
  takes(request: number, operation: Operation, asked: SnapshotRequest, row: LogRow): boolean {
    const { host } = this;
    const { step, id, server } = asked;
    if (step === SnapshotStep.Take) {
      this.taken += 1;
      new SnapshotTaker(host, request, operation, `${this.name}-${this.taken}`).start();
      return true;
    }
    if (step !== SnapshotStep.Read && step !== SnapshotStep.Release) return false;
    if (server !== host.self) {
      const mayReach = isUp(host.view, server) && operation.hops < LIMITS.hops;
      if (mayReach) host.requests.forward(server, request, operation, row);
      else host.requests.answer(request, Result.from(host, operation.bucket));
    } else if (step === SnapshotStep.Read) this.read(request, operation, asked);
    else {
      for (const pause of this.pauses.values()) if (pause.id === id) pause.untilMs = host.now;
      host.outbox.release(id);
      host.requests.answer(request, Result.from(host, operation.bucket));
    }
    return true;
  }

  /** Carries out a step at the primary of the operation's bucket. */
  submit(request: number, operation: Operation, primary: ServedPrimary): void {
    const { host } = this;
    const asked = operation.snapshot!;
    // Only a primary that no other one has succeeded knows the newest commit point.
    if (!primary.serving.admission.passes(Gate.Lease, request, operation)) return;
    const { state } = primary;
    if (asked.step === SnapshotStep.Pause) this.pause(request, operation, primary);
    else if (asked.step === SnapshotStep.Keep) this.keep(request, operation, state);
    else if (asked.step === SnapshotStep.Check) this.check(request, operation, state);
    else host.outbox.writeBack(host.expect(() => this.answer(request, operation, state)));
  }

  /**
   * Lifts the pauses that have expired. Call at the end of a batch, when no commit is under way.
   */
  flush(): void {
    const { pauses, rests } = this;
    if (pauses.size === 0) return;
    const { now } = this.host;
    for (const [log, untilMs] of rests) if (now >= untilMs) rests.delete(log);
    for (const [log, { primary, sinceMs, longestMs, untilMs }] of pauses) {
      if (now < untilMs) continue;
      pauses.delete(log);
      rests.set(log, now + REST * Math.min(longestMs, now - sinceMs));
      primary.isPaused = false;
      if (this.isLeading(primary)) primary.tryCommit();
    }
  }

  /**
   * Refuses to prepare a long pause that the log would skip. Otherwise each retry would pause only
   * the logs that do not rest, and their rests might never end together.
   */
  private check(request: number, operation: Operation, state: ReplicaState): void {
    if (operation.snapshot!.pauseMs > PAUSE_MS.least && !this.mayPause(state.id)) {
      this.host.requests.refuse(request, state.id, Code.Unavailable, RESTING);
    } else this.answer(request, operation, state);
  }

  private mayPause(log: LogId): boolean {
    const { now } = this.host;
    return !this.pauses.has(log) && now >= (this.rests.get(log) ?? now);
  }

  private pause(request: number, operation: Operation, primary: ServedPrimary): void {
    const { host } = this;
    const { now } = host;
    const { state } = primary;
    const { id: log, intents, decisions } = state;
    for (const { transaction } of intents.values()) {
      // The snapshot would lack the log that decides this transaction.
      if ((transaction?.coordinatorBucket ?? 0) < host.view.rows.length) continue;
      host.requests.refuse(
        request,
        log,
        Code.Unavailable,
        'this server waits for the latest cluster configuration',
      );
      return;
    }
    if (this.mayPause(log)) {
      const { id, pauseMs } = operation.snapshot!;
      const longestMs = Math.min(PAUSE_MS.most, Math.max(PAUSE_MS.least, pauseMs));
      this.pauses.set(log, { id, primary, sinceMs: now, longestMs, untilMs: now + longestMs });
      primary.isPaused = true;
      host.outbox.flushIn(longestMs);
    }
    // A decision stays until all participants have committed their resolves.
    const committed = Array.from(decisions).flatMap(([transaction, entry]) => {
      const { commit, group } = entry.transaction ?? {};
      return commit && group ? { transaction, versions: group.versions } : [];
    });
    this.answer(request, operation, state, committed);
  }

  private keep(request: number, operation: Operation, state: ReplicaState): void {
    const { host } = this;
    const { id, sequence, committed } = operation.snapshot!;
    const pause = this.pauses.get(state.id);
    if (pause?.id === id) pause.untilMs = host.now;
    if (this.hasMoved(state, sequence)) {
      host.requests.refuse(request, state.id, Code.Unavailable, MOVED_ON);
      return;
    }
    host.outbox.keep(id, state.buckets, this.unresolved(state, committed));
    this.answer(request, operation, state);
  }

  private hasMoved({ commitPoint }: ReplicaState, sequence: number): boolean {
    return commitPoint !== sequence;
  }

  /** Returns the writes of the committed transactions of which this log only has the intent. */
  private unresolved(state: ReplicaState, committed: readonly CommittedTransaction[]): KeptWrite[] {
    // The members of a group may share keys.
    const newest = new Map<Key, KeptWrite>();
    for (const { transaction, versions } of committed) {
      const intent = state.intents.get(transaction);
      for (const { key, value, version } of intent ? committedWrites(intent, versions) : []) {
        newest.set(key, {
          key,
          bucket: state.bucketOf(key),
          record: value && { key, value, version },
        });
      }
    }
    return Array.from(newest.values());
  }

  private answer(
    request: number,
    { bucket, snapshot }: Operation,
    state: ReplicaState,
    committed: readonly CommittedTransaction[] = [],
  ): void {
    const { host } = this;
    const { buckets, commitPoint: sequence, version } = state;
    const result = Result.read(host, bucket, null, 0);
    result.log = state.id;
    const parts = [{ buckets, server: host.self, sequence, version, clockMs: host.wallMs }];
    result.snapshot = { id: snapshot!.id, parts, committed };
    host.requests.answer(request, result);
  }

  private read(request: number, operation: Operation, asked: SnapshotRequest): void {
    const { host } = this;
    const { bucket, limit } = operation;
    const token = host.expect((completion) => {
      const isAlone = (one: DamagedBucket): boolean =>
        host.view.rows[one.bucket]?.replicas.join() === String(host.self);
      const damage = completion.type === 'scanned' ? (completion.damage ?? []) : [];
      const noted = damage.filter((one) => !isAlone(one)).map((one) => host.integrity.note(one));
      const isHere = host.view.rows[bucket]?.replicas.includes(host.self) === true;
      if (isHere && noted.some((one) => one.outlook === 'repairing')) {
        const why =
          "the server is still replacing damaged records of the backup's snapshot with copies " +
          'from another replica';
        host.parking.add(request, operation, NO_LOG, Code.Unavailable, why);
      } else if (completion.type === 'scanned' && noted.every((one) => one.outlook === 'lost')) {
        const result = Result.page(host, bucket, completion.records);
        result.more = completion.more;
        result.passed = completion.passed ?? '';
        host.requests.answer(request, result);
      }
      // A repair does not change a snapshot, so the backup must take a new one.
      else host.requests.answer(request, Result.from(host, bucket));
    });
    const { id: snapshot, start, end, keys } = asked;
    const size = { records: Math.max(1, limit), bytes: SCAN_BYTES, rows: PASSED_ROWS };
    const page = { start, end, keys, ...size };
    host.outbox.scan(token, { ...page, snapshot, bucket, isBulk: true, passesDamage: true });
  }
}
