import type { Logger } from '../runtime/logger.js';
import { ProblemList, type Symptom } from '../runtime/logged-problem.js';
import type { LeaderDriver } from './driver.js';

const LOOK_MS = 1000;
/** An outage is logged when it has outlasted a failover, ms. */
const OUTAGE_MS = 3000;
/** A warning of `status` is logged when it has outlasted a start or a restart, ms. */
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
    const { brake, unavailable, underReplicated, warnings } = driver.status();
    const { rows } = driver.view;
    const closed = rows.filter(({ replicas, floor }) => replicas.length < floor).length;
    tenure.hasServed ||= rows.length > 0 && unavailable + closed === 0;
    const outageMs = tenure.hasServed ? OUTAGE_MS : WARNING_MS;
    const symptoms = warnings.map((text): Symptom => {
      if (text === brake) return ['error', text, OUTAGE_MS];
      const isOutage = text.startsWith(`${closed} buckets take no writes`);
      return isOutage ? ['error', text, outageMs] : ['warn', text, WARNING_MS];
    });
    if (unavailable > 0) {
      const why = 'no replica serves them; `kvs-client status` names the servers to start';
      symptoms.push([
        'error',
        `the keys of ${unavailable} buckets are unavailable: ${why}`,
        outageMs,
      ]);
    }
    if (underReplicated > 0) {
      symptoms.push(['info', `${underReplicated} buckets have fewer replicas in sync than wanted`]);
    }
    tenure.problems.update(symptoms);
  }
}
