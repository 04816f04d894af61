// Where backups go: folders with their names and `--keep`, and the standard streams.
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';

import { afterEach, beforeEach, expect, test } from '@jest/globals';

import { fileOf, newestIn, removeOlder } from '../../src/cli/backup/series.js';
import { type BackupFolder, localFolder } from '../../src/cli/backup/storage.js';
import { NO_VIEW } from '../../src/core/view/view.js';
import { kvsClient } from './support.js';

const DAY_MS = 86_400_000;
const client = { view: () => Promise.resolve({ ...NO_VIEW, clusterId: 'own' }) };
let directory = '';

beforeEach(() => void (directory = `${mkdtempSync(join(tmpdir(), 'kvs-folder-'))}/`));
afterEach(() => rmSync(directory, { recursive: true }));

function folderWith(...files: string[]): BackupFolder {
  for (const file of files) writeFileSync(directory + file, '');
  return localFolder(directory);
}

function own(day: number): string {
  return fileOf('own', day * DAY_MS);
}

test('a name has the cluster and the time', () => {
  expect(fileOf('a-1', Date.UTC(2026, 11, 27, 4, 5, 6, 7))).toBe(
    'kvs-a-1-20261227T040506.007Z.kvs',
  );
});

test('--keep removes only older backups and old partial files of its own cluster', async () => {
  const staying = [
    own(9),
    own(10),
    // The clock was wrong.
    own(11),
    fileOf('lost', DAY_MS),
    `${fileOf('lost', 0)}.0123abcd.partial`,
    `${own(9.5)}.0123abcd.partial`,
    `${own(1)}.gz`,
    `copy-${own(1)}`,
    'monday.kvs',
  ];
  const folder = folderWith(...staying, own(1), own(2), `${own(3)}.0123abcd.partial`);
  const notes: string[] = [];
  await removeOlder(folder, own(10), 2, (text) => notes.push(text));
  expect(readdirSync(directory).toSorted()).toEqual(staying.toSorted());
  expect(notes).toEqual([1, 2].map((day) => `removed ${directory}${own(day)}`));
});

test('a failed removal says that the backup is complete', async () => {
  const folder = { ...folderWith(own(1), own(2)), remove: () => Promise.reject(new Error('no')) };
  await expect(removeOlder(folder, own(2), 1, () => undefined)).rejects.toThrow('is complete');
});

test('a failed backup removes nothing, and leaves nothing', async () => {
  folderWith(own(1), own(2));
  const broken = { ...client, snapshot: () => Promise.reject(new Error('no')) };
  const { code } = await kvsClient(['backup', directory, '--keep', '1'], { client: broken });
  expect(code).toBe(1);
  expect(readdirSync(directory).toSorted()).toEqual([own(1), own(2)]);
});

test('the newest backup is chosen only among those of one cluster', async () => {
  await expect(newestIn(folderWith('monday.kvs'))).rejects.toMatchObject({
    code: 'FILE_NOT_FOUND',
  });
  const folder = folderWith(own(1), own(400), own(2), `${own(401)}.0123abcd.partial`);
  expect(await newestIn(folder)).toBe(directory + own(400));
  const empty = fileOf('replacement', 402 * DAY_MS);
  folderWith(empty);
  const { code, stderr, targets } = await kvsClient(['restore', directory]);
  expect({ code, targets }).toEqual({ code: 1, targets: [] });
  expect(stderr).toMatch(new RegExp(`AMBIGUOUS.*${empty}.*${own(400)}`));
});

test('a directory that does not exist is not created, because its disk may be missing', async () => {
  const { code, stderr } = await kvsClient(['backup', `${directory}missing/`], { client });
  expect([code, stderr]).toEqual([1, expect.stringContaining('FILE_NOT_FOUND')]);
  const named = await kvsClient(['backup', `${directory}missing/monday.kvs`], { client });
  expect(named.stderr).toContain(`there is no directory ${directory}missing/`);
  expect(readdirSync(directory)).toEqual([]);
});

test.each([[['backup']], [['backup', 'verify']], [['restore']]])(
  '%j refuses - on a terminal',
  async (command) => {
    const fakes = { client, terminal: true, keyboard: new PassThrough() };
    const told = await kvsClient([...command, '-'], fakes);
    expect(told).toMatchObject({ code: 2, stdout: '', stderr: expect.stringMatching('terminal') });
  },
);
