import { connect } from '../../../client/connect.js';
import type { ConnectOptions, KvsClient } from '../../../client/api/client.js';
import { type HandleParts, PARTS } from '../../../client/internal.js';
import type { Store } from '../../../client/store/store.js';
import { Code, CODES } from '../../../core/common/codes.js';
import { LIMITS } from '../../../core/common/limits.js';
import { type Operation, refused, type Result } from '../../../core/common/operation.js';
import { sleep } from '../../../runtime/clock.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import type { Prng } from '../../checkers/prng.js';
import { addressOf, type Node, nodeAt } from '../network.js';
import { answeredWithinMs } from '../settings.js';
import type { World } from '../world.js';
import { Balancer } from './balancer.js';
import { EventLoop, type Runner } from './event-loop.js';
import { listeningServer, machinesFor } from './services.js';
import { connectTo, Uplink } from './socket.js';

/**
 * The addresses that a client is given: view leaders, these and all servers, all servers as
 * gateways, or a `Balancer`.
 */
export type Route = 'leaders' | 'all' | 'gateways' | 'balancer';

const ROUTES: readonly Route[] = ['leaders', 'all', 'gateways', 'balancer', 'balancer', 'balancer'];
const OPEN_AGAIN_MS = 50;
const IMMORTAL: Runner = { alive: true, whenRunning: (action) => action() };
const CODE_OF = new Map<string, Code>(Object.values(Code).map((code) => [CODES[code].name, code]));

export interface ApplicationOptions {
  /** Default: drawn. */
  readonly route?: Route | undefined;
  /** Error of the wall clock, ms. */
  readonly wallErrorMs?: number;
  /** Only for a client whose calls may fail just after the last fault. */
  readonly failFast?: boolean;
}

/** Returns the refusal that an error of the library stands for. Throws any other error. */
export function refusalIn(error: unknown): Result {
  const code = error instanceof KvsError ? CODE_OF.get(error.code) : undefined;
  if (code === undefined) throw error;
  const { message, oldestRevision: version = 0 } = error as KvsError;
  return refused(code, message, { version });
}

/** Returns the timeout of a call that must succeed, because the faults are over, ms. */
export function calmTimeoutMs({ settings }: World): number {
  return Math.min(LIMITS.timeoutMs, answeredWithinMs(settings));
}

/**
 * True if such a call has had no final answer. A write that is refused after an attempt without an
 * answer has one, although its outcome is unknown: it ends long before its timeout.
 */
export function isUnanswered(world: World, { code }: Result, tookMs: number): boolean {
  return code === Code.OutcomeUnknown
    ? tookMs > calmTimeoutMs(world) - 1000
    : CODES[code].retryable;
}

function drawRoute({ settings }: World, random: Prng): Route {
  return settings.isBalanced === true ? 'balancer' : random.pick(ROUTES);
}

/** A process with the shipped client library, from `connect` down to its HTTP/2 frames. */
export class Application implements Runner {
  alive = true;
  readonly uplink: Uplink;
  private readonly loop: EventLoop;
  private readonly options: ConnectOptions;
  private client: Promise<KvsClient> | null = null;
  private pausedUntilMs = 0;

  constructor(
    readonly world: World,
    readonly node: Node,
    random: Prng,
    { route = drawRoute(world, random), wallErrorMs = 0, failFast }: ApplicationOptions = {},
  ) {
    const machines = machinesFor(world, node);
    const balancer = listeningServer(world, IMMORTAL, new Balancer(world, node, random.fork('lb')));
    this.uplink = new Uplink(world, node, random.fork('uplink'));
    this.loop = new EventLoop(world.clock, this, {
      wallMs: () => Math.floor(world.wallMs + wallErrorMs),
      random: random.fork('library'),
      connect: (_, port) => {
        const to = nodeAt(port);
        return connectTo(this.uplink, this.loop, to, () => (to === node ? balancer : machines(to)));
      },
    });
    this.options = { lazy: true, failFast, ...this.addressesFor(route, random) };
    world.applications.add(this);
  }

  whenRunning(action: () => void): void {
    const { clock } = this.world;
    const pausedMs = this.pausedUntilMs - clock.now;
    if (pausedMs > 0) clock.after(pausedMs, () => this.whenRunning(action));
    else if (this.alive) action();
  }

  /** Suspends the process. */
  pause(forMs: number): void {
    this.pausedUntilMs = Math.max(this.pausedUntilMs, Math.ceil(this.world.clock.now + forMs));
  }

  /** Ends the process at once. */
  kill(): void {
    const { applications, network } = this.world;
    this.alive = false;
    applications.delete(this);
    for (const one of network.connections) if (one.client === this.node) one.break();
  }

  /** Runs `work` in the process. All other methods that return a promise must be called there. */
  run(work: () => Promise<void>, afterMs = 0): void {
    this.loop.after(afterMs, () => void work().catch((error) => this.world.clock.fail(error)));
  }

  /** Waits for the cluster and the namespace. */
  async open<Kind extends Store>(namespace: string): Promise<Kind> {
    const { clock, settings, watch } = this.world;
    const { stores } = (await this.parts()).binding;
    let lastMs = Math.max(clock.now, settings.chaosMs) + answeredWithinMs(settings);
    for (;;) {
      try {
        return (await stores.when(namespace, {}, (store) => Promise.resolve(store))) as Kind;
      } catch (error) {
        const what = `client ${this.node} cannot open ${namespace}: ${refusalIn(error).detail}`;
        if (clock.now > lastMs) {
          watch.violations.push({ promise: 'liveness', what, keys: [] });
          lastMs = Infinity;
        }
        await sleep(OPEN_AGAIN_MS);
      }
    }
  }

  /** Calls `observe` with each operation of the library, and its return value with the outcome. */
  async observe(observe: (operation: Operation) => (result: Result) => void): Promise<void> {
    const { router } = (await this.parts()).binding.stores.connection;
    const submit = router.submit.bind(router);
    router.submit = (operation, receiver, ...rest) => {
      const [onResult, done] = [observe(operation), receiver.done.bind(receiver)];
      receiver.done = (result) => {
        onResult(result);
        done(result);
      };
      return submit(operation, receiver, ...rest);
    };
  }

  /** Closes the client, and ends the process. */
  async close(): Promise<void> {
    await (await this.client)?.close();
    this.world.applications.delete(this);
  }

  private async parts(): Promise<HandleParts> {
    const client = await (this.client ??= connect(this.options));
    return (client as object as { [PARTS]: HandleParts })[PARTS];
  }

  private addressesFor(route: Route, random: Prng): ConnectOptions {
    const { hosts, leaders, clock } = this.world;
    if (route === 'balancer') return { gateways: [addressOf(this.node)] };
    const first = random.whole(0, hosts.length - 1);
    const servers = hosts.map((_, at) => addressOf(hosts[(first + at) % hosts.length]!.node));
    if (route === 'gateways') return { gateways: servers };
    const addresses = leaders.all.map(({ node }) => addressOf(node));
    // A later client may have to start while the view leader is dead (V3).
    const isEarly = clock.now === 0;
    return { addresses: route === 'leaders' && isEarly ? addresses : [...addresses, ...servers] };
  }
}
