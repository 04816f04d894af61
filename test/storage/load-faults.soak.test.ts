// A loaded table and its counts are stored together or not at all (D7). Needs strace and prlimit.
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { BatchMark } from '../../src/storage/engine/batch-mark.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../src/storage/engine/engine.js';
import { noFatal, temporaryDirectory, WHOLE } from './support.js';

jest.setTimeout(600_000);

const [LOADS, ROWS] = [12, 40];
/** Prints a line whenever a load is durable. Each also has a live write, which stays in the log. */
const SCRIPT = `
  import { randomBytes } from 'node:crypto';
  import { writeSync } from 'node:fs';
  import { copiedRecord } from './dist/core/protocol/outbox.js';
  import { BatchMark } from './dist/storage/engine/batch-mark.js';
  import { DEFAULT_ENGINE_SETTINGS, Engine } from './dist/storage/engine/engine.js';
  const [path, growth] = process.argv.slice(1);
  const ports = { mark: await BatchMark.open(path), onFatal() {} };
  const engine = await Engine.open(path, DEFAULT_ENGINE_SETTINGS, ports);
  engine.beginCopy([0, 1, 2]);
  writeSync(1, 'durable\\n');
  try {
    for (let load = 1; load <= ${LOADS}; load += 1) {
      const records = Array.from({ length: ${ROWS} }, (_, at) => copiedRecord(at % 2, {
        key: String(10000 + 100 * load + at), version: load, value: randomBytes(20 + growth * load),
      }));
      for (const bucket of [0, 1]) engine.load(bucket, records.filter((one) => one.bucket === bucket));
      engine.put(2, { key: 'live', value: randomBytes(8), version: load });
      await engine.settled();
      writeSync(1, 'durable\\n');
    }
  } finally {
    await engine['database'].compactRange(Buffer.from('z'), Buffer.from('z'));
  }`;

function command(path: string, growth: number): string[] {
  return [process.execPath, '--input-type=module', '-e', SCRIPT, path, String(growth)];
}

/** Opens the engine, compares its rows with its counts, and returns the number of loads in it. */
async function loadsIn(path: string): Promise<number> {
  const mark = await BatchMark.open(path);
  const engine = await Engine.open(path, DEFAULT_ENGINE_SETTINGS, { mark, onFatal: noFatal });
  const { records } = await engine.scan({ ...WHOLE, buckets: [0, 1] });
  expect((await engine.digest([0, 1, 2], WHOLE)).damage).toEqual([]);
  expect(engine.counts(0).records + engine.counts(1).records).toBe(records.length);
  expect(records.length % ROWS).toBe(0);
  expect(engine.get(2, 'live')?.version ?? 0).toBeLessThanOrEqual(records.length / ROWS);
  await engine.close();
  await mark.close();
  return records.length / ROWS;
}

interface File {
  written: Buffer;
  synced: Buffer;
}

function decoded(text: string): Buffer {
  return Buffer.from(text.replaceAll('\\x', ''), 'hex');
}

/** Replays a trace, and yields what a power loss may leave after each call, and the durable loads. */
function* lossesIn(trace: string, root: string): Iterable<[Map<string, Buffer>, number]> {
  const names = new Map<string, File>();
  let syncedNames = new Map(names);
  let durable = -1;
  for (const line of trace.split('\n')) {
    const call = /^\d+ +(\w+)\(/.exec(line)?.[1] ?? '';
    const texts = Array.from(line.matchAll(/["<]((?:\\x\w\w)+)[">]/g), ([, hex]) => decoded(hex!));
    if (call === 'write' && String(texts[1]) === 'durable\n') durable += 1;
    const paths = texts.map(String).filter((text) => text.startsWith(root));
    const [name, other] = paths.map((path) => path.slice(root.length + 1));
    if (name === undefined || name.includes('LOG')) continue;
    const file = names.get(name)!;
    if (call === 'openat' && line.includes('O_CREAT')) {
      names.set(name, { written: Buffer.alloc(0), synced: Buffer.alloc(0) });
    } else if (call === 'write') file.written = Buffer.concat([file.written, texts[1]!]);
    // The mark is written in place, and synchronously.
    else if (call === 'pwrite64') file.written = file.synced = texts[1]!;
    else if (call === 'fdatasync') file.synced = file.written;
    else if (call === 'fsync') syncedNames = new Map(names);
    else if (call.startsWith('rename')) names.set(other!, file).delete(name);
    else if (call.startsWith('unlink')) names.delete(name);
    else continue;
    for (const listed of durable < 0 ? [] : [names, syncedNames]) {
      for (const share of [0, 0.5, 1]) {
        const left = ({ written, synced }: File) =>
          written.subarray(0, synced.length + share * (written.length - synced.length));
        yield [new Map(listed.entries().map(([path, one]) => [path, left(one)])), durable];
      }
    }
  }
}

test('a power loss after any system call leaves whole loads, and all durable ones', async () => {
  const [root, other] = [await temporaryDirectory(), await temporaryDirectory()];
  const calls = 'trace=/^(openat|write|pwrite64|f(data)?sync|rename.*|unlink.*)$';
  const options = ['-fyz', '-xx', '-s', '1000000', '-e', calls, '-o', join(other, 'trace')];
  const env = { ...process.env, KVS_TEST_SIZES: '1' };
  const { status } = spawnSync('strace', [...options, ...command(join(root, 'engine'), 0)], {
    env,
  });
  expect(status).toBe(0);
  const [seen, found] = [new Map<string, number>(), new Set<number>()];
  for (const [files, durable] of lossesIn(readFileSync(join(other, 'trace'), 'utf8'), root)) {
    const hash = createHash('sha256');
    for (const [name, content] of files) hash.update(name).update(content);
    const image = hash.digest('hex');
    if (!seen.has(image)) {
      rmSync(join(other, 'image'), { recursive: true, force: true });
      for (const [name, content] of files) {
        mkdirSync(dirname(join(other, 'image', name)), { recursive: true });
        writeFileSync(join(other, 'image', name), content);
      }
      seen.set(image, await loadsIn(join(other, 'image/engine')));
    }
    expect([durable, durable + 1]).toContain(seen.get(image));
    found.add(seen.get(image)!);
  }
  expect(found.size).toBe(LOADS + 1);
  expect(seen.size).toBeGreaterThan(20 * LOADS);
});

test('a table that does not fit on the disk leaves no counts', async () => {
  const path = join(await temporaryDirectory(), 'engine');
  const { stdout, stderr } = spawnSync('prlimit', ['--fsize=20000', ...command(path, 150)]);
  expect(String(stderr)).toContain("code: 'FAILED'");
  const durable = String(stdout).split('\n').length - 2;
  expect(durable).toBeGreaterThan(0);
  expect(await loadsIn(path)).toBe(durable);
});
