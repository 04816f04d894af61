import { expect, test } from '@jest/globals';

import type { Admin, Permission, User } from '../../src/client/index.js';
import { kvsClient, type Told } from './support.js';

const ANN: User = {
  name: 'ann',
  admin: false,
  grants: [
    { namespace: 'carts', prefix: Buffer.from('eu/'), read: true, write: true },
    { namespace: 'carts', prefix: Buffer.alloc(0), read: true, write: false },
    { namespace: 'default', prefix: Buffer.from([0xff]), read: false, write: true },
  ],
  tokens: [],
};
const ROBOT: User = {
  name: 'robot',
  admin: true,
  grants: [],
  bound: 'robots',
  tokens: [
    { id: 'aaaaaaaaaaaa', expiresMs: Date.UTC(2029, 0, 1) },
    { id: 'bbbbbbbbbbbb', expiresMs: Date.UTC(2030, 0, 1) },
  ],
};

/** Runs a command, and returns what it sent to the view leader, too. */
async function run(...argv: string[]): Promise<Told & { readonly calls: readonly unknown[] }> {
  const calls: unknown[] = [];
  const note =
    (method: string) =>
    (...given: readonly unknown[]): Promise<{ epoch: number }> => {
      calls.push([method, ...given]);
      return Promise.resolve({ epoch: 5 });
    };
  const admin = {
    users: {
      grant: note('grant'),
      revoke: note('revoke'),
      remove: note('remove'),
      list: () => Promise.resolve([ANN, ROBOT]),
    },
    tokens: {
      revoke: note('end'),
      create: async (...given: readonly unknown[]) => {
        await note('create')(...given);
        return 'ann.secret';
      },
    },
  } as unknown as Admin;
  return { ...(await kvsClient(argv, { client: { admin } })), calls };
}

test('scopes name a namespace, a prefix, or both', async () => {
  const argv = ['user', 'grant', 'ann', '--read', 'carts', 'carts/eu/x', '/', '--write', '/a', '/'];
  const { calls, code } = await run(...argv, '--all-keys');
  expect(code).toBe(0);
  const permission = (namespace: string, prefix: string, read: boolean, write: boolean) => {
    return ['grant', 'ann', { namespace, prefix, read, write } satisfies Permission];
  };
  expect(calls).toEqual([
    permission('carts', '', true, false),
    permission('carts', 'eu/x', true, false),
    permission('', '', true, true),
    permission('', 'a', false, true),
  ]);
});

test('administrators need no scope, and nothing else does without', async () => {
  expect((await run('user', 'grant', 'ann', '--admin')).calls).toEqual([
    ['grant', 'ann', { admin: true }],
  ]);
  expect((await run('user', 'revoke', 'ann', '--all')).calls).toEqual([['remove', 'ann']]);
  for (const more of [
    [],
    ['--admin', '--read', 'carts'],
    ['--read', ''],
    ['--read', 'carts/'],
    ['--write', '/'],
  ]) {
    expect(await run('user', 'grant', 'ann', ...more)).toMatchObject({ code: 2, calls: [] });
  }
});

test('lists show what each user may do', async () => {
  const { stdout } = await run('user', 'list', '-o', 'wide');
  expect(stdout.split('\n').map((line) => line.split(/ {2,}/))).toEqual([
    ['NAME', 'KIND', 'GRANTS', 'EXPIRES', 'BOUND'],
    ['ann', 'certificate', 'read carts/eu/, write carts/eu/, read carts, write /\\xff', '-', '-'],
    ['robot', 'token', 'admin', '2030-01-01T00:00:00.000Z', 'robots'],
    [''],
  ]);
  const json = await run('user', 'list', '-o', 'json');
  const [ann] = json.stdout.split('\n');
  expect(JSON.parse(ann ?? '')).toEqual({
    name: 'ann',
    kind: 'certificate',
    grants: [
      { right: 'read', scope: 'carts/eu/' },
      { right: 'write', scope: 'carts/eu/' },
      { right: 'read', scope: 'carts' },
      { right: 'write', scope_base64: 'L/8=' },
    ],
    expires: null,
  });
  expect((await run('token', 'list')).stdout).toMatch(
    /^NAME.*\nrobot +a{12} +2029.*\nrobot +b{12} +2030.*\n$/,
  );
});

test('a token is printed alone, and only once', async () => {
  const { stdout, stderr, calls } = await run('token', 'create', 'ann', '--expires', '1h');
  expect(stdout).toBe('ann.secret\n');
  expect(stderr).toMatch(/not shown again/);
  expect(calls).toEqual([['create', 'ann', { ttlMs: 3_600_000 }]]);
  expect((await run('token', 'revoke', 'ann')).calls).toEqual([['end', 'ann', {}]]);
  const one = await run('token', 'revoke', 'ann', '--id', 'abc');
  expect(one.calls).toEqual([['end', 'ann', { id: 'abc' }]]);
});
