// Each kind of stored data has one format. Any other is refused in the same way, and is kept.
import { Buffer } from 'node:buffer';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';

import { describe, expect, test } from '@jest/globals';

import { failureLine, failureOf } from '../src/cli/exit-code.js';
import { verify } from '../src/cli/backup/contents.js';
import { localSink, localSource } from '../src/cli/backup/storage.js';
import { NO_VIEW } from '../src/core/view/view.js';
import { BlockWriter } from '../src/wire/backup-blocks.js';
import { viewToWire } from '../src/wire/convert-view.js';
import { FORMATS, FORMER_DIRECTORY_FORMAT, type StoredKind } from '../src/core/common/formats.js';
import { NO_RECORD } from '../src/core/election/record.js';
import { ClassicLevel } from '../src/storage/leveldb.js';
import { DEFAULT_STORAGE_SETTINGS, openStorage } from '../src/storage/storage.js';
import { LocalViewStore } from '../src/viewstore/local.js';
import { decodeRecord } from '../src/viewstore/record-codec.js';
import { logged, noFatal, temporaryDirectory } from './storage/support.js';

interface Stored {
  /** Reads the data as the programs do. */
  read(): Promise<unknown>;
  /** Returns the bytes that have the format number. */
  bytes(): Promise<Uint8Array | undefined>;
}

/** Starts a server's storage, logs one entry and stops. */
async function runServer(path: string): Promise<void> {
  const settings = { ...DEFAULT_STORAGE_SETTINGS, log: { segmentBytes: 4096, retainBytes: 0 } };
  const storage = await openStorage(path, settings, { onFatal: noFatal });
  storage.append(logged(1, 1));
  await storage.close();
}

async function readViewStore(path: string) {
  const store = await LocalViewStore.open(path);
  return store.read().finally(() => store.close());
}

/** Stores data of each kind with a given format number. A missing kind is a type error. */
const KINDS: Record<StoredKind, (path: string, format: number) => Promise<Stored>> = {
  'data directory': async (path, format) => {
    await runServer(path);
    const file = join(path, 'identity');
    const identity = JSON.parse(await readFile(file, 'utf8')) as object;
    await writeFile(file, JSON.stringify({ ...identity, format, checksum: undefined }));
    return { read: () => runServer(path), bytes: () => readFile(file) };
  },
  log: async (path, format) => {
    await runServer(path);
    const [first] = (await readdir(join(path, 'log'))).toSorted();
    const file = join(path, 'log', first!);
    const segment = await readFile(file);
    segment.writeUInt16BE(format, 6);
    segment.writeUInt32BE(crc32(segment.subarray(0, 28)), 28);
    await writeFile(file, segment);
    return { read: () => runServer(path), bytes: () => readFile(file) };
  },
  'view store': async (path, format) => {
    const store = await LocalViewStore.open(path);
    await store.write(null, Buffer.from(`${JSON.stringify({ ...NO_RECORD, format })}\n`));
    await store.close();
    return {
      read: async () => decodeRecord(await readViewStore(path), path),
      bytes: async () => (await readViewStore(path))?.bytes,
    };
  },
  backup: async (path, format) => {
    const name = join(path, 'backup');
    const sink = await localSink(name);
    const writer = new BlockWriter(sink);
    await writer.write({
      header: { format, build: '', createdMs: 1, view: viewToWire(NO_VIEW), version: 0 },
    });
    await writer.write({ end: { records: 0, damaged: 0, omitted: [] } });
    await sink.commit();
    return { read: () => verify(localSource(name)), bytes: () => readFile(name) };
  },
};

/** Returns the line that a program prints if it fails; '' if it does not. */
function lineOf(reading: Promise<unknown>): Promise<string> {
  return reading.then(
    () => '',
    (error: unknown) => failureLine('kvs', failureOf(error)),
  );
}

describe.each(Object.keys(KINDS) as StoredKind[])('a %s', (kind) => {
  const own = FORMATS[kind];
  const known = kind === 'data directory' ? [FORMER_DIRECTORY_FORMAT, own] : [own];

  test.each(known)('in format %d is read', async (format) => {
    const stored = await KINDS[kind](await temporaryDirectory(), format);
    expect(await lineOf(stored.read())).toBe('');
  });

  test.each([known[0]! - 1, own + 1])('in format %d is refused and not changed', async (format) => {
    const stored = await KINDS[kind](await temporaryDirectory(), format);
    const before = await stored.bytes();
    const found = `has ${kind} format ${format}, and this kvs reads only ${known.join(' and ')}`;
    expect(await lineOf(stored.read())).toMatch(
      new RegExp(`^kvs: UNKNOWN_FORMAT: .+ ${found}; nothing was changed; .+ kvs that wrote it`),
    );
    expect(Buffer.compare((await stored.bytes())!, before!)).toBe(0);
  });
});

test('a local view store with unknown rows is refused, not taken for an empty one', async () => {
  const path = await temporaryDirectory();
  const database = new ClassicLevel(path);
  await database.put('view', 'of another version');
  await database.close();
  expect(await lineOf(readViewStore(path))).toMatch(/UNKNOWN_FORMAT: .+ unknown view store format/);
});
