import type { Logger } from '../runtime/logger.js';
import { ProblemList, symptomOf } from '../runtime/logged-problem.js';
import type { LeaderDriver } from './driver.js';

const LOOK_MS = 1000;
/** An outage is logged when it has outlasted a failover, ms. */
const OUTAGE_MS = 3000;
/** A problem of `status` is logged when it has outlasted a start or a restart, ms. */
const WARNING_MS = 30_000;

/**
 * Logs what `status` reports as wrong while this view leader is active, and when that is resolved.
 */
export class StatusLog {
  private readonly ticker = setInterval(() => this.look(), LOOK_MS).unref();
  private tenure: { driver: LeaderDriver; problems: ProblemList; hasServed: boolean } | null = null;

  constructor(
    private readonly driver: () => LeaderDriver | null,
    private readonly log: Logger,
  ) {}

  stop(): void {
    clearInterval(this.ticker);
  }

  private look(): void {
    const driver = this.driver();
    if (driver === null || !this.log.isLevelEnabled('error')) return;
    // A view leader that lost its role does not learn how the problems of its tenure were resolved.
    if (this.tenure?.driver !== driver) {
      this.tenure = { driver, problems: new ProblemList(this.log), hasServed: false };
    }
    const { tenure } = this;
    const { unavailable, underReplicated, problems } = driver.status();
    const { rows, members } = driver.view;
    const closed = rows.filter(({ replicas, floor }) => replicas.length < floor).length;
    tenure.hasServed ||= rows.length > 0 && unavailable + closed === 0;
    const outageMs = tenure.hasServed ? OUTAGE_MS : WARNING_MS;
    const symptoms = problems.map((one) => {
      if (one.kind === 'mass-failure') return symptomOf(one, members, 'error', OUTAGE_MS);
      const isOutage = one.kind === 'buckets-read-only' && one.buckets === closed;
      return symptomOf(one, members, isOutage ? 'error' : 'warn', isOutage ? outageMs : WARNING_MS);
    });
    if (unavailable > 0) {
      const problem = { kind: 'buckets-unavailable', buckets: unavailable } as const;
      symptoms.push(symptomOf(problem, members, 'error', outageMs));
    }
    if (underReplicated > 0) {
      const problem = { kind: 'buckets-under-replicated', buckets: underReplicated } as const;
      symptoms.push(symptomOf(problem, members, 'info'));
    }
    tenure.problems.update(symptoms);
  }
}
