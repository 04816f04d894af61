// The sessions of a causal namespace.
import { randomUUID } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { describe, expect, jest, test } from '@jest/globals';

import { startCluster, temporaryDirectory } from '../support.js';

jest.setTimeout(120_000);

describe('a causal namespace', () => {
  test('carries a session from command to command', async () => {
    // `namespace list` counts the keys of all namespaces, so no other test may delete one.
    const cluster = await startCluster(3);
    const run = async (...args: string[]): Promise<{ code: number | null; out: string }> => {
      const { code, stdout, stderr } = await cluster.client(args);
      return { code, out: stdout.toString().trim() + stderr.trim() };
    };
    const session = ['--session', join(temporaryDirectory(), 'anna')];
    const carts = ['--namespace', 'carts'];
    const made = await run('namespace', 'create', 'carts', '--kind', 'causal');
    expect(made).toEqual({ code: 0, out: 'carts: causal' });
    expect((await run('namespace', 'list')).out).toMatch(/carts +causal/);
    expect(await run(...carts, 'set', 'anna', 'apples', ...session)).toMatchObject({ code: 0 });
    expect(await run(...carts, 'get', 'anna', ...session)).toEqual({ code: 0, out: 'apples' });
    const token = readFileSync(session[1] ?? '', 'utf8').trim();
    const foreign = join(temporaryDirectory(), 'foreign');
    for (const [bad, code, why] of [
      [`${randomUUID()}${token.slice(36)}`, 1, 'WRONG_CLUSTER'],
      [token.slice(37), 2, 'cannot be read'],
    ] as const) {
      writeFileSync(foreign, bad);
      const refusal = await run(...carts, 'set', 'anna', 'pears', '--session', foreign);
      expect(refusal).toMatchObject({ code, out: expect.stringContaining(why) });
    }
    expect(await run('get', 'anna')).toMatchObject({ code: 3 });
    expect(await run(...carts, 'del', 'anna', ...session)).toMatchObject({ code: 0 });
    expect(await run(...carts, 'get', 'anna', ...session)).toMatchObject({ code: 3 });
    for (const refused of [
      [...carts, 'set', 'a', 'b', '--if-absent'],
      [...carts, 'setr', 'a', 'b'],
      ['--namespace', 'nowhere', 'get', 'a'],
      ['get', 'a', ...session],
    ]) {
      expect(await run(...refused)).toMatchObject({ code: 2 });
    }
  });
});
