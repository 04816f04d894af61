// Records of some buckets as they were at one moment, which backups are read from.
import { describe, expect, test } from '@jest/globals';

import type { StoredRecord } from '../../../src/core/common/operation.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../src/storage/engine/engine.js';
import { keptAfter, bytes, noFatal, temporaryDirectory } from '../support.js';

const KEYS = Array.from({ length: 600 }, (_, index) => `key ${String(index).padStart(3, '0')}`);

async function filled(): Promise<Engine> {
  const directory = await temporaryDirectory();
  const engine = await Engine.open(directory, DEFAULT_ENGINE_SETTINGS, { onFatal: noFatal });
  for (const [index, key] of KEYS.entries()) {
    engine.put(1, { key, value: bytes('old'), version: 1 });
    // The first half is in the engine, the second one in memory.
    if (index === KEYS.length / 2) await engine.settled();
  }
  return engine;
}

async function valuesIn(engine: Engine, snapshot: number): Promise<string[] | null> {
  const all: StoredRecord[] = [];
  for (let after = ''; ; after = all.at(-1)?.key ?? '') {
    const page = await engine.scanKept(keptAfter(`${snapshot}`, 1, after, 100));
    if (page === null) return null;
    all.push(...page.records);
    if (!page.more) return all.map(({ value }) => Buffer.from(value).toString());
  }
}

describe('a snapshot', () => {
  test('stays as it was, whatever happens to the bucket', async () => {
    const engine = await filled();
    engine.keep('7', [1]);
    for (const key of KEYS.slice(0, 500)) engine.put(1, { key, value: bytes('new'), version: 2 });
    engine.remove(1, KEYS[599]!);
    await engine.settled();
    engine.clear(1);
    await engine.settled();
    expect(await valuesIn(engine, 7)).toEqual(KEYS.map(() => 'old'));
    // A late copy of the request changes nothing.
    engine.keep('7', [1]);
    expect(await valuesIn(engine, 7)).toHaveLength(KEYS.length);
    await engine.close();
  });

  test('that is given up while it is read is read to the end of the page', async () => {
    const engine = await filled();
    engine.keep('1', [1]);
    const page = engine.scanKept(keptAfter('1', 1, '', 1000));
    for (let number = 2; number < 10; number += 1) engine.keep(`${number}`, [1]);
    expect((await page)?.records).toHaveLength(KEYS.length);
    expect(await valuesIn(engine, 1)).toBeNull();
    expect(await valuesIn(engine, 9)).toHaveLength(KEYS.length);
    await engine.close();
  });

  test('has only the buckets that it was made of', async () => {
    const engine = await filled();
    engine.keep('1', [2]);
    expect(await engine.scanKept(keptAfter('1', 2, '', 10))).toEqual({ records: [], more: false });
    expect(await valuesIn(engine, 1)).toBeNull();
    await engine.close();
  });

  test('has any number of parts, which are released together', async () => {
    const engine = await filled();
    for (let bucket = 1; bucket < 10; bucket += 1) engine.keep('1', [bucket]);
    expect(await valuesIn(engine, 1)).toHaveLength(KEYS.length);
    engine.release('1');
    expect(await engine.scanKept(keptAfter('1', 9, '', 10))).toBeNull();
    expect(engine.keepsGarbage).toBe(false);
    await engine.close();
  });

  test('has the writes of unresolved transactions, in ranges and for single keys', async () => {
    const engine = await filled();
    const keys = [KEYS[599]!, KEYS[598]!, KEYS[597]!, 'a', KEYS[2]!, KEYS[1]!, KEYS[0]!];
    const deleted = [KEYS[598]!, KEYS[1]!].map((key) => ({ key, bucket: 1, record: null }));
    const written = [KEYS[599]!, KEYS[0]!, 'a'].map((key) => {
      return { key, bucket: 1, record: { key, value: bytes('new'), version: 2 } };
    });
    engine.keep('1', [1], [...deleted, ...written]);
    for (const key of keys) engine.put(1, { key, value: bytes('later'), version: 3 });
    await engine.settled();
    const old = KEYS.slice(4).map(() => 'old');
    expect(await valuesIn(engine, 1)).toEqual(['new', 'new', ...old, 'new']);
    const request = { ...keptAfter('1', 1, '', 10), keys };
    const { records } = (await engine.scanKept(request))!;
    expect(records.map(({ version }) => version)).toEqual([2, 1, 2, 1, 2]);
    expect(await engine.scanKept({ ...request, bytes: 1 })).toMatchObject({
      records: [{}],
      more: true,
    });
    await engine.close();
  });
});
