import { bucketsBehind, exclusionOf, serviceOf, silenceOf } from '../core/server/readiness.js';
import type { Readiness } from '../transport/http-listener.js';
import type { Logger } from '../runtime/logger.js';
import { type Driver, monotonicMs } from './driver.js';

/** A disk is stuck if it has not finished a write for this time. */
const STUCK_MS = 3000;

/**
 * Decides if clients should use this server: docs/operating.md, "Readiness". It is not ready if
 * another server would serve them better. Data that no server can serve does not count, because a
 * load balancer would then remove all servers at once.
 */
export class ServerReadiness {
  /** True if the copies that this server had to catch up with after its start are complete. */
  private hasCaughtUp = false;
  /** Null before the first look. */
  private reported: string | null = null;

  constructor(
    private readonly driver: Driver,
    /** Why the view leader does not answer; '' if it does. */
    private readonly leaderProblem: () => string,
    private readonly log: Logger,
  ) {}

  look(): Readiness {
    const { driver } = this;
    const obstacles = this.obstacles();
    const limits = [...serviceOf(driver.machine, monotonicMs()).limits];
    if (driver.isBehind) limits.push('it accepts few operations until its disk has caught up');
    const problem = this.leaderProblem();
    if (problem !== '') {
      limits.push(`the view leader does not answer (${problem}): no other server can take over`);
      const silence = silenceOf(driver.machine, monotonicMs());
      if (silence !== '') limits.push(silence);
    }
    this.report(obstacles.join('; '));
    return { obstacles, limits };
  }

  private obstacles(): string[] {
    const { machine, stuckMs } = this.driver;
    const behind = this.hasCaughtUp ? 0 : bucketsBehind(machine);
    if (machine.view.rows.length > 0 && behind === 0) this.hasCaughtUp = true;
    const seconds = Math.round(stuckMs / 1000);
    const mostMs = STUCK_MS + machine.settings.heartbeatIntervalMs;
    return [
      stuckMs < mostMs ? '' : `its disk has not finished a write for ${seconds} s`,
      exclusionOf(machine),
      behind === 0 ? '' : `it started, and still has to catch up with ${behind} buckets`,
    ].filter((why) => why !== '');
  }

  private report(why: string): void {
    const kind = why.replace(/\d+/g, '');
    const before = this.reported;
    this.reported = kind;
    if (kind === (before ?? '')) return;
    if (why === '') this.log.info('ready again');
    // Every restart begins like this.
    else if (before === null) this.log.info(`not ready: ${why}`);
    else this.log.warn(`not ready: ${why}`);
  }
}
