import { describe, expect, test } from '@jest/globals';

import type { Point, Side } from '../../../src/tools/bench/growth/sides.js';
import { cpuRow, rateRow, tableOf } from '../../../src/tools/bench/growth/table.js';
import { inTurns, ratioOf } from '../../../src/tools/bench/growth/turns.js';
import type { Figures } from '../../../src/tools/bench/lib/report.js';
import { SteadyLoad } from '../../../src/tools/bench/lib/steady-load.js';
import { PART_NAMES, partsOf } from '../../../src/tools/bench/scenarios/growth.js';
import type { KvsClient } from '../../../src/client/index.js';

const POINT: Point = { work: 'reads', inFlight: 64 };

function figures(operationsPerSecond: number, serverMicroseconds = 10): Figures {
  const rest = { p50Ms: 1, p99Ms: 2, clientMicroseconds: 1, errors: 0 };
  return { operationsPerSecond, serverMicroseconds, ...rest };
}

test.each([
  ['writes', 1, 'abbaabbaab'],
  ['reads', 0.2, `${'abba'.repeat(12)}ab`],
] as const)('two systems are warmed, then take turns at %s', async (work, turnSeconds, order) => {
  const asked = { ...POINT, work };
  const seen: string[] = [];
  const side = (name: string, rate: number): Side => ({
    measure: (point, seconds) => {
      expect(point).toBe(asked);
      if (seconds === turnSeconds) seen.push(name);
      return Promise.resolve(figures(rate));
    },
  });
  const pair = await inTurns(side('a', 200), side('b', 100), asked, 1);
  expect(seen.join('')).toBe(order);
  expect(ratioOf(pair, ({ operationsPerSecond }) => operationsPerSecond)).toEqual({
    ratio: { median: 2, least: 2, most: 2 },
    over: 200,
    under: 100,
  });
});

test('a row compares the systems within each round', () => {
  // The machine was half as quick in the second round.
  const pair = {
    over: [figures(8000, 20), figures(4000, 40), figures(9000, 20)],
    under: [figures(10_000, 10), figures(5000, 20), figures(10_000, 16)],
  };
  expect(tableOf([rateRow('reads', 'before', pair), cpuRow('CPU', 'before', pair)])).toBe(
    [
      '| | result | figures |',
      '|---|---|---|',
      '| reads | 0.8× (0.8 … 0.9) | 8,000 a second, before 10,000 |',
      '| CPU | 2× (1.25 … 2) | 20 µs, before 16 µs; 8,000 a second, before 10,000 |',
    ].join('\n'),
  );
});

test('parts are measured in the order of the table; there are no others', () => {
  expect(partsOf('join,servers')).toEqual(['servers', 'join']);
  expect(partsOf(PART_NAMES.join())).toEqual(PART_NAMES);
  expect(() => partsOf('servers,disks')).toThrow('no part disks');
});

describe('the steady load', () => {
  /** Runs a load against a store whose reads return what `get` finds. */
  async function load(
    get: (values: Map<string, Buffer>, key: string) => Buffer | undefined,
  ): Promise<SteadyLoad> {
    const values = new Map<string, Buffer>();
    const client = {
      set: (key: string, value: string) => Promise.resolve(values.set(key, Buffer.from(value))),
      get: (key: string) => Promise.resolve({ value: get(values, key) ?? Buffer.from('0') }),
    };
    const steady = new SteadyLoad(client as unknown as KvsClient, 10, 1000);
    await steady.fill();
    steady.start();
    await new Promise((resolve) => setTimeout(resolve, 200));
    await steady.stop();
    expect(steady.samples.length).toBeGreaterThan(50);
    expect(steady.failures).toEqual([]);
    return steady;
  }

  test('accepts the latest values', async () => {
    const steady = await load((values, key) => values.get(key));
    expect(steady.stale).toEqual([]);
  });

  test('finds reads that are stale', async () => {
    const steady = await load(() => Buffer.from('1/'));
    expect(steady.stale.length).toBeGreaterThan(0);
  });
});
