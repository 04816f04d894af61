import {
  exclusionOf,
  LinkGate,
  repairOf,
  serviceOf,
  silenceOf,
  StartGate,
} from '../core/server/readiness.js';
import { describeStall } from '../core/protocol/commit-stall.js';
import type { Readiness } from '../transport/http-listener.js';
import type { Logger } from '../runtime/logger.js';
import { ProblemList, type Symptom } from '../runtime/logged-problem.js';
import { type Driver, monotonicMs } from './driver.js';

/** A disk is stuck if it has not finished a write for this time. */
const STUCK_MS = 3000;
const BEHIND = 'this server accepts few operations until its disk has caught up with the writes';
/** What every restart or failover causes is logged only when it lasts for this time. */
const GRACE_MS = 10_000;

/**
 * Decides if clients should use this server: docs/monitoring.md, "Readiness". It is not ready if
 * another server would serve them better. Data that no server can serve does not count, because a
 * load balancer would then remove all servers at once.
 */
export class ServerReadiness {
  private readonly gate = new StartGate();
  private readonly links = new LinkGate();
  private readonly problems: ProblemList;

  constructor(
    private readonly driver: Driver,
    /** Why the view leader does not answer; '' if it does. */
    private readonly leaderProblem: () => string,
    log: Logger,
  ) {
    this.problems = new ProblemList(log);
  }

  look(): Readiness {
    const { driver } = this;
    const obstacles = this.obstacles();
    const limits = [...serviceOf(driver.machine, monotonicMs()).limits];
    const { self, stalls } = driver.machine;
    if (stalls.present !== null) limits.push(describeStall(self, stalls.present));
    const symptoms = limits.map((text): Symptom => ['error', text, GRACE_MS]);
    if (driver.isBehind) {
      limits.push(BEHIND);
      symptoms.push(['warn', BEHIND, GRACE_MS]);
    }
    const problem = this.leaderProblem();
    if (problem !== '') {
      limits.push(
        `the view leader does not answer (${problem}): ` +
          'no other server can take over if this one fails',
      );
      const silence = silenceOf(driver.machine, monotonicMs());
      if (silence !== '') limits.push(silence);
    }
    for (const [level, why, afterMs = 0] of obstacles) {
      symptoms.push([level, `not ready, because ${why}`, afterMs]);
    }
    this.problems.update(symptoms);
    return { obstacles: obstacles.map(([, why]) => why), limits };
  }

  /** Returns why this server is not ready, with the level and the delay of the log line. */
  private obstacles(): Symptom[] {
    const { machine, stuckMs } = this.driver;
    const seconds = Math.round(stuckMs / 1000);
    const mostMs = STUCK_MS + machine.settings.heartbeatIntervalMs;
    const all: Symptom[] = [
      ['error', stuckMs < mostMs ? '' : `its disk has not finished a write for ${seconds} s`],
      // A server that stopped cleanly is down in the view with which it starts again.
      ['warn', exclusionOf(machine), GRACE_MS],
      ['info', this.gate.obstacle(machine)],
      ['info', repairOf(machine)],
      ['warn', this.links.obstacle(machine, monotonicMs(), this.leaderProblem() === '')],
    ];
    return all.filter(([, why]) => why !== '');
  }
}
