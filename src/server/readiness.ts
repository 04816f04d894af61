import {
  exclusionOf,
  LinkGate,
  repairOf,
  serviceOf,
  silenceOf,
  StartGate,
} from '../core/server/readiness.js';
import { problemText } from '../core/reports/problem-texts.js';
import type { Readiness } from '../transport/http-listener.js';
import type { Logger } from '../runtime/logger.js';
import { ProblemList, type Symptom, symptomOf } from '../runtime/logged-problem.js';
import { type Driver, monotonicMs } from './driver.js';

/** A disk is stuck if it has not finished a write for this time. */
const STUCK_MS = 3000;
/** What every restart or failover causes is logged only when it lasts for this time. */
const GRACE_MS = 10_000;

type Obstacle = [key: string, level: Symptom['level'], reason: string, afterMs?: number];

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

  /** `seesAll`: the caller may learn the addresses of servers. */
  look(seesAll = false): Readiness {
    const { machine, isBehind } = this.driver;
    const { self: server, stalls, view } = machine;
    const limits = [...serviceOf(machine, monotonicMs()).limits];
    if (stalls.present !== null) {
      const { buckets: ids, awaited: servers, ms: stalledMs } = stalls.present;
      limits.push({ kind: 'commits-stalled', server, ids, servers, stalledMs });
    }
    if (isBehind) limits.push({ kind: 'disk-behind' });
    const symptoms = limits.map((one) => {
      return symptomOf(one, view.members, one.kind === 'disk-behind' ? 'warn' : 'error', GRACE_MS);
    });
    const why = this.leaderProblem();
    if (why !== '')
      limits.push({ kind: 'leader-unheard', why }, ...silenceOf(machine, monotonicMs()));
    const obstacles = this.obstacles();
    for (const [key, level, reason, afterMs = 0] of obstacles) {
      const text = `not ready, because ${reason}`;
      const cause = key === 'start' ? this.gate.cause : key === 'disk' ? key : text;
      symptoms.push({ key, cause, level, afterMs, text, summary: text });
    }
    this.problems.update(symptoms);
    return {
      obstacles: obstacles.map(([, , reason]) => reason),
      limits: limits.map((one) => problemText(one, seesAll ? view.members : undefined)),
    };
  }

  /** Returns why this server is not ready, with the level and the delay of the log line. */
  private obstacles(): Obstacle[] {
    const { machine, stuckMs } = this.driver;
    const isStuck = stuckMs >= STUCK_MS + machine.settings.heartbeatIntervalMs;
    const stuck = `its disk has not finished a write for ${Math.round(stuckMs / 1000)} s`;
    const hasLeader = this.leaderProblem() === '';
    const all: Obstacle[] = [
      ['disk', 'error', isStuck ? stuck : ''],
      // A server that stopped cleanly is down in the view with which it starts again.
      ['down', 'warn', exclusionOf(machine), GRACE_MS],
      ['start', 'info', this.gate.obstacle(machine)],
      ['repair', 'info', repairOf(machine)],
      ['link', 'warn', this.links.obstacle(machine, monotonicMs(), hasLeader)],
    ];
    return all.filter(([, , reason]) => reason !== '');
  }
}
