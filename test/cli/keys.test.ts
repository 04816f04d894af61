// Keys in order, keys that are not text, and completion.
import { execFileSync } from 'node:child_process';

import { beforeEach, describe, expect, test } from '@jest/globals';

import { scanning } from '../client/scanning.js';
import { kvsClient, WRITTEN } from './support.js';

let client: object;
let requests: object[];
beforeEach(() => void ({ client, requests } = scanning(['a', 'b', 'c', 'd'])));

test('scan stops at its limit, and continues from the cursor', async () => {
  const first = await kvsClient(['scan', '--limit', '3', '--keys-only'], { client });
  expect(first.stdout).toBe('a\nb\nc\n');
  expect(requests).toMatchObject([{ keysOnly: true }]);
  const cursor = /--cursor (\S+)/.exec(first.stderr)?.[1] ?? '';
  const rest = await kvsClient(['scan', '--limit', '3', '--cursor', cursor], { client });
  expect(rest).toMatchObject({ stdout: 'd value d 7\n', stderr: '' });
});

test('scan takes a range', async () => {
  const told = await kvsClient(['scan', '--start', 'b', '--end', 'd', '--keys-only'], { client });
  expect(told.stdout).toBe('b\nc\n');
});

test.each(['scan', 'watch'])('%s refuses a range that ends before its start', async (command) => {
  const told = await kvsClient([command, '--start', 'z', '--end', 'a'], { client });
  expect(told).toMatchObject({ code: 2, stderr: expect.stringContaining('before --end') });
});

describe('keys that are not text', () => {
  const keys: string[] = [];
  const set = (key: unknown): Promise<typeof WRITTEN> => {
    keys.push(Buffer.from(key as Uint8Array).toString('hex'));
    return Promise.resolve(WRITTEN);
  };

  test.each([
    ['hex', 'FF01'],
    ['base64', '/wE='],
  ])('%s', async (format, key) => {
    const told = await kvsClient(['--key-format', format, 'set', key, 'x'], { client: { set } });
    expect(told.code).toBe(0);
    expect(keys.pop()).toBe('ff01');
  });

  test.each([
    ['hex', 'f'],
    ['hex', 'xy'],
    ['base64', 'QUJDR'],
  ])('%s refuses %s', async (format, key) => {
    const told = await kvsClient(['--key-format', format, 'set', key, 'x'], { client: { set } });
    expect(told).toMatchObject({ code: 2, targets: [] });
    expect(keys).toEqual([]);
  });
});

test('bash completes commands, those of a group, and options', async () => {
  const { stdout } = await kvsClient(['completion', 'bash']);
  const complete = (...words: string[]): string[] => {
    const line = words.map((word) => `'${word}'`).join(' ');
    const call = `COMP_WORDS=(${line}); COMP_CWORD=${words.length - 1}; _kvs_client`;
    const script = `${stdout}\n${call}; printf '%s\\n' "\${COMPREPLY[@]}"`;
    return execFileSync('bash', ['-c', script], { encoding: 'utf8' }).trim().split('\n');
  };
  expect(complete('kvs-client', 'back')).toEqual(['backup']);
  expect(complete('kvs-client', 'server', 'dr')).toEqual(['drain']);
  expect(complete('kvs-client', 'restore', '--exi')).toEqual(['--existing']);
  expect((await kvsClient(['completion', 'tcsh'])).stderr).toContain('accepted: bash, zsh, fish');
});
