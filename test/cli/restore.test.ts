// Backups of ordered namespaces, from the rows of one cluster through a file into another one.
import { type FileHandle, mkdtemp, open, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterEach, beforeEach, expect, test } from '@jest/globals';

import { BackupWriter } from '../../src/cli/files/backup-file.js';
import { partsOf } from '../../src/cli/files/restore-parts.js';
import { type Contents, verify } from '../../src/cli/files/restore.js';
import { Code } from '../../src/core/common/codes.js';
import { FORMATS } from '../../src/core/common/formats.js';
import { only, type OrderedRequest } from '../../src/core/common/ordered.js';
import { blockRow, Row, valueRow } from '../../src/core/ordered/rows.js';
import { packed } from '../../src/core/records/packing.js';
import { STAMP_BYTES } from '../../src/core/records/stored-value.js';
import { FIRST_ORDERED, plainKey } from '../../src/core/view/namespace.js';
import { textOf } from '../../src/tools/checkers/ordered-model.js';
import type { BackupRecord } from '../../src/wire/gen/kvs/v1/backup.js';
import type { Cluster } from '../core/cluster.js';
import {
  ALL,
  asked,
  keysOf,
  ordered,
  PREFIX,
  put,
  read,
  transaction,
} from '../core/ordered/namespace.js';
import { kvsClient } from './support.js';

const NEWEST = 45;
let directory: string;
let file: FileHandle;

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'kvs-restore-'));
  file = await open(join(directory, 'backup'), 'w+');
});

afterEach(async () => {
  await file.close();
  await rm(directory, { recursive: true });
});

/** Has large values, deleted keys, a lease that has ended (8) and one that has not (7). */
function source(oldest = 0): Cluster {
  const cluster = ordered();
  const ask = (request: OrderedRequest): unknown => cluster.run(1, asked(request));
  for (const lease of [7, 8]) ask({ type: 'grant', lease, ttlMs: 1000 });
  ask(transaction([put('\0', 'z'.repeat(2000)), put('held', '', 7), put('gone', '', 8)]));
  for (let at = 3; at < NEWEST; at += 1) {
    const value = String(at).repeat(at % 7 === 0 ? 1500 : 1);
    const deleted = { type: 'delete', range: only(`k${at % 5}`) } as const;
    ask(transaction([deleted, put(`k${at % 3}`, value), put('often', value)]));
  }
  ask({ type: 'revoke', lease: 8 });
  ask({ type: 'compact', revision: oldest });
  cluster.pass(100);
  return cluster;
}

function recordOf(name: string, stored: Uint8Array): BackupRecord {
  const value = Buffer.from(stored.subarray(STAMP_BYTES));
  return { namespace: FIRST_ORDERED, key: Buffer.from(name, 'latin1'), value, ttlMs: 0 };
}

function rowsOf(cluster: Cluster, without = ''): BackupRecord[] {
  const { records } = cluster.node(1).store.page(0, PREFIX, Infinity);
  const kept = records.filter(({ key }) => key !== PREFIX + without);
  return kept.map(({ key, value }) => recordOf(plainKey(key), value));
}

async function save(rows: readonly BackupRecord[]): Promise<Contents> {
  const writer = new BackupWriter(file, 0);
  await writer.write({ header: { format: FORMATS.backup, clusterId: 'test', createdMs: 1 } });
  const page = { more: true, bucket: 0, after: Buffer.alloc(0), readMs: 1 };
  for (let at = 0; at < rows.length; at += 4) {
    await writer.write({ page: { ...page, records: rows.slice(at, at + 4) } });
  }
  const settings = { causal: false, ttlMs: 0, replicas: 0, history: { ms: 1, bytes: 1 } };
  const namespaces = [{ number: FIRST_ORDERED, name: 'config', ...settings }];
  await writer.write({ end: { records: rows.length, namespaces } });
  return verify(file);
}

/** Returns what reads at each revision and watches from there are answered. */
function answersOf(cluster: Cluster): unknown[] {
  const requests = Array.from({ length: NEWEST + 2 }, (_, after): OrderedRequest[] => [
    read(ALL, after),
    { type: 'changes', range: ALL, after, waitMs: 10, previous: true },
  ]);
  return requests.flat().map((request) => {
    const { code, detail, ordered: answer } = cluster.run(1, asked(request)) ?? {};
    const { versions = [], previous = [] } = answer?.changes[0] ?? {};
    return [code, detail, [answer?.results[0]?.versions ?? [], versions, previous].map(textOf)];
  });
}

test.each([0, 14, 17, NEWEST])('a history from revision %i on is restored', async (oldest) => {
  const [from, to] = [source(oldest), ordered()];
  expect(keysOf(to.run(1, asked(read())))).toEqual([]);
  const contents = await save(rowsOf(from));
  const saved = contents.ordered.get(FIRST_ORDERED)!;
  expect(saved.isWhole).toBe(true);
  // Each attempt begins anew and gets one part further.
  const sent: OrderedRequest[] = [];
  for await (const part of partsOf(saved, contents.id)) {
    to.pass(1200);
    sent.push({ type: 'restore', ...part });
    for (const request of sent) expect(to.run(1, asked(request))?.code).toBe(Code.Ok);
  }
  expect(answersOf(to)).toEqual(answersOf(from));
  const { leases } = to.run(1, asked({ type: 'leases', after: 0 }))!.ordered!;
  expect(leases).toMatchObject([{ lease: 7, ttlMs: 1000, keys: 1 }]);
  to.pass(900);
  expect(keysOf(to.run(1, asked(read())))).toContain('held');
  // Both end the lease as the same transaction, and are left with the same rows.
  const [left, wanted] = [to, from].map((cluster) => {
    cluster.pass(1200);
    cluster.run(1, asked({ type: 'compact', revision: NEWEST + 1 }));
    cluster.pass(100);
    return rowsOf(cluster).map(({ key }) => key.toString());
  });
  expect(left).toEqual(wanted);
  expect(left).not.toContain('held');
});

test.each([blockRow(2), blockRow(14), blockRow(42), Row.state, valueRow('often', 7)])(
  'a history without the row %j is not taken to be whole',
  async (row) => {
    const contents = await save(rowsOf(source(), row));
    expect(contents.ordered.get(FIRST_ORDERED)?.isWhole).toBe(false);
  },
);

/** Restores the file into a namespace that is in use. Returns its notes and what it has set. */
async function restoreKeys(): Promise<{ readonly stderr: string; readonly written: string[] }> {
  const written: string[] = [];
  const set = (key: Buffer, value: Buffer): unknown => written.push(`${key} ${value.length}`);
  const client = {
    view: () => Promise.resolve({ namespaces: new Map() }),
    admin: { namespaces: { create: () => Promise.resolve() } },
    restore: () => Promise.resolve(false),
    set,
  };
  const argv = ['restore', join(directory, 'backup'), '--existing', 'keep'];
  const { code, stderr } = await kvsClient(argv, { client });
  expect(code).toBe(0);
  return { stderr, written };
}

test('a namespace that is in use gets the present keys without leases', async () => {
  await save(rowsOf(source()));
  expect(await restoreKeys()).toEqual({
    stderr: expect.stringMatching(/without a lease.*it has revisions already/u),
    written: ['\0 2000', 'k0 3000', 'k1 2', 'k2 2', 'often 2'],
  });
});

test('a namespace that was half restored during the backup is left out', async () => {
  await save([recordOf(Row.restore, packed([1])), ...rowsOf(source())]);
  expect(await restoreKeys()).toEqual({ stderr: expect.stringContaining('left out'), written: [] });
});
