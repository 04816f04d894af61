import type { Entry, EntryKind, NO_REQUEST } from '../protocol/entry.js';
import type { Version } from '../common/ids.js';

/** The operations on a log, as far as its primary uses them. */
export interface LogOperations {
  /** Call when the primary is ready. */
  begin(): void;
  /** Call when the primary steps down. */
  end(): void;
  tick(): void;
  onCommitted(entry: Entry): void;
  /** Logs an entry that changes no record. */
  note(kind: EntryKind, version?: Version, request?: typeof NO_REQUEST): void;
  /** True when ticks would have no effect. */
  readonly quiet: boolean;
  /** True while a tick that comes late would delay something: see `TickSchedule`. */
  readonly isWaiting: boolean;
  /** True while a transaction is under way that involves other logs. */
  readonly inDoubt: boolean;
}
