import { describe, expect, test } from '@jest/globals';

import type { StoredRecord } from '../../../src/core/common/operation.js';
import { NOWHERE } from '../../../src/storage/engine/place-table.js';
import { RowMemory } from '../../../src/storage/engine/row-memory.js';
import { sweep } from '../../support/suite.js';
import * as fc from '../../support/properties.js';

const LIMIT_BYTES = 4000;
const BUCKETS = [0, 1, 65_535];
const KEYS = Array.from({ length: 40 }, (_, index) => 'k'.repeat(index % 7) + index);

const bucket = fc.constantFrom(...BUCKETS);
const key = fc.constantFrom(...KEYS);
const step = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({
      do: fc.constantFrom('write' as const, 'append' as const, 'read' as const),
      bucket,
      key,
      // Null: the key has no record.
      bytes: fc.option(fc.oneof(fc.nat(40), fc.nat(900)), { freq: 5 }),
    }),
  },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('clear' as const), bucket }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('store' as const), bucket }) },
);

function valueOf(bytes: number | null, version: number): Uint8Array | null {
  return bytes === null ? null : new Uint8Array(bytes).fill(version);
}

/** Writes as the engine does. Returns true if the next layer did not have the row yet. */
function write(
  memory: RowMemory,
  id: number,
  name: string,
  value: Uint8Array | null,
  version: number,
): boolean {
  const place = memory.find(id, name);
  const isNew = place === NOWHERE;
  const next = isNew
    ? memory.add(id, name, value, version, null)
    : memory.change(place, name, value, version);
  return memory.list(next);
}

/** Null: the key is known to have no record; undefined: nothing is known. */
function found(memory: RowMemory, id: number, name: string): string | null | undefined {
  const place = memory.find(id, name);
  if (place === NOWHERE) return undefined;
  expect(memory.key(place)).toBe(name);
  return plain(memory.record(place, name));
}

function plain(record: StoredRecord | undefined): string | null {
  if (record === undefined) return null;
  return `${record.version}: ${Buffer.from(record.value).toString('hex')}`;
}

/** Memory of all rows that are found, in bytes. */
function held(memory: RowMemory): number {
  const places = BUCKETS.flatMap((id) => KEYS.map((name) => memory.find(id, name)));
  const bytes = places.filter((place) => place !== NOWHERE).map((place) => memory.memoryOf(place));
  return bytes.reduce((sum, each) => sum + each, 0);
}

describe('rows in memory', () => {
  // With small segments, the second memory reaches its limit after several rounds of the hand.
  test.each([
    [LIMIT_BYTES, undefined],
    [3 * LIMIT_BYTES, 150],
  ])('are as written last, or gone if the engine has them: limit %d', async (limit, cells) => {
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 300, size: 'max' }), (steps) => {
        const memory = new RowMemory(limit, cells);
        const newest = new Map<string, string | null>();
        const unwritten = new Set<string>();
        for (const [version, each] of steps.entries()) {
          const prefix = `${each.bucket} `;
          if (each.do === 'store') {
            memory.beginLayer();
            memory.release();
            unwritten.clear();
          } else if (each.do === 'clear') {
            memory.clear(each.bucket);
            for (const name of KEYS) {
              newest.delete(prefix + name);
              unwritten.delete(prefix + name);
            }
          } else {
            const place = memory.find(each.bucket, each.key);
            const isAppended = each.do === 'append' && place !== NOWHERE;
            const added = valueOf(each.bytes, version) ?? new Uint8Array(0);
            const before = isAppended ? memory.valueBytes(place) : null;
            const value = isAppended
              ? Buffer.concat([before ?? new Uint8Array(0), added])
              : valueOf(each.bytes, version);
            const text = plain(value === null ? undefined : { key: each.key, value, version });
            const known = found(memory, each.bucket, each.key);
            if (isAppended) {
              memory.list(memory.append(place, each.key, added, version));
              unwritten.add(prefix + each.key);
            } else if (each.do === 'write') {
              write(memory, each.bucket, each.key, value, version);
              unwritten.add(prefix + each.key);
            } else if (known !== undefined) continue;
            else {
              if (value !== null) memory.lacks(each.bucket);
              memory.add(each.bucket, each.key, value, version, value?.length ?? null);
            }
            newest.set(prefix + each.key, text);
            expect(found(memory, each.bucket, each.key)).toBe(text);
          }
        }
        for (const id of BUCKETS) {
          for (const name of KEYS) {
            const known = found(memory, id, name);
            if (known !== undefined) expect(known).toBe(newest.get(`${id} ${name}`));
            else {
              expect(unwritten).not.toContain(`${id} ${name}`);
              if (!memory.mayLack(id, name)) expect(newest.get(`${id} ${name}`) ?? null).toBeNull();
            }
          }
        }
      }),
      { numRuns: sweep(100) },
    );
  });

  test('exceed their limit only while the engine lacks them', () => {
    const lacking = new RowMemory(LIMIT_BYTES);
    const known = new RowMemory(LIMIT_BYTES);
    for (let round = 0; round < 5; round += 1) {
      for (const id of BUCKETS) {
        for (const name of KEYS) {
          write(lacking, id, name, valueOf(100, 1), 1);
          if (known.find(id, name) === NOWHERE) known.add(id, name, valueOf(100, 1), 1, 100);
          expect(held(known)).toBeLessThanOrEqual(LIMIT_BYTES);
        }
      }
    }
    expect(held(lacking)).toBeGreaterThan(3 * LIMIT_BYTES);
  });

  test('that are used stay, others go', () => {
    const memory = new RowMemory(LIMIT_BYTES);
    memory.add(1, 'used', valueOf(10, 7), 7, 10);
    for (let index = 0; index < 1000; index += 1) {
      memory.add(1, `other${index}`, null, 0, null);
      expect(found(memory, 1, 'used')).toMatch(/^7: /);
    }
    expect(memory.find(1, 'other0')).toBe(NOWHERE);
  });

  test('are listed once for each layer, and found from there when they moved', () => {
    const memory = new RowMemory(LIMIT_BYTES);
    expect(write(memory, 1, 'key', valueOf(1, 1), 1)).toBe(true);
    const listed = memory.find(1, 'key');
    expect(write(memory, 1, 'key', valueOf(200, 2), 2)).toBe(false);
    expect(memory.placeNow(listed)).toBe(memory.find(1, 'key'));
    memory.beginLayer();
    expect(write(memory, 1, 'key', valueOf(400, 3), 3)).toBe(true);
    expect(memory.version(memory.placeNow(listed))).toBe(3);
    expect(write(memory, 1, 'key', valueOf(1, 4), 4)).toBe(false);
    memory.clear(1);
    expect(memory.placeNow(listed)).toBe(NOWHERE);
    expect(write(memory, 1, 'key', valueOf(1, 5), 5)).toBe(true);
  });

  test('a hint reads what is there, of more keys than it takes, and changes nothing', () => {
    const memory = new RowMemory(1024 * 1024);
    const names = Array.from({ length: 300 }, (_, index) => `key ${index}`);
    for (const [version, name] of names.entries()) memory.add(1, name, null, version, null);
    memory.prefetch([]);
    memory.prefetch([{ key: 'unknown' }, ...names.map((name) => ({ key: name }))]);
    expect(memory.touched).not.toBe(0);
    expect(names.map((name) => memory.version(memory.find(1, name)))).toEqual([...names.keys()]);
  });

  test('of many keys are all found', () => {
    const memory = new RowMemory(16 * 1024 * 1024);
    const names = Array.from({ length: 50_000 }, (_, index) => `key ${index}`);
    for (const [version, name] of names.entries()) memory.add(1, name, null, version, null);
    expect(names.map((name) => memory.version(memory.find(1, name)))).toEqual([...names.keys()]);
  });
});

describe('rows far below the limit', () => {
  const MiB = 2 ** 20;
  const value = new Uint8Array(100_000);
  const ENDS: Record<string, (memory: RowMemory, name: string) => unknown> = {
    'deleted keys': (memory, name) => write(memory, 1, name, null, 2),
    'cleared buckets': (memory) => memory.clear(1),
  };

  test.each(Object.keys(ENDS))('reuse the memory of %s, and keep all records', (kind) => {
    const memory = new RowMemory(1024 * MiB);
    const names = Array.from({ length: 4000 }, (_, at) => `key${at}`);
    const segments = new Set<ArrayBufferLike>();
    // A search must pass these rows to reach the free space.
    for (let at = 0; at < 50_000; at += 1) write(memory, 2, `first${at}`, valueOf(8, 1), 1);
    for (const [at, name] of names.entries()) {
      write(memory, 1, name, value, 1);
      segments.add(memory.keyBytes(memory.find(1, name)).buffer);
      if (at % 10 === 0) write(memory, 0, name, valueOf(1, 7), at);
      ENDS[kind]!(memory, name);
      memory.beginLayer();
      memory.release();
    }
    // Without reuse, the 400 MB would take six segments of 64 MiB.
    expect(segments.size).toBe(1);
    for (const [at, name] of names.entries()) {
      expect(found(memory, 0, name)).toBe(at % 10 === 0 ? `${at}: 07` : undefined);
      expect(found(memory, 1, name) ?? null).toBeNull();
    }
    expect(names.filter((name) => [0, 1, 2].some((id) => memory.mayLack(id, name)))).toEqual([]);
  });

  const RECORDS = 5000;
  /** Each replaces all records by as many others, and calls `store` as often as layers end. */
  const TURNS: Record<string, (memory: RowMemory, turn: number, store: () => void) => void> = {
    'keys that come and go': (memory, turn, store) => {
      for (let at = 0; at < RECORDS; at += 1) {
        write(memory, 1, `${turn}/${at}`, value.subarray(0, 1000 + ((at * 37) % 6000)), 1);
        write(memory, 1, `${turn - 1}/${at}`, null, 2);
        if (at % 200 === 0) store();
      }
    },
    'buckets that leave and return': (memory, turn, store) => {
      for (let id = 0; id < 4; id += 1) {
        memory.clear(id);
        store();
        for (let at = id; at < RECORDS; at += 4) {
          write(memory, id, `${turn}/${at}`, value.subarray(0, 1000 + ((at * 37) % 6000)), 1);
        }
      }
    },
    'values that outgrow their rows': (memory, turn, store) => {
      for (let at = 0; at < RECORDS; at += 1) {
        for (const bytes of [10, 1000 + ((at * 37) % 6000)]) {
          write(memory, 1, `${turn}/${at}`, value.subarray(0, bytes), 1);
        }
        write(memory, 1, `${turn - 1}/${at}`, null, 2);
        if (at % 200 === 0) store();
      }
    },
  };

  test.each(Object.keys(TURNS))('take less than twice their size, with %s', (kind) => {
    const memory = new RowMemory(1024 * MiB);
    const store = (): void => {
      memory.beginLayer();
      memory.release();
    };
    for (let turn = 0; turn < 12; turn += 1) TURNS[kind]!(memory, turn, store);
    // A row has 4 kB on average.
    expect(memory.bytes).toBeLessThan(2 * RECORDS * 4000);
  });

  test('grow up to their limit, and no further', () => {
    const memory = new RowMemory(100 * MiB);
    for (let at = 0; at < 2000; at += 1) memory.add(0, `key${at}`, value, 1, value.length);
    expect(Math.round(memory.bytes / MiB)).toBe(100);
  });

  test('may lack each evicted record, but few keys that were never written', () => {
    const memory = new RowMemory(MiB);
    const names = Array.from({ length: 5000 }, (_, at) => `key${at}`);
    for (const name of names) {
      write(memory, 0, name, new Uint8Array(1000), 1);
      memory.beginLayer();
      memory.release();
    }
    const gone = names.filter((name) => memory.find(0, name) === NOWHERE);
    expect(gone.length).toBeGreaterThan(3000);
    expect(gone.every((name) => memory.mayLack(0, name))).toBe(true);
    expect(names.filter((name) => memory.mayLack(0, `new ${name}`)).length).toBeLessThan(500);
    memory.clear(0);
    expect(names.some((name) => memory.mayLack(0, name))).toBe(false);
  });

  test('keep a delete that the engine lacks', () => {
    const memory = new RowMemory(1024 * MiB);
    write(memory, 0, 'deleted', null, 1);
    for (let at = 0; at < 1500; at += 1) write(memory, 0, `key${at}`, value, 1);
    expect(found(memory, 0, 'deleted')).toBeNull();
  });
});
