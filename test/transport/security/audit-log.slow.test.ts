import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { status } from '@grpc/grpc-js';
import { beforeEach, expect, test } from '@jest/globals';

import { type Logger } from '../../../src/runtime/logger.js';
import { makeLogger } from '../../../src/runtime/make-logger.js';
import { refusalError } from '../../../src/transport/grpc-errors.js';
import { AuditLog, originOf } from '../../../src/transport/security/audit-log.js';
import { unknown, userCalled } from '../../../src/transport/security/identity.js';
import { RotatedFile } from '../../../src/transport/security/rotated-file.js';
import { undo, until } from '../support.js';

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'kvs-audit-'));
  undo.push(() => rmSync(directory, { recursive: true }));
});

const linesOf = (file: string): string[] => readFileSync(file, 'utf8').split('\n').slice(0, -1);

function fileOf(file: string, sizeBytes: number, files: number, heard: string[]): RotatedFile {
  return new RotatedFile(
    { file, sizeBytes, files },
    {
      onFailure: ({ message }) => heard.push(message),
      onRecovery: () => heard.push('recovered'),
      onLoss: () => heard.push('lost'),
      lossLine: (count) => `lost ${count}\n`,
      ownerOf: (line) => line[0]!,
    },
  );
}

test('full files are renamed, the oldest is sorted out, and no line is cut', async () => {
  const path = join(directory, 'audit.log');
  const line = (number: number): string => `${String(number).padStart(99, '.')}\n`;
  for (let part = 0; part < 5; part += 1) {
    const file = fileOf(path, 1000, 3, []);
    for (let index = 0; index < 6; index += 1) file.write(line(part * 6 + index));
    await file.close();
  }
  expect(readdirSync(directory).toSorted()).toEqual([
    'audit.log',
    'audit.log.1',
    'audit.log.2',
    'audit.log.kept',
  ]);
  const names = ['audit.log.2', 'audit.log.1', 'audit.log'];
  const kept = names.flatMap((name) => linesOf(join(directory, name)));
  const last = Array.from({ length: 18 }, (_, index) => line(12 + index).trimEnd());
  expect(kept).toEqual(last);
});

const LONG = `${'x'.repeat(2 ** 20 - 1)}\n`;

test('an owner that writes faster than the disk is held back, and no line is dropped', async () => {
  const path = join(directory, 'audit.log');
  const file = fileOf(path, 2 ** 30, 2, []);
  for (let index = 0; index < 20; index += 1) file.write(LONG);
  file.write('other\n');
  expect(['x', 'o'].map((owner) => file.isBehind(owner))).toEqual([true, false]);
  await until(() => !file.isBehind('x'));
  await file.close();
  expect(linesOf(path)).toHaveLength(21);
});

test('while the disk fails, only lines beyond the share of their owner are dropped', async () => {
  const path = join(directory, 'audit.log');
  const heard: string[] = [];
  const file = fileOf(path, 2 ** 30, 2, heard);
  rmSync(path);
  mkdirSync(path);
  file.write('first\n');
  await until(() => heard.length > 0);
  for (let index = 0; index < 12; index += 1) file.write(LONG);
  file.write('other\n');
  expect(file.isBehind('x')).toBe(false);
  rmSync(path, { recursive: true });
  await until(() => heard.includes('recovered'));
  await file.close();
  expect(heard.slice(1)).toEqual(['lost', 'recovered']);
  expect(linesOf(path).filter(({ length }) => length < 10)).toEqual(['first', 'other', 'lost 4']);
});

test('dropped lines show in the metrics, and the log has their number at the recovery', async () => {
  const path = join(directory, 'audit.log');
  const lines: string[] = [];
  const note = (_fields: object, line: string): number => lines.push(line);
  const logger = { info: note, error: note, isLevelEnabled: () => true } as unknown as Logger;
  const log = new AuditLog({ file: path, sizeBytes: 2 ** 30, files: 2 }, logger);
  const write = (): void => log.write('"user":"ann"', 'Set', `,"a":"${'x'.repeat(60_000)}"`, 'OK');
  rmSync(path);
  mkdirSync(path);
  write();
  await until(() => log.state.isStalled);
  while (log.state.fullness < 1) write();
  for (let index = 0; index < 3; index += 1) write();
  expect(log.state.dropped).toBe(3);
  rmSync(path, { recursive: true });
  await until(() => log.state.fullness === 0);
  expect(log.state.isStalled).toBe(false);
  await log.close();
  expect(lines.slice(1)).toEqual([
    'lines of the audit log are dropped: its disk does not work',
    'resolved: the audit log can be written again',
    'resolved: the audit log is complete again; 3 lines were dropped',
  ]);
});

test("neither a user nor a stranger that claims a name pushes out another user's lines", async () => {
  const path = join(directory, 'audit.log');
  const options = { file: path, sizeBytes: 2 ** 16, files: 2 };
  const error = refusalError(status.UNAUTHENTICATED, 'UNAUTHENTICATED', 'the token is not valid');
  for (let round = 0; round < 8; round += 1) {
    const log = new AuditLog(options, makeLogger('silent', 'text', ''));
    if (round === 0) log.write(originOf(userCalled('ann', '')), 'Delete', ',"keys":["é"]', 'OK');
    for (let index = 0; index < 400; index += 1) {
      log.write(originOf(userCalled('eve', '')), 'Set', `,"keys":["${index}"]`, 'OK');
      log.refuse(unknown(`x${index}`, '', 'ann'), 'Get', error);
    }
    await log.close();
  }
  expect(linesOf(`${path}.1`).filter((line) => line.includes('Delete'))).toEqual([]);
  expect(linesOf(`${path}.kept`)[0]).toContain(
    '"user":"ann","from":"","method":"Delete","keys":["é"]',
  );
  expect(readFileSync(`${path}.kept`).length).toBeLessThan(options.sizeBytes);
});

const onLinux = existsSync('/dev/full') ? test : test.skip;

onLinux('a full disk is reported once, and stops no process from ending', async () => {
  const heard: string[] = [];
  const file = fileOf('/dev/full', 2 ** 20, 2, heard);
  file.write('a\n');
  await until(() => heard.length > 0);
  file.write('b\n');
  await file.close();
  expect(heard).toEqual([expect.stringContaining('ENOSPC')]);
});

test('lines are JSON, and repeated refusals share one', async () => {
  const path = join(directory, 'audit.log');
  const log = new AuditLog(
    { file: path, sizeBytes: 2 ** 20, files: 2 },
    makeLogger('silent', 'text', ''),
  );
  const alice = userCalled('alice', '10.0.0.7');
  log.write(originOf(alice), 'Set', ',"keys":["k"]', 'OK', ',"version":7');
  const error = refusalError(status.UNAUTHENTICATED, 'UNAUTHENTICATED', 'the token is not valid');
  for (let index = 0; index < 50; index += 1) {
    log.refuse(unknown('10.0.0.8', '', 'bob'), '/kvs.v1.KeyValueService/Get', error);
  }
  // Neither a sender with many addresses nor a user with many keys fills the files.
  for (let index = 0; index < 3000; index += 1) log.refuse(unknown(`x${index}`, ''), '/m', error);
  for (let index = 0; index < 3000; index += 1) log.refuse(alice, 'Get', error, `,"key":${index}`);
  log.write(originOf(alice), 'Register', `,"arguments":"${'x'.repeat(2 ** 20)}"`, 'OK');
  await log.close();
  const lines = linesOf(path).map((line) => JSON.parse(line) as Record<string, unknown>);
  const time = expect.stringMatching(/^\d{4}-\d\d-\d\dT.*Z$/);
  const from = { time, user: 'alice', from: '10.0.0.7' };
  expect(lines[0]).toEqual({ ...from, method: 'Set', keys: ['k'], outcome: 'OK', version: 7 });
  const refusal = {
    time,
    user: 'bob',
    from: '10.0.0.8',
    method: 'Get',
    outcome: 'UNAUTHENTICATED',
    reason: 'the token is not valid',
  };
  expect(lines[1]).toMatchObject({ method: 'Register', sha256: expect.any(String) });
  expect(lines[2]).toEqual({ ...refusal, repeated: 49 });
  const repeated = lines.filter((line) => 'repeated' in line);
  expect(repeated.map(({ user, method }) => [user, method])).toEqual([
    ['bob', 'Get'],
    ['', '*'],
    ['alice', '*'],
  ]);
  expect(lines.length).toBeLessThan(100);
  const refusals = lines.slice(2).map((line) => 1 + Number(line['repeated'] ?? 0));
  expect(refusals.reduce((sum, one) => sum + one, 0)).toBe(50 + 3000 + 3000);
});
