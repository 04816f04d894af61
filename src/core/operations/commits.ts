import { Code } from '../common/codes.js';
import { type Unmet, unmetIn } from '../common/condition.js';
import type { Key } from '../common/ids.js';
import {
  changesOf,
  type ConditionalWrite,
  LOCK_LOST,
  type Operation,
} from '../common/operation.js';
import { type Entry, EntryKind, type EntryWrite } from '../protocol/entry.js';
import type { Primary } from '../replication/primary.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { Coordinator } from '../transactions/coordinator.js';
import type { ServedLog } from '../transactions/served-log.js';
import { bucketOf } from '../view/key-location.js';
import { logOf } from '../view/log-layout.js';
import { ENDS } from './answers.js';

/** The operations on a log, as its transactions use them. */
interface CommittingLog extends Omit<ServedLog, 'coordinator' | 'participant'> {
  readonly coordinator: Coordinator;
  admitWrite(request: number, operation: Operation): boolean;
  blocked(request: number, operation: Operation, key: Key): boolean;
  awaitsReader(request: number, operation: Operation, writes: readonly EntryWrite[]): boolean;
  park(request: number, operation: Operation, why: string): void;
  awaits(sequence: number, request: number, operation: Operation, result: 'written'): void;
  notePending(entry: Entry): void;
  /** Lets ordered namespaces know of an entry that writes to them. */
  noteOrdered(entry: Entry): void;
}

/** Transactions on keys of strong namespaces (`setr`), at the primary of the first key's log. */
export class Commits {
  constructor(
    private readonly primary: Primary,
    private readonly serving: CommittingLog,
    private readonly host: ReplicationContext,
  ) {}

  setr(request: number, operation: Operation): void {
    const { primary, serving } = this;
    if (!serving.admitWrite(request, operation)) return;
    const { id } = primary.state;
    const { view, running } = this.host;
    const isHere = changesOf(operation).every(
      ({ key }) => logOf(bucketOf(key, view), running) === id,
    );
    if (isHere) this.commit(request, operation);
    else if (primary.isEnding) serving.park(request, operation, ENDS);
    else serving.coordinator.start(request, operation);
  }

  /**
   * Commits a transaction that writes only to this log. It needs no votes, because one entry
   * commits or refuses all of it. It locks nothing while it waits, so it may wait for any commit.
   */
  private commit(request: number, operation: Operation): void {
    const { serving } = this;
    const { state } = this.primary;
    const asked = changesOf(operation);
    // The lock is among these: a commit that is under way may delete it.
    const named = operation.writes ?? [];
    if (named.some(({ key }) => serving.blocked(request, operation, key))) return;
    if (serving.awaitsReader(request, operation, asked)) return;
    const excess = serving.replaced.excessOf(asked);
    if (excess !== '') {
      this.host.refuse(request, state.id, Code.TooLarge, excess);
      return;
    }
    serving.endWhatIsDue(asked.map(({ key }) => key));
    const ordered = serving.unmetOrdered(asked, operation.identity);
    if (ordered !== null && ordered.code !== Code.LeaseEnded) {
      this.host.refuse(request, state.id, ordered.code, ordered.detail);
      return;
    }
    // The end of a lease is committed before the refusal, because it was logged before.
    const abort = this.abortOf(operation, asked) ?? ordered;
    const commit = abort === null;
    const writes = commit ? serving.stored(asked) : [];
    const version = state.version + 1;
    const home = state.bucketOf(operation.key);
    const plain = { coordinatorBucket: home, participants: [home], writes, commit, detail: '' };
    const body = commit ? plain : { ...plain, detail: abort.detail, refusal: abort.code };
    const entry = serving.log(EntryKind.Commit, version, 0, operation, operation.key, null, body);
    serving.awaits(entry.sequence, request, operation, 'written');
    serving.notePending(entry);
    serving.noteOrdered(entry);
  }

  /** Returns the refusal because of the lock or a condition; null if there is none. */
  private abortOf(
    operation: Operation,
    asked: readonly ConditionalWrite[],
  ): Pick<Unmet, 'code' | 'detail'> | null {
    const { serving } = this;
    if (serving.hasLost(operation)) return { code: Code.LockLost, detail: LOCK_LOST };
    const detail = unmetIn(asked, (key) => serving.current(key));
    return detail === '' ? null : { code: Code.ConditionNotMet, detail };
  }
}
