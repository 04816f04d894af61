// Only the owner of the key can read a backup, or write one that is accepted (S3).
import { randomBytes } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';

import { afterAll, expect, test } from '@jest/globals';
import { Encrypter } from 'age-encryption';

import { BackupKey } from '../../src/cli/backup/encryption.js';
import { type BackupSink, streamSource } from '../../src/cli/backup/storage.js';
import { kvsClient } from './support.js';

const directory = mkdtempSync(join(tmpdir(), 'kvs-keys-'));
afterAll(() => rmSync(directory, { recursive: true }));

const PLAIN = randomBytes(140_000);
/** Where the chunks of age begin. */
const STARTS = [0, 1, 2].map((at) => 166 + at * 65_552);
const key = await newKey('own');

async function newKey(name: string): Promise<BackupKey> {
  await kvsClient(['backup', 'keygen', join(directory, name)]);
  return BackupKey.read(join(directory, name));
}

function sinkInto(chunks: Uint8Array[]): BackupSink {
  return {
    name: 'memory',
    write: async (bytes) => void chunks.push(bytes),
    rewind: async () => void chunks.splice(0),
    commit: async () => undefined,
    abort: async () => undefined,
  };
}

async function encrypted(by: BackupKey): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  const sink = by.encrypting(sinkInto(chunks));
  await sink.write(randomBytes(70_000));
  await sink.rewind!();
  await sink.write(PLAIN);
  await sink.commit();
  return Buffer.concat(chunks);
}

function decrypted(chunks: Iterable<Uint8Array>): Promise<Buffer> {
  return buffer(key.decrypting(streamSource('file', Readable.from(chunks))).read());
}

test('a key is private, is never replaced, and is no password', async () => {
  const file = join(directory, 'own');
  expect(statSync(file).mode & 0o777).toBe(0o600);
  expect((await kvsClient(['backup', 'keygen', file])).stderr).toContain('FILE_EXISTS');
  writeFileSync(`${file}.weak`, 'hunter2');
  const told = await kvsClient(['backup', directory, '--backup-key-file', `${file}.weak`]);
  expect(told).toMatchObject({ code: 2, stderr: expect.not.stringContaining('hunter2') });
});

test('the last attempt comes back, and is not stored as it is', async () => {
  const bytes = await encrypted(key);
  expect(bytes.includes(PLAIN.subarray(0, 16))).toBe(false);
  expect((await decrypted([bytes.subarray(0, 9), bytes.subarray(9)])).equals(PLAIN)).toBe(true);
});

test('a file that is plain, short, longer, changed or of another key is refused', async () => {
  const bytes = await encrypted(key);
  const costly = new Encrypter();
  costly.setPassphrase(readFileSync(join(directory, 'own'), 'utf8').trim());
  costly.setScryptWorkFactor(11);
  const places = [0, 40, 70, 120, 150, ...STARTS, bytes.length - 1];
  for (const chunks of [
    [PLAIN],
    [await encrypted(await newKey('other'))],
    [await costly.encrypt(PLAIN)],
    [bytes, Buffer.alloc(1)],
    [bytes.subarray(0, STARTS[1]), bytes.subarray(STARTS[2])],
    ...places.map((at) => [bytes.subarray(0, at)]),
    ...places.map((at) => [bytes.with(at, bytes[at]! ^ 1)]),
  ]) {
    await expect(decrypted(chunks)).rejects.toMatchObject({ code: 'BAD_BACKUP' });
  }
});

test.each([0, 2, 4, 7, 8])('a failure of the storage at write %i is reported', async (at) => {
  const failure = new Error('full');
  let left = at;
  const write = (): Promise<void> => (left-- > 0 ? Promise.resolve() : Promise.reject(failure));
  const sink = key.encrypting({ ...sinkInto([]), write });
  const save = async (): Promise<void> => {
    for (let turn = 0; turn < 3; turn += 1) await sink.write(PLAIN);
    await sink.commit();
  };
  await expect(save()).rejects.toBe(failure);
});

test('a failure to read does not count as a bad backup', async () => {
  const [bytes, failure] = [await encrypted(key), new Error('cut')];
  function* cut(): Generator<Uint8Array> {
    yield bytes.subarray(0, 100_000);
    throw failure;
  }
  await expect(decrypted(cut())).rejects.toBe(failure);
});
