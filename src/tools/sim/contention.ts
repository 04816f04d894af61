import { Code, CODES } from '../../core/common/codes.js';
import type { Key, Version } from '../../core/common/ids.js';
import { ConditionKind, Operation } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import { DEFAULT_SERVER_SETTINGS } from '../../core/protocol/server-context.js';
import { toBytes, type Violation } from '../checkers/history.js';
import type { Prng } from '../checkers/prng.js';
import { calmSettings } from './long-move.js';
import { CLIENTS } from './network.js';
import type { ProcessSabotage } from './server-process.js';
import { World } from './world.js';

const CALLERS = 24;
const CALLS = 20 * CALLERS;
/** Most calls that begin after another one, share a key with it, and end before it. */
const MOST_OVERTAKES = 4 * CALLERS;
const TIMEOUT_MS = 10_000;
/** Callers during a move. They are few, so that a long wait is not due to the queue of a key. */
const MOVE_CALLERS = 6;
/** Shorter than the timeouts that would end a circular wait. */
const STALL_MS = 2000;

interface OpenCall {
  readonly keys: readonly Key[];
  overtakes: number;
}

/**
 * Callers write a few keys with `setr`, without conditions, pauses or faults. Each call must commit
 * in its first attempt, none may starve, and each key ends with its highest version (T1).
 * Then they also read the keys, while a drain splits and joins the logs. No call may stall (M1).
 */
export class Contention {
  private readonly world: World;
  private readonly keys: readonly Key[];
  /** Oldest first. */
  private readonly open = new Set<OpenCall>();
  private readonly problems = new Set<string>();
  private readonly versions = new Map<Key, Version[]>();
  private calls = 0;

  constructor(
    private readonly random: Prng,
    sabotage: ProcessSabotage,
  ) {
    const calm = calmSettings(random.fork('settings'));
    const settings = {
      ...calm,
      servers: random.whole(4, 7),
      joinsLater: 0,
      view: { ...calm.view, rebalanceRateBytes: 0, slowAfterMs: 0 },
      server: DEFAULT_SERVER_SETTINGS,
    };
    this.world = new World(settings, random.fork('world'), sabotage);
    this.keys = Array.from({ length: random.whole(3, 10) }, (_, at) => `key${at}`);
  }

  run(): Violation[] {
    const { clock, hosts, watch } = this.world;
    for (const host of hosts) host.start();
    clock.run(clock.now + 5000);
    for (let caller = 0; caller < CALLERS; caller += 1) this.call(caller, 1);
    const untilMs = clock.now + 6 * TIMEOUT_MS;
    while (this.open.size > 0 && clock.now < untilMs) clock.run(clock.now + 100);
    if (this.open.size > 0) this.problems.add('a setr is not answered');
    for (const [key, versions] of this.versions) this.verify(key, versions);
    clock.run(clock.now + 1000);
    const own = Array.from(this.problems, (what) => ({ promise: 'T1', what, keys: [] }));
    return [...own, ...this.move(), ...watch.violations];
  }

  private move(): Violation[] {
    const { world, random } = this;
    const { clock } = world;
    const sentMs = new Map<number, number>();
    const call = (caller: number, sequence: number): void => {
      const keys = this.drawKeys();
      const operation = random.chance(0.5) ? setr(keys, caller, sequence) : getr(keys);
      sentMs.set(caller, clock.now);
      world.operate(CLIENTS + caller, random.whole(1, world.hosts.length), operation, () =>
        call(caller, sequence + 1),
      );
    };
    for (let caller = 0; caller < MOVE_CALLERS; caller += 1) call(caller, CALLS + 1);
    const { disk } = random.pick(world.hosts);
    world.leader.drain(disk.id, false);
    const untilMs = clock.now + 6 * TIMEOUT_MS;
    let movedMs = clock.now;
    while (Math.min(...sentMs.values()) <= movedMs + 200) {
      world.network.sent = 0;
      clock.run(clock.now + 100);
      const { rows } = world.view;
      if (rows.some((row) => row.ending || row.replicas.includes(disk.ordinal)))
        movedMs = clock.now;
      if (clock.now > untilMs) return failure('a drain under contention does not end');
      if (clock.now - Math.min(...sentMs.values()) > STALL_MS) {
        return failure(`a call waits for over ${STALL_MS} ms in a drain without faults`);
      }
    }
    return [];
  }

  private drawKeys(): Key[] {
    const { random, keys } = this;
    return Array.from(new Set(Array.from({ length: random.whole(2, 4) }, () => random.pick(keys))));
  }

  private verify(key: Key, versions: readonly Version[]): void {
    const { problems } = this;
    if (new Set(versions).size < versions.length) problems.add('two writes have the same version');
    const operation = Operation.of({ kind: OperationKind.Get, key, timeoutMs: TIMEOUT_MS });
    this.world.operate(CLIENTS, 1, operation, ({ version }) => {
      if (version !== Math.max(...versions)) problems.add('a key lacks its last write');
    });
  }

  private call(caller: number, clientSequence: number): void {
    const { world, random, open, problems } = this;
    if (++this.calls > CALLS) return;
    const keys = this.drawKeys();
    const operation = setr(keys, caller, clientSequence);
    const call = { keys, overtakes: 0 };
    open.add(call);
    world.operate(
      CLIENTS + caller,
      random.whole(1, world.hosts.length),
      operation,
      ({ code, version, detail }) => {
        for (const key of keys)
          this.versions.set(key, [...(this.versions.get(key) ?? []), version]);
        if (code !== Code.Ok)
          problems.add(`a setr without conditions failed: ${CODES[code].name}, ${detail}`);
        for (const older of open) {
          if (older === call) break;
          if (older.keys.some((key) => keys.includes(key))) older.overtakes += 1;
          if (older.overtakes > MOST_OVERTAKES) problems.add('a setr starves');
        }
        open.delete(call);
        this.call(caller, clientSequence + 1);
      },
    );
  }
}

function failure(what: string): Violation[] {
  return [{ promise: 'M1', what, keys: [] }];
}

function setr(keys: readonly Key[], caller: number, clientSequence: number): Operation {
  const plain = { value: toBytes('x'), condition: ConditionKind.None, ifVersion: 0 };
  return Operation.of({
    kind: OperationKind.SetR,
    key: keys[0]!,
    writes: keys.map((key) => ({ key, ...plain })),
    client: `contender ${caller}`.padEnd(16, '.'),
    clientSequence,
    resolvedBelow: clientSequence,
    timeoutMs: TIMEOUT_MS,
  });
}

function getr(keys: readonly Key[]): Operation {
  const reads = { keys, holdMs: 0 };
  return Operation.of({ kind: OperationKind.GetR, key: keys[0]!, reads, timeoutMs: TIMEOUT_MS });
}
