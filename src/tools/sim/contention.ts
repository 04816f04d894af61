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

interface OpenCall {
  readonly keys: readonly Key[];
  overtakes: number;
}

/**
 * Callers write a few keys with `setr`, without conditions, pauses or faults. Each call must commit
 * in its first attempt, none may starve, and each key ends with its highest version (T1).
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
    return [...own, ...watch.violations];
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
    const drawn = Array.from({ length: random.whole(2, 4) }, () => random.pick(this.keys));
    const keys = Array.from(new Set(drawn));
    const plain = { value: toBytes('x'), condition: ConditionKind.None, ifVersion: 0 };
    const operation = Operation.of({
      kind: OperationKind.SetR,
      key: keys[0]!,
      writes: keys.map((key) => ({ key, ...plain })),
      client: `contender ${caller}`.padEnd(16, '.'),
      clientSequence,
      resolvedBelow: clientSequence,
      timeoutMs: TIMEOUT_MS,
    });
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
