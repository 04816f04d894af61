// Q1 in a simulated cluster with many logs, through a crash, a move and a dead view leader.
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { CLIENTS } from '../../../src/tools/sim/network.js';
import { sweep } from '../../support/suite.js';
import { Weather } from './weather.js';

const QUOTA = 200_000;
const VALUE = new Uint8Array(500);
const WRITERS = 32;
const SEEDS = Array.from({ length: Math.min(4, sweep(2)) }, (_, at) => at + 1);

class Load {
  readonly weather: Weather;
  readonly keys: string[] = [];
  private numbers = 0;

  constructor(seed: number) {
    this.weather = new Weather({ bucketCount: 16 }, 6, seed);
    this.weather.writeEveryMs = this.weather.readEveryMs = Infinity;
    this.weather.world.leader.setQuota('default', QUOTA);
    this.weather.pass(1000);
  }

  /** The size of the namespace, counted on the primaries' disks. */
  get bytes(): number {
    return this.weather.world.view.rows.reduce((sum, { replicas }, bucket) => {
      return sum + this.weather.host(replicas[0]!).process!.machine.store.counts(bucket).bytes;
    }, 0);
  }

  /** Writes new keys until a write is refused, or `isEnough`. */
  write(isEnough = () => false): void {
    const next = (code: Code = Code.Ok): void => {
      if (code !== Code.Ok || isEnough()) return;
      this.keys.push(`key ${this.numbers}`);
      this.send(OperationKind.Set, this.keys.at(-1)!, next);
    };
    for (let writer = 0; writer < WRITERS; writer += 1) next();
  }

  /** Repeats the write until it succeeds or the quota refuses it. */
  send(kind: OperationKind, key: string, done: (code: Code) => void = () => undefined): void {
    const { world } = this.weather;
    const value = kind === OperationKind.Set ? VALUE : null;
    const numbered = { client: 'test-client-0002', clientSequence: ++this.numbers };
    const operation = Operation.of({ kind, key, value, ...numbered, timeoutMs: 500 });
    let isDone = false;
    const attempt = (): void => {
      if (isDone) return;
      world.clock.after(600, attempt);
      const primary = world.view.rows[bucketOf(key, world.view)]!.replicas[0]!;
      world.operate(CLIENTS, primary, operation, ({ code }) => {
        if (isDone || (code !== Code.Ok && code !== Code.QuotaExceeded)) return;
        isDone = true;
        done(code);
      });
    };
    attempt();
  }

  expectFull(): void {
    expect(this.bytes).toBeGreaterThanOrEqual(QUOTA);
    expect(this.bytes).toBeLessThan(1.05 * QUOTA);
  }
}

test.each(SEEDS)('a quota holds through a crash and a move of data (seed %d)', (seed) => {
  const load = new Load(seed);
  const { weather } = load;
  const { world } = weather;
  expect(world.view.logs.size).toBeGreaterThan(1);
  load.write(() => load.keys.length > 250);
  weather.pass(1000);
  world.leader.drain(world.view.members.get(1)!.id, false);
  weather.host(weather.random.whole(2, 6)).crash();
  world.clock.after(weather.random.whole(0, 1500), () => load.write());
  weather.pass(3000);
  weather.heal();
  weather.pass(5000);
  load.expectFull();
  const { namespaces, problems } = world.leader.tenure!.leader.status(world.clock.now);
  expect(namespaces[0]).toMatchObject({ bytes: load.bytes, maxBytes: QUOTA });
  expect(problems).toContainEqual(
    expect.objectContaining({ kind: 'quota', namespace: 'default', isFull: true }),
  );
});

test.each(SEEDS)('writes stop and resume without a view leader (seed %d)', (seed) => {
  const load = new Load(seed);
  const { weather } = load;
  weather.world.leader.crash();
  for (let round = 0; round < 2; round += 1) {
    load.write();
    weather.pass(1000);
    load.expectFull();
    for (const key of load.keys.splice(0, 200)) load.send(OperationKind.Delete, key);
    weather.pass(600);
    expect(load.bytes).toBeLessThan(0.7 * QUOTA);
  }
});
