import { Prng } from '../checkers/prng.js';
import { checkChanges } from '../checkers/changes.js';
import { History, type Violation } from '../checkers/history.js';
import { checkHistory, checkLastWrites } from '../checkers/register.js';
import { checkReplicas } from '../checkers/replicas.js';
import { DEFAULT_SERVER_SETTINGS } from '../../core/protocol/server-context.js';
import { POLICIES } from '../../core/placement/place.js';
import { ChangePhase, MemberState } from '../../core/view/view.js';
import { Client, type Script } from './clients/client.js';
import type { Route } from './library/application.js';
import { CALM, LEADER_NODE, type Node } from './network.js';
import { HONEST, type Sabotage } from './sabotage/sabotage.js';
import type { Settings } from './settings.js';
import { byBucket, type Playground, touchAll, Values, work } from './clients/workload.js';
import { FailedAssertion } from './assertions.js';
import { World } from './world.js';

/** Each policy, and one log that is divided when a server joins: see `view/log-layout.ts`. */
export const SCENES = [...POLICIES, 'division'] as const;

/** Scenes with faults while former logs end. In `joining`, one of four servers is drained. */
export const REGROUPINGS = ['division', 'joining'] as const;

/** Returns small and fast settings, so that one view change has a few hundred steps. */
function settingsOf(scene: string): Settings {
  const leaseMs = 160;
  const regroups = REGROUPINGS.some((one) => one === scene);
  const policy = regroups ? 'ring' : scene;
  return {
    servers: policy === 'shards' || scene === 'joining' ? 4 : 3,
    locations: [{ zone: '', machine: '' }],
    joinsLater: scene === 'joining' ? 0 : 1,
    clients: 2,
    keys: 24,
    accounts: 0,
    lists: 0,
    view: {
      bucketCount: 8,
      replicaCount: regroups ? 3 : 2,
      minInSync: 2,
      policy,
      shardCount: policy === 'shards' ? 2 : 0,
      shardSpread: 'even',
      leaseMs,
      graceMs: 200,
      rebalanceRateBytes: 0,
      rebalancePaused: false,
      slowAfterMs: 0,
    },
    server: {
      ...DEFAULT_SERVER_SETTINGS,
      tickMs: 20,
      heartbeatIntervalMs: 100,
      resendMs: 60,
      viewWaitMs: 500,
      transfersAtOnce: 1,
      digestEveryMs: 60_000,
    },
    leader: {
      startupGraceMs: 600,
      joinWindowMs: 50,
      handoverWindowMs: 20,
      downAfterMs: 300,
      replaceAfterMs: 60_000,
    },
    disk: { minFlushMs: 0.5, maxFlushMs: 3, stall: 0 },
    weather: CALM,
    orderedLinks: true,
    wireBytes: false,
    shortChunks: 0,
    drift: 1.01,
    checkpointEveryMs: 1000,
    chaosMs: 0,
    faultEveryMs: 0,
    thinkMs: 15,
    attemptMs: 400,
  };
}

const START_MS = 2000;
const MOVED_MS = 20_000;
const REST_MS = 2000;
/** Downtimes: back at once, and back after the server was removed from the in-sync set. */
const AWAYS_MS = [5, 500];
const SEED = 7;
/** Without the view leader, all keys are written within this time, ms. */
const SERVED_MS = 5000;
const REMOVE_AGAIN_MS = 100;

/** Messages that advance a view change. Those of clients and leases do not. */
const STEPS: ReadonlySet<string> = new Set([
  'register',
  'registered',
  'heartbeat',
  'viewUpdate',
  'learnProbe',
  'tailRequest',
  'tail',
  'learnState',
  'snapshotChunk',
  'snapshotAck',
  'copyRequest',
  'copyPage',
  'copyProgress',
  'prepare',
  'prepareAck',
  'prepareRefused',
  'reconfigure',
]);

/** One message, as observed in the run without a crash. */
export interface Step {
  readonly number: number;
  readonly kind: string;
  readonly from: Node;
  readonly to: Node;
  /** True if the view leader had not heard yet that former logs have ended. */
  readonly isEnding: boolean;
}

/** The result of one run with one fault. */
export interface StepOutcome {
  readonly step: Step;
  readonly what: string;
  readonly violations: readonly Violation[];
}

/** A fault at one step. */
interface StepFault {
  readonly what: string;
  begin(scene: Scene): void;
}

class Scene {
  readonly steps: Step[] = [];
  private readonly world: World;
  private readonly history = new History();
  private readonly clients: Client[] = [];
  private readonly play: Playground;
  private readonly violations: Violation[] = [];
  private readonly failed: FailedAssertion;
  private over = false;

  constructor(scene: string, sabotage: Sabotage) {
    const settings = settingsOf(scene);
    this.world = new World(settings, new Prng(SEED).fork('world'), sabotage);
    this.failed = new FailedAssertion(this.world.clock);
    const keys = Array.from({ length: settings.keys }, (_, at) => `key${at}`);
    this.play = {
      keys,
      accounts: keys,
      lists: keys,
      counters: keys,
      sums: [],
      buckets: byBucket(keys, settings.view),
      values: new Values(),
      over: () => this.over,
    };
  }

  private addClient(random: Prng, script: Script, route: Route): Client {
    const { world, history, clients } = this;
    const options = { timeoutMs: () => MOVED_MS, route };
    const client = new Client(world, history, clients.length, random, script, options);
    clients.push(client);
    return client;
  }

  /** Lets the last server join, or drains it. The fault begins at the step `at`. */
  async change(at: number, fault: StepFault | null): Promise<Violation[]> {
    const found = await this.failed.during(async () => {
      await this.begin();
      return this.runChange(at, fault);
    });
    return [...this.failed.violations, ...found];
  }

  private async begin(): Promise<void> {
    const { hosts, clock, settings } = this.world;
    for (const host of hosts.slice(0, settings.servers)) host.start();
    await clock.pass(START_MS);
    for (let index = 0; index < settings.clients; index += 1) {
      const own = new Prng(SEED).fork(`client ${index}`);
      this.addClient(own, singles(work(own, this.play)), index === 0 ? 'all' : 'balancer');
    }
    await clock.pass(START_MS);
  }

  private async runChange(at: number, fault: StepFault | null): Promise<Violation[]> {
    const { world } = this;
    const { network, hosts, clock } = world;
    const begun = world.view.change.number;
    network.onArrival = (kind, from, to) => {
      const isEnding = world.leader.views.some(({ rows }) => rows.some(({ ending }) => ending));
      if (!STEPS.has(kind) || (world.view.change.phase === ChangePhase.Done && !isEnding)) return;
      const number = this.steps.length;
      this.steps.push({ number, kind, from, to, isEnding });
      if (number === at) fault?.begin(this);
    };
    const last = hosts.at(-1)!;
    if (last.up) world.leader.drain(last.disk.id, false);
    else last.start();
    const moved = (): boolean => {
      const { number, phase } = world.view.change;
      return number > begun && phase === ChangePhase.Done && this.settled();
    };
    await clock.passWhile(() => !moved(), MOVED_MS, 50);
    if (!moved())
      this.violations.push({ promise: 'V4', what: 'the change does not end', keys: [] });
    network.onArrival = null;
    return this.judge();
  }

  kill(victim: Node, awayMs: number): void {
    const { world } = this;
    const { clock, leader } = world;
    if (victim === LEADER_NODE) {
      leader.crash();
      clock.after(awayMs, () => world.restartLeader());
      return;
    }
    const host = world.hosts[victim - 1];
    host?.crash();
    clock.after(awayMs, () => host?.start());
  }

  /** V3: kills the view leader, which returns only when a client has used every key. */
  withoutLeader(): void {
    const { world, play, violations } = this;
    const { clock } = world;
    world.leader.crash();
    const untilMs = clock.now + SERVED_MS;
    const script = touchAll({ ...play, accounts: [], lists: [], counters: [] });
    const client = this.addClient(new Prng(SEED), script, 'all');
    const look = (): void => {
      if (!client.idle && clock.now < untilMs) return clock.after(50, look);
      const what = 'operations wait for the view leader';
      if (!client.idle) violations.push({ promise: 'V3', what, keys: [] });
      world.restartLeader();
    };
    look();
  }

  /** Kills a server for good, and repeats its removal until the view has it. */
  remove(victim: Node): void {
    const { world } = this;
    const host = world.hosts[victim - 1]!;
    host.breakDown();
    const again = (): void => {
      const member = Array.from(world.view.members.values()).find(({ id }) => id === host.disk.id);
      if (member?.state === MemberState.Replaced) return;
      world.remove(host);
      world.clock.after(REMOVE_AGAIN_MS, again);
    };
    again();
  }

  /** True if all processes run that were not removed, and all replicas are as planned. */
  private settled(): boolean {
    const { hosts, leader } = this.world;
    const present =
      leader.alive && hosts.every(({ process, broken }) => process !== null || broken);
    const rows = leader.views.flatMap((view) => view.rows);
    return (
      present &&
      rows.every(({ target, replicas, ending }) => {
        return (
          ending === null &&
          target[0] === replicas[0] &&
          target.every((one) => replicas.includes(one))
        );
      })
    );
  }

  private async judge(): Promise<Violation[]> {
    const { world, history, clients } = this;
    const { clock } = world;
    const violations = [...this.violations, ...checkChanges(world.view)];
    await clock.pass(REST_MS);
    this.over = true;
    await clock.passWhile(() => clients.some(({ idle }) => !idle), MOVED_MS);
    if (clients.some(({ idle }) => !idle)) {
      violations.push({ promise: 'liveness', what: 'a client waits for its answer', keys: [] });
    }
    await clock.pass(REST_MS);
    violations.push(
      ...checkHistory(history, []).violations,
      ...checkLastWrites(history),
      ...checkReplicas(
        world.view,
        (server, bucket) => world.host(server)?.disk.store.records(bucket) ?? [],
      ),
      ...world.watch.violations,
    );
    return violations;
  }
}

/** Yields only the operations of a script that use one key. */
function* singles(script: Script): Script {
  let step = script.next(null);
  while (step.done !== true) {
    const wish = step.value;
    const single = wish === 'think' || (wish.writes === null && wish.reads === undefined);
    step = script.next(single ? yield wish : null);
  }
}

/**
 * Lets a server join under load, once for each step of the view change and each process in that
 * step. When the message arrives, that process dies and returns later. All cases are enumerated,
 * not sampled. `every`: 2 takes only every second step and the first one of each kind, and so on.
 */
export function crashAtEveryStep(
  scene: string,
  sabotage: Sabotage = HONEST,
  every = 1,
): AsyncGenerator<StepOutcome> {
  return atEveryStep(scene, sabotage, every, ({ from, to }) => {
    return Array.from(new Set([LEADER_NODE, from, to])).flatMap((victim) =>
      AWAYS_MS.map((awayMs): StepFault => ({
        what: `${victim} away for ${awayMs} ms`,
        begin: (run) => run.kill(victim, awayMs),
      })),
    );
  });
}

/**
 * Like `crashAtEveryStep`, for the steps in which former logs end. The view leader stays dead,
 * without and with a restart of the server in that step; or that server is removed for good.
 */
export function loseAtEveryStep(
  scene: string,
  sabotage: Sabotage = HONEST,
  every = 1,
): AsyncGenerator<StepOutcome> {
  return atEveryStep(scene, sabotage, every, ({ from, to, isEnding }) => {
    if (!isEnding) return [];
    const server = to === LEADER_NODE ? from : to;
    const restart = (run: Scene): void => {
      run.withoutLeader();
      run.kill(server, AWAYS_MS[0]!);
    };
    return [
      { what: 'the view leader dead', begin: (run) => run.withoutLeader() },
      { what: `the view leader dead, ${server} restarts`, begin: restart },
      { what: `${server} removed`, begin: (run) => run.remove(server) },
    ];
  });
}

async function* atEveryStep(
  scene: string,
  sabotage: Sabotage,
  every: number,
  faultsAt: (step: Step) => readonly StepFault[],
): AsyncGenerator<StepOutcome> {
  const restore = sabotage.install?.();
  try {
    const calm = new Scene(scene, sabotage);
    const violations = await calm.change(-1, null);
    const first = calm.steps[0];
    if (first === undefined) throw new Error('bug: a view change without a step');
    yield { step: first, what: 'no fault', violations };
    const kinds = new Set<string>();
    for (const step of calm.steps) {
      const faults = faultsAt(step);
      if (faults.length === 0 || (kinds.has(step.kind) && step.number % every !== 0)) continue;
      kinds.add(step.kind);
      for (const fault of faults) {
        const run = new Scene(scene, sabotage);
        yield { step, what: fault.what, violations: await run.change(step.number, fault) };
      }
    }
  } finally {
    restore?.();
  }
}
