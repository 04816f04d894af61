// Reads of the engine against a model while what was written is on its way into it.
import { describe, expect, jest, test } from '@jest/globals';

import type { StoredRecord } from '../../../src/core/common/operation.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../src/storage/engine/engine.js';
import { Layer } from '../../../src/storage/engine/layer.js';
import type { ValueFiles } from '../../../src/storage/engine/value-files.js';
import type { Database } from '../../../src/storage/engine/open.js';
import { RowMemory } from '../../../src/storage/engine/row-memory.js';
import { keyOf } from '../../../src/storage/engine/rows.js';
import { StoredRows } from '../../../src/storage/engine/stored-rows.js';
import { bytes, noFatal, temporaryDirectory } from '../support.js';
import { sweep } from '../../support/suite.js';
import * as fc from '../../support/properties.js';

const BUCKETS = [0, 1, 65_535];
const KEYS = ['a', 'ab', 'b', 'c', '\xff', 'z'];

const bucket = fc.constantFrom(...BUCKETS);
const key = fc.constantFrom(...KEYS);
const step = fc.oneof(
  { weight: 6, arbitrary: fc.record({ do: fc.constant('put' as const), bucket, key }) },
  { weight: 3, arbitrary: fc.record({ do: fc.constant('remove' as const), bucket, key }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('clear' as const), bucket }) },
  // Not waited for, so the next step finds it under way.
  { weight: 3, arbitrary: fc.record({ do: fc.constant('drain' as const), bucket }) },
  {
    weight: 6,
    arbitrary: fc.record({ do: fc.constant('turns' as const), bucket, turns: fc.nat(12) }),
  },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('settle' as const), bucket }) },
);

function plain(record: StoredRecord | undefined): string | undefined {
  if (record === undefined) return undefined;
  const { value, version } = record;
  return JSON.stringify([record.key, Buffer.from(value).toString('latin1'), version]);
}

describe('the engine, while drains run', () => {
  // Without room for rows each read goes to what is under way, or to the database.
  for (const memoryBytes of [0, 2000, 1024 * 1024]) {
    test(`returns what was written last, with ${memoryBytes} bytes for rows`, async () => {
      let underWay = 0;
      await fc.assert(
        fc.property(fc.array(step, { maxLength: 80, size: 'max' }), async (steps) => {
          const directory = await temporaryDirectory();
          const settings = { ...DEFAULT_ENGINE_SETTINGS, memoryBytes };
          const engine = await Engine.open(directory, settings, { onFatal: noFatal });
          const model = new Map(BUCKETS.map((id) => [id, new Map<string, StoredRecord>()]));
          const pending: Promise<void>[] = [];
          let draining = 0;
          const begin = (drain: Promise<void>): void => {
            draining += 1;
            pending.push(drain.finally(() => (draining -= 1)));
          };
          const check = (id: number): void => {
            if (draining > 0) underWay += 1;
            for (const name of KEYS) {
              expect(plain(engine.get(id, name))).toBe(plain(model.get(id)?.get(name)));
            }
            expect(engine.counts(id).records).toBe(model.get(id)?.size);
          };
          for (const [version, each] of steps.entries()) {
            const held = model.get(each.bucket)!;
            const made = (name: string): StoredRecord => {
              return { key: name, value: bytes(`value ${version}`), version };
            };
            if (each.do === 'put') {
              engine.put(each.bucket, made(each.key));
              held.set(each.key, made(each.key));
            } else if (each.do === 'remove') {
              engine.remove(each.bucket, each.key);
              held.delete(each.key);
            } else if (each.do === 'clear') {
              // As a server gives up a copy: it looks if there is anything to remove.
              if (engine.counts(each.bucket).records > 0) engine.clear(each.bucket);
              held.clear();
            } else if (each.do === 'drain') begin(engine.settled());
            else if (each.do === 'settle') await engine.settled();
            else {
              for (let turn = 0; turn < each.turns; turn += 1) {
                await new Promise(setImmediate);
                check(each.bucket);
              }
            }
            check(each.bucket);
          }
          await Promise.all(pending);
          for (const id of BUCKETS) check(id);
          await engine.close();
          const again = await Engine.open(directory, settings, { onFatal: noFatal });
          for (const id of BUCKETS) {
            const found = KEYS.map((name) => plain(again.get(id, name)));
            expect(found).toEqual(KEYS.map((name) => plain(model.get(id)?.get(name))));
            expect(again.counts(id).records).toBe(model.get(id)?.size);
          }
          await again.close();
        }),
        { numRuns: sweep(25) },
      );
      expect(underWay).toBeGreaterThan(0);
    });
  }
});

test('the rows of one bucket are encoded in several turns of the event loop', async () => {
  const memory = new RowMemory(1024 * 1024);
  const layer = new Layer();
  const keys = Array.from({ length: 4000 }, (_, index) => `key ${index}`);
  for (const name of keys) {
    const place = memory.add(7, name, bytes('value'), 1, null);
    memory.list(place);
    layer.add(7, place, memory.memoryOf(place));
  }
  const written: string[] = [];
  const inTurn = [0];
  // By this clock a row takes 10 µs.
  let nowMs = 0;
  const clock = jest.spyOn(performance, 'now').mockImplementation(() => nowMs);
  const note = (rowKey: Buffer): void => {
    nowMs += 0.01;
    written.push(keyOf(rowKey));
    inTurn[inTurn.length - 1]! += 1;
  };
  let done = false;
  const nextTurn = (): void => {
    inTurn.push(0);
    if (!done) setImmediate(nextTurn);
  };
  setImmediate(nextTurn);
  const batch = { put: note, del: note, write: () => Promise.resolve() };
  const database = { batch: () => batch, keys: () => ({ all: () => [] }) } as unknown as Database;
  const values = { write: () => Promise.resolve() } as unknown as ValueFiles;
  const stored = new StoredRows(database, values, memory, new Map(), {
    onFailure: noFatal as () => void,
    pauseAfter: () => 100,
  });
  await stored.drain(layer, () => true);
  await stored.stop();
  done = true;
  clock.mockRestore();
  // At the end the counts of the bucket and of its namespace, and their witness.
  expect(written).toEqual([...keys, '', '', '']);
  expect(Math.max(...inTurn)).toBeLessThan(300);
});
