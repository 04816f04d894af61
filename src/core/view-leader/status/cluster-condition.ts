import { ascending, type Ordinal } from '../../common/ids.js';
import type { Usage } from '../../common/shares.js';
import type { Heartbeat } from '../../protocol/messages.js';
import type { NamespaceSize } from '../../protocol/namespace-sizes.js';
import type { FailureDomains } from '../../view/failure-domains.js';
import { copiesWanted } from '../../view/copies.js';
import { awaitedLearners } from '../../view/slow-members.js';
import { isDrained, isExpected, type LogRow, type Member, type View } from '../../view/view.js';
import type { OperatorCommands } from '../commands/operator-commands.js';
import type { Failover } from '../failures/failover.js';
import type { Liveness } from '../failures/liveness.js';
import type { NextView } from '../next-view.js';
import type { Planner } from '../rebalance/planner.js';
import type { RebalanceProgress } from '../rebalance/rebalance-progress.js';

/** The parts of the view leader that its status reads. */
export interface Observed {
  readonly now: number;
  readonly draft: NextView;
  readonly liveness: Liveness;
  readonly failover: Failover;
  readonly planner: Planner;
  readonly progress: RebalanceProgress;
  readonly operator: OperatorCommands;
  readonly namespaces: readonly NamespaceSize[];
  /** Nearly full shares of the view leader's own resources. */
  readonly usages: readonly Usage[];
  /** Where the live view leaders run. */
  readonly viewLeaders: readonly FailureDomains[];
}

/**
 * What a log can do. dead: no replica runs · closed: none serves yet · readOnly: fewer in-sync
 * replicas than writes need · stuck: writes wait for a replica that is still in the set ·
 * degraded: it takes writes with fewer copies than `min-in-sync` · serving.
 */
export type LogCondition = 'dead' | 'closed' | 'readOnly' | 'stuck' | 'degraded' | 'serving';

/**
 * The condition of each server and log at one moment. Counts, problems and the state of the view
 * change all follow from it, so they cannot contradict each other.
 */
export class ClusterCondition {
  readonly view: View;
  readonly reports: ReadonlyMap<Ordinal, Heartbeat>;
  /** Servers that the cluster needs or expects, and that send no heartbeats. */
  readonly missing: readonly Member[];
  /** Logs with fewer running in-sync replicas than wanted. */
  readonly short: readonly LogRow[];
  /** Logs for which a copy is to be made. */
  readonly learning: readonly LogRow[];
  private readonly conditions: readonly (readonly [LogRow, LogCondition])[];

  constructor(readonly observed: Observed) {
    const { view } = observed.draft;
    this.view = view;
    this.reports = observed.liveness.reports;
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

  /** True when the server is up in the view, and its heartbeats are not overdue. */
  readonly isLive = (server: Ordinal): boolean => this.observed.liveness.isLive(server);

  /** True when the server has contacted this view leader. */
  readonly isHeard = (server: Ordinal): boolean =>
    this.observed.liveness.starts.has(server) || this.reports.has(server);

  /** True when the server sends heartbeats, and cannot be reached. */
  readonly isUnreachable = (server: Ordinal): boolean =>
    this.observed.liveness.isUnreachable(server);

  readonly isShortOfCpu = (server: Ordinal): boolean =>
    this.observed.liveness.detector.delays.isShortOfCpu(server, this.observed.now);

  /** True only on evidence: a view leader that has just started has dead servers as up. */
  readonly isUp = (server: Ordinal): boolean => this.isLive(server) && this.isHeard(server);

  readonly runs = (server: Ordinal): boolean => this.isUp(server) || this.isUnreachable(server);

  logsThatAre(...wanted: readonly LogCondition[]): LogRow[] {
    return this.conditions.flatMap(([row, condition]) => (wanted.includes(condition) ? row : []));
  }

  /** True if the primary of the log and one of its learners are up. */
  readonly canCopy = (row: LogRow): boolean =>
    this.isUp(row.replicas[0]!) && awaitedLearners(this.view, row).some(this.isUp);

  /** Returns the replicas and learners of these logs that are not up, in ascending order. */
  awaitedBy(rows: readonly LogRow[]): Ordinal[] {
    const servers = rows.flatMap(({ replicas, target }) => [...replicas, ...target]);
    return ascending(servers).filter((server) => !this.isUp(server));
  }

  private conditionOf({ log, replicas, floor }: LogRow): LogCondition {
    if (!replicas.some(this.runs)) return 'dead';
    // A server that has not compared its log since it started serves nothing yet.
    const serves = (server: Ordinal): boolean =>
      this.isUp(server) && !this.reports.get(server)?.unverified.includes(log);
    if (!replicas.some(serves)) return 'closed';
    if (replicas.length < floor) return 'readOnly';
    if (!replicas.every(this.runs)) return 'stuck';
    return replicas.length < this.view.parameters.minInSync ? 'degraded' : 'serving';
  }
}
