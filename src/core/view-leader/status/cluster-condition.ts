import type { LogId, Ordinal } from '../../common/ids.js';
import type { Heartbeat } from '../../protocol/messages.js';
import { copiesWanted } from '../../view/copies.js';
import { awaitedLearners } from '../../view/slow-members.js';
import { isDrained, isExpected, type LogRow, type Member, type View } from '../../view/view.js';
import type { Removal } from '../commands/server-removal.js';

/** What the view leader has observed, and what its own timers and commands would do. */
export interface Observations {
  readonly reports: ReadonlyMap<Ordinal, Heartbeat>;
  /** True when the server is up in the view, and its heartbeats are not overdue. */
  readonly isLive: (server: Ordinal) => boolean;
  /** True when the server has contacted this view leader. */
  readonly isHeard: (server: Ordinal) => boolean;
  readonly isUnreachable: (server: Ordinal) => boolean;
  /** See `Strain.isShortOfCpu`. */
  readonly isShortOfCpu: (server: Ordinal) => boolean;
  readonly silentMs: (server: Ordinal) => number;
  /** Time until other servers take its place; Infinity if waiting does not lead to that. */
  readonly replacedInMs: (server: Ordinal) => number;
  /** Time until the log takes writes with fewer copies; Infinity likewise. */
  readonly degradedInMs: (log: LogId) => number;
  /** True if the log would take writes with fewer copies after a time: see `WriteFloors`. */
  readonly mayDegrade: (row: LogRow) => boolean;
  /** Least time for which writes wait for a server that is down, if they need it. */
  readonly writesWaitMs: number;
  /** Returns the answer to `server remove --dry-run`. */
  readonly tryRemoval: (id: string) => Removal;
}

/**
 * What a log can do. dead: no replica runs · closed: none serves yet · readOnly: fewer in-sync
 * replicas than writes need · stuck: writes wait for a replica that is still in the set ·
 * degraded: it takes writes with fewer copies than `min-in-sync` · serving.
 */
export type LogCondition = 'dead' | 'closed' | 'readOnly' | 'stuck' | 'degraded' | 'serving';

/**
 * The condition of each server and log at one moment. Counts, warnings and the state of the view
 * change all follow from it, so they cannot contradict each other.
 */
export class Account {
  /** Servers that the cluster needs or expects, and that send no heartbeats. */
  readonly missing: readonly Member[];
  /** Logs with fewer running in-sync replicas than wanted. */
  readonly short: readonly LogRow[];
  /** Logs for which a copy is to be made. */
  readonly learning: readonly LogRow[];
  private readonly conditions: readonly (readonly [LogRow, LogCondition])[];

  constructor(
    readonly view: View,
    readonly observed: Observations,
  ) {
    const logs = Array.from(view.logs.values());
    const replicas = new Set(logs.flatMap((row) => row.replicas));
    this.missing = Array.from(view.members.values()).filter((member) => {
      return (
        !this.runs(member.ordinal) &&
        (replicas.has(member.ordinal) || (isExpected(member) && !isDrained(member)))
      );
    });
    const wanted = copiesWanted(view);
    this.short = logs.filter((row) => row.replicas.filter(this.runs).length < wanted(row));
    this.learning = logs.filter((row) => awaitedLearners(view, row).length > 0);
    this.conditions = logs.map((row) => [row, this.conditionOf(row)]);
  }

  /** True only on evidence: a view leader that has just started has dead servers as up. */
  readonly isUp = (server: Ordinal): boolean =>
    this.observed.isLive(server) && this.observed.isHeard(server);

  readonly runs = (server: Ordinal): boolean =>
    this.isUp(server) || this.observed.isUnreachable(server);

  logsThatAre(...wanted: readonly LogCondition[]): LogRow[] {
    return this.conditions.flatMap(([row, condition]) => (wanted.includes(condition) ? row : []));
  }

  /** True if the primary of the log and one of its learners are up. */
  readonly canCopy = (row: LogRow): boolean =>
    this.isUp(row.replicas[0]!) && awaitedLearners(this.view, row).some(this.isUp);

  /** Returns the replicas and learners of these logs that are not up, in ascending order. */
  awaitedBy(rows: readonly LogRow[]): Ordinal[] {
    const servers = new Set(rows.flatMap(({ replicas, target }) => [...replicas, ...target]));
    return Array.from(servers)
      .filter((server) => !this.isUp(server))
      .toSorted((left, right) => left - right);
  }

  private conditionOf({ log, replicas, floor }: LogRow): LogCondition {
    if (!replicas.some(this.runs)) return 'dead';
    // A server that has not compared its log since it started serves nothing yet.
    const serves = (server: Ordinal): boolean =>
      this.isUp(server) && !this.observed.reports.get(server)?.unverified.includes(log);
    if (!replicas.some(serves)) return 'closed';
    if (replicas.length < floor) return 'readOnly';
    if (!replicas.every(this.runs)) return 'stuck';
    return replicas.length < this.view.parameters.minInSync ? 'degraded' : 'serving';
  }
}
