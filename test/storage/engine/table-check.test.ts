import { randomBytes } from 'node:crypto';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { Pace } from '../../../src/storage/engine/pace.js';
import { TableCheck } from '../../../src/storage/engine/table-check.js';
import { blocksIn, tablesIn } from '../../../src/storage/engine/table-format.js';
import { ClassicLevel } from '../../../src/storage/leveldb.js';
import { temporaryDirectory } from '../support.js';

/** Writes a table in each round. Long keys make the manifest span pages, and indexes compress. */
async function written(rounds: number, keyBytes: number, rows: number) {
  const path = await temporaryDirectory();
  // A manifest is replaced when its edits exceed 1/32 of `maxFileSize`.
  const options = { valueEncoding: 'buffer', maxFileSize: 2 ** 26 };
  const database = new ClassicLevel<string, Buffer>(path, options);
  for (let round = 0; round < rounds; round += 1) {
    for (let row = 0; row < rows; row += 1) {
      await database.put(`${round % 5}/${row}`.padStart(keyBytes, 'key'), randomBytes(300));
    }
    await database.compactRange(round % 3 === 0 ? '' : '~', '~');
  }
  await database.close();
  const files = (part: string): string[] =>
    readdirSync(path)
      .filter((name) => name.includes(part))
      .toSorted();
  return { path, tables: files('.ldb'), manifest: join(path, files('MANIFEST')[0]!) };
}

test('the live tables are those that LevelDB keeps, and their blocks cover them', async () => {
  const { path, tables, manifest } = await written(15, 3000, 100);
  expect(statSync(manifest).size).toBeGreaterThan(64 * 1024);
  const sizes = tables.map((name) => [parseInt(name), statSync(join(path, name)).size] as const);
  expect(tablesIn(readFileSync(manifest))).toEqual(new Map(sizes));
  for (const name of tables) {
    const table = readFileSync(join(path, name));
    const covered = Array.from(blocksIn(table)).reduce((sum, block) => sum + block!.length + 5, 0);
    expect(covered).toBe(table.length - 48);
  }
  // A crash during a compaction leaves such a file.
  writeFileSync(join(path, '999999.ldb'), 'unfinished');
  expect(await new TableCheck(path).all()).toBeNull();
});

test('a flipped bit in any block is corrected, and two are found', async () => {
  const { path, tables } = await written(1, 20, 30);
  const file = join(path, tables[0]!);
  const table = readFileSync(file);
  const check = new TableCheck(path);
  for (const block of blocksIn(table)) {
    const { offset, length } = block!;
    for (const at of [0, length >> 1, length, length + 1, length + 4].map((one) => offset + one)) {
      writeFileSync(file, Buffer.from(table).fill(table[at]! ^ (1 << (at % 8)), at, at + 1));
      expect(await check.all()).toBeNull();
      expect(readFileSync(file).equals(table)).toBe(true);
    }
    writeFileSync(file, Buffer.from(table).fill(table[offset]! ^ 3, offset, offset + 1));
    expect(await check.all()).toBe(tables[0]);
  }
});

test('the checks of a running server reach every table, again and again', async () => {
  const { path, tables } = await written(3, 20, 30);
  expect(tables.length).toBeGreaterThan(1);
  for (const name of tables) writeFileSync(join(path, name), '');
  const check = new TableCheck(path);
  const live = tables.map((name) => [parseInt(name), 100] as const);
  const next = () => check.next(() => [...live], 1, new Pace(() => 0));
  for (const name of tables) {
    expect(await next()).toBe(name);
    // New tables do not keep the round from ending.
    live.push([1000 + live.length, 100]);
  }
  expect(await next()).toBe(tables[0]);
});
