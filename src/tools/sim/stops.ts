import { Code } from '../../core/common/codes.js';
import type { Key } from '../../core/common/ids.js';
import { TOLERATED_SKEW_MS } from '../../core/common/limits.js';
import { ConditionKind, Operation, type Result } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import { only, type OrderedRequest, PLAIN_READ } from '../../core/common/ordered.js';
import { NO_CONTEXT } from '../../core/common/session-context.js';
import { DEFAULT_SERVER_SETTINGS } from '../../core/protocol/server-context.js';
import {
  FIRST_ORDERED,
  isOrdered,
  keyIn,
  Mode,
  namespaceOf,
  plainKey,
} from '../../core/view/namespace.js';
import { toBytes, type Violation } from '../checkers/history.js';
import { Lifetimes } from '../checkers/lifetimes.js';
import type { Prng } from '../checkers/prng.js';
import { calmSettings } from './long-move.js';
import { CLIENTS } from './network.js';
import type { ProcessSabotage } from './server-process.js';
import { World } from './world.js';

const CAUSAL = 1;
const ROUNDS = 4;
const HISTORY = { ms: 600_000, bytes: 1e6 };
const TIMEOUT_MS = 10_000;
const DAY_MS = 24 * 3_600_000;
const CLIENT = 'stops'.padEnd(16, '.');

/**
 * A whole cluster is stopped, suspended or paused again and again. Values of every kind of
 * namespace must end on time, also for reads that arrive with the first messages afterwards (TTL).
 * At the end, one wrong clock must change no lifetime in the strong namespaces.
 */
export class Stops {
  private readonly world: World;
  private readonly lifetimes = new Lifetimes();
  private sequence = 0;
  private open = 0;
  private answers = 0;
  /** False once a clock was wrong, because a causal replica has only its own. */
  private readsCausal = true;

  constructor(
    private readonly random: Prng,
    sabotage: ProcessSabotage,
  ) {
    const calm = calmSettings(random.fork('settings'));
    const replicaCount = random.whole(1, 3);
    const settings = {
      ...calm,
      servers: random.whole(1, 4),
      joinsLater: 0,
      drift: 1,
      view: { ...calm.view, bucketCount: 4, replicaCount, minInSync: 1, rebalanceRateBytes: 0 },
      server: DEFAULT_SERVER_SETTINGS,
    };
    this.world = new World(settings, random.fork('world'), sabotage);
  }

  run(): Violation[] {
    const { world, random } = this;
    for (const host of world.hosts) host.start();
    this.pass(4000);
    world.leader.createNamespace('causal', Mode.Causal, 0, 0);
    world.leader.createNamespace('ordered', Mode.Strong, 0, 0, HISTORY);
    this.pass(3000);
    for (let round = 0; round < ROUNDS; round += 1) {
      const forMs = random.pick([800, 5000, 20_000]);
      for (const ttlMs of [forMs / 2, forMs + 1000, 600_000]) {
        for (const space of [0, CAUSAL, FIRST_ORDERED]) this.write(space, ttlMs);
      }
      this.awaitAnswers();
      // Causal writes reach all replicas meanwhile, because the reads have no session.
      this.pass(random.pick([100, 400]));
      if (random.chance(0.5)) this.stop(forMs);
      else this.suspend(forMs);
      for (let left = 6; left > 0; left -= 1) this.readAll(random.pick([10, 300, 1000]));
      this.awaitAnswers();
    }
    const { servers, view } = world.settings;
    if (Math.min(servers, view.replicaCount) >= 3) this.setOneClock();
    const { violations } = this.lifetimes;
    if (this.answers === 0) violations.push({ promise: 'TTL', what: 'nothing was read', keys: [] });
    return [...violations, ...world.watch.violations];
  }

  /** Sets the wall clock of a primary a day off, beside two right ones. */
  private setOneClock(): void {
    const { world, random } = this;
    const host = world.host(random.pick(world.view.rows).replicas[0]!)!;
    const writeAll = (): void => {
      for (const space of [0, 0, 0, FIRST_ORDERED]) this.write(space, 600_000);
    };
    this.readsCausal = false;
    writeAll();
    this.awaitAnswers();
    host.setWall(random.pick([DAY_MS, DAY_MS, -DAY_MS]));
    if (random.chance(0.3)) {
      host.crash();
      host.start();
    }
    for (const thenMs of [0, 5, 300, 2000]) {
      this.touchAll();
      writeAll();
      this.readAll(thenMs);
    }
    if (world.view.rows.some(({ replicas }) => replicas[0] === host.disk.ordinal)) {
      const what = 'a server with a wrong clock stays primary';
      this.lifetimes.violations.push({ promise: 'TTL', what, keys: [] });
    }
    host.setWall(0);
    for (const thenMs of [0, 1000, 0]) this.readAll(thenMs);
    this.awaitAnswers();
  }

  /** Sends a write for each hashed key that changes nothing, but looks at its deadline. */
  private touchAll(): void {
    const condition = { condition: ConditionKind.IfVersion, ifVersion: Number.MAX_SAFE_INTEGER };
    for (const key of this.lifetimes.keys) {
      const numbered = { client: CLIENT, clientSequence: ++this.sequence };
      const fields = { kind: OperationKind.Delete, key, ...condition, ...numbered };
      if (namespaceOf(key) === 0) this.send(fields, () => undefined);
    }
  }

  private stop(forMs: number): void {
    const { world } = this;
    for (const host of world.hosts) host.crash();
    world.leader.crash();
    this.pass(forMs);
    world.restartLeader();
    for (const host of world.hosts) host.start();
  }

  /** Lets all machines sleep, or pauses all processes. Reads wait in their sockets. */
  private suspend(forMs: number): void {
    const { world, random } = this;
    const isAsleep = random.chance(0.7);
    for (const process of [world.leader, ...world.running]) {
      const ownMs = forMs + random.between(0, 200);
      if (isAsleep) process.sleep(ownMs);
      else process.pause(ownMs);
    }
    this.pass(forMs - 10);
    this.readAll(0);
  }

  private write(space: number, ttlMs: number): void {
    const { clock } = this.world;
    const number = ++this.sequence;
    const [key, value, sentMs] = [keyIn(space, `k${number}`), toBytes('v'), clock.now];
    const put = { type: 'put', key: plainKey(key), value, lease: number, ttlMs } as const;
    const fields = isOrdered(key)
      ? orderedFields(key, { type: 'transact', conditions: [], success: [put], failure: [] })
      : { kind: OperationKind.Set, key, value, ttlMs };
    const bounds = {
      skewMs: this.world.skewMs + (this.readsCausal ? 2 : TOLERATED_SKEW_MS),
      isCausal: space === CAUSAL,
    };
    this.send({ ...fields, client: CLIENT, clientSequence: number }, () => {
      this.lifetimes.written(key, { ttlMs, sentMs, acknowledgedMs: clock.now, ...bounds });
    });
  }

  private readAll(thenMs: number): void {
    const { world, random, lifetimes } = this;
    const sentMs = world.clock.now;
    for (const key of lifetimes.keys) {
      if (!this.readsCausal && namespaceOf(key) === CAUSAL) continue;
      const isRange = isOrdered(key) && random.chance(0.5);
      const read = { type: 'read', range: only(plainKey(key)), options: PLAIN_READ } as const;
      this.send(isRange ? orderedFields(key, read) : { kind: OperationKind.Get, key }, (result) => {
        const isFound = isRange ? result.ordered!.results[0]!.versions.length > 0 : result.found;
        this.answers += 1;
        lifetimes.seen(key, { sentMs, answeredMs: world.clock.now, isFound, leftMs: result.ttlMs });
      });
    }
    this.pass(thenMs);
  }

  /** Sends an operation once to any server. `onSuccess` is not called if it fails. */
  private send(
    fields: Parameters<typeof Operation.of>[0],
    onSuccess: (result: Result) => void,
  ): void {
    const { world, random } = this;
    const { epoch } = world.view;
    const context = namespaceOf(fields.key) === 0 ? null : { ...NO_CONTEXT, epoch };
    const operation = Operation.of({
      ...fields,
      context,
      firstEpoch: epoch,
      timeoutMs: TIMEOUT_MS,
    });
    const { up, disk } = random.pick(world.hosts);
    if (!up) return;
    this.open += 1;
    world.operate(CLIENTS, disk.ordinal, operation, (result) => {
      this.open -= 1;
      if (result.code === Code.Ok) onSuccess(result);
    });
  }

  private awaitAnswers(): void {
    for (let left = TIMEOUT_MS; left > 0 && this.open > 0; left -= 20) this.pass(20);
  }

  private pass(ms: number): void {
    const { clock } = this.world;
    clock.run(clock.now + ms);
  }
}

export function orderedFields(key: Key, ordered: OrderedRequest) {
  const kind = ordered.type === 'read' ? OperationKind.OrderedRead : OperationKind.OrderedWrite;
  return { kind, key: keyIn(namespaceOf(key), ''), ordered };
}
