// An incomplete backup in a folder neither pushes out nor hides a complete one.
import fs, { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterEach, beforeEach, expect, jest, test } from '@jest/globals';

import { ClusterSnapshot } from '../../src/cli/backup/cluster-snapshot.js';
import { keyIn } from '../../src/core/view/namespace.js';
import { NO_VIEW } from '../../src/core/view/view.js';

const link = jest.fn(fs.promises.link);
jest.unstable_mockModule('node:fs/promises', () => ({ ...fs.promises, link }));
const { newestIn } = await import('../../src/cli/backup/series.js');
const { localFolder } = await import('../../src/cli/backup/storage.js');
const { kvsClient } = await import('./support.js');

const view = () => Promise.resolve({ ...NO_VIEW, clusterId: 'own' });
const client = { view, recordBackup: () => Promise.resolve() };
let directory = '';

beforeEach(() => void (directory = `${mkdtempSync(join(tmpdir(), 'kvs-incomplete-'))}/`));
afterEach(() => {
  jest.restoreAllMocks();
  rmSync(directory, { recursive: true });
});

/** Runs `backup --keep` on an empty cluster with or without damage, and returns the target. */
async function backUp(state: 'intact' | 'damaged', keep = 2): Promise<string> {
  jest.spyOn(ClusterSnapshot, 'take').mockResolvedValue({
    view,
    takenMs: Date.now(),
    parts: [{ version: 1 }],
    pages: () => [],
    damaged: state === 'damaged' ? [keyIn(0, 'lost')] : [],
    release: () => undefined,
  } as never);
  const args = ['backup', directory, '--keep', `${keep}`, '-o', 'json'];
  const { code, stdout } = await kvsClient(args, { client });
  expect(code).toBe(state === 'damaged' ? 1 : 0);
  return JSON.parse(stdout).file;
}

function listed(suffix = ''): string[] {
  const targets = readdirSync(directory).map((file) => directory + file);
  return targets.filter((target) => target.endsWith(suffix)).toSorted();
}

test('--keep counts only complete backups, and removes the others when they are older', async () => {
  const all: string[] = [];
  for (const state of ['damaged', 'intact', 'damaged', 'damaged', 'intact'] as const) {
    all.push(await backUp(state));
  }
  expect(listed('.kvs')).toEqual(all.slice(1));
  all.push(await backUp('intact'));
  expect(listed()).toEqual(all.slice(-2));
});

test('--keep removes nothing until the folder has enough complete backups', async () => {
  const all = [await backUp('damaged'), await backUp('damaged'), await backUp('intact')];
  expect(listed('.kvs')).toEqual(all);
});

test('a folder whose newest backup is incomplete needs the name of a file', async () => {
  const newest = () => newestIn(localFolder(directory));
  await backUp('damaged');
  await expect(newest()).rejects.toMatchObject({ code: 'AMBIGUOUS' });
  const complete = await backUp('intact');
  expect(await newest()).toBe(complete);
  await backUp('damaged');
  const incomplete = await backUp('damaged');
  const { code, stderr, targets } = await kvsClient(['restore', directory]);
  expect({ code, targets }).toEqual({ code: 1, targets: [] });
  for (const part of ['AMBIGUOUS', complete, incomplete]) expect(stderr).toContain(part);
});

test('an incomplete backup appears only after its mark', async () => {
  link.mockClear();
  const target = await backUp('damaged');
  expect(link.mock.calls.map(([, name]) => name)).toEqual([`${target}.incomplete`, target]);
});
