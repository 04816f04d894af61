// What users of other programs type works, or the error names the right command.
import { CommanderError } from 'commander';
import { afterEach, expect, test } from '@jest/globals';

import { daemonProgram } from '../../src/cli/daemons/daemon.js';
import { unknownName } from '../../src/cli/unknown-names.js';
import { KvsError } from '../../src/runtime/kvs-error.js';
import { scanning } from '../client/scanning.js';
import { kvsClient, type Told, WRITTEN } from './support.js';

/** Runs a line on a fake that records its calls. */
async function run(line: string | string[], stdin = ''): Promise<Told & { calls: unknown[][] }> {
  const calls: unknown[][] = [];
  const answers = {
    set: WRITTEN,
    delete: { ...WRITTEN, deleted: true },
    add: { value: 5, version: 7, ttlMs: 60_000 },
    expire: true,
    clear: { deleted: 2 },
    count: 3,
  };
  const client: Record<string, unknown> = {};
  for (const [method, answer] of Object.entries(answers)) {
    client[method] = (...given: unknown[]) => {
      calls.push([method, ...given]);
      return Promise.resolve(answer);
    };
  }
  const namespace = function (this: object, name: string): object {
    calls.push(['namespace', name]);
    return this;
  };
  const argv = typeof line === 'string' ? line.split(' ') : line;
  return { ...(await kvsClient(argv, { client: { ...client, namespace }, stdin })), calls };
}

afterEach(() => {
  for (const name of ['KVS_URL', 'KVS_LEADER', 'KVS_NAMESPACE']) delete process.env[name];
});

test.each([
  ['put a 1 --ttl 1s', ['set', 'a', '1', { ttlMs: 1000 }], 'OK version 7'],
  ['rm a', ['delete', 'a', {}], 'a deleted'],
  ['incr a', ['add', 'a', 1, {}], '5'],
  ['-n carts incrby a 4', ['add', 'a', 4, {}], '5'],
  ['expire a 1m', ['expire', 'a', 60_000], 'OK, expires in 1m'],
  ['expire a never', ['expire', 'a', null], 'OK, does not expire'],
  ['del --prefix a/', ['clear', { prefix: 'a/' }], '2 keys deleted'],
  ['clear --start a --end b -o json', ['clear', { start: 'a', end: 'b' }], '{"deleted":2}'],
  ['clear --all', ['clear', { all: true }], '2 keys deleted'],
  ['count a/ -n carts', ['count', { prefix: 'a/' }, {}], '3'],
])('%s', async (line, call, text) => {
  const { code, stdout, calls } = await run(line);
  expect([code, stdout, calls.at(-1)]).toEqual([0, `${text}\n`, call]);
});

test('add reports the time left', async () => {
  expect((await run('add a')).stderr).toContain('expires in 1m');
  expect(JSON.parse((await run('add a -o json')).stdout)).toMatchObject({ ttl_ms: 60_000 });
});

test('a clear that fails after some steps exits with 6', async () => {
  const error = new KvsError('UNAVAILABLE', '512 keys were deleted before', '', {
    outcome: 'unknown',
  });
  const client = { clear: () => Promise.reject(error) };
  expect(await kvsClient(['clear', 'a'], { client })).toMatchObject({ code: 6 });
});

test('get --prefix scans', async () => {
  const { client } = scanning(['a1', 'a2', 'b']);
  const told = await kvsClient(['get', 'a', '--prefix', '--keys-only'], { client });
  expect(told.stdout).toBe('a1\na2\n');
});

test.each([
  [['del', '--prefix', '']],
  [['clear']],
  [['clear', '']],
  [['clear', '--start', '']],
  [['clear', '--start', 'a', '--end', '']],
  [['clear', '--start', '', '--end', 'b']],
  [['clear', '--start', '--end=b']],
  [['clear', 'a', '--all']],
  [['del', '--prefix', 'a', '']],
])('%j deletes nothing', async (argv) => {
  expect(await run(argv)).toMatchObject({ code: 2, targets: [] });
});

test.each([
  ['keys *', "unknown command 'keys'; use `scan [PREFIX] --keys-only`"],
  ['keys --help', "unknown command 'keys'"],
  ['help frob', "unknown command 'frob'"],
  ['FLUSHALL', 'use `clear --all`'],
  ['GET a', "unknown command 'GET'; use `get`"],
  ['endpoint health', 'use `status`'],
  ['member list', 'use `members`'],
  ['delete namespace carts', 'use `namespace delete NAME`'],
  ['use carts', '--namespace NAME'],
  ['stauts', "unknown command 'stauts'; did you mean status?"],
  ['namespace ls', "unknown command 'ls'; use `namespace list`"],
  ['namespace craete a', 'did you mean create?'],
  ['server list', 'use `members`'],
  ['view frob', "unknown command 'frob'; accepted: change; see kvs-client view --help"],
  ['--endpoints=a:1 get k', "unknown option '--endpoints'; use --leader"],
  ['--dev', 'is started with `kvs-server --dev`'],
  ['get k -w json', "unknown option '-w'; use --output"],
  ['get k -prefix', 'did you mean --prefix?'],
  ['watch a --prefix', 'take the prefix as their argument'],
  ['put a 1 --tll 1s', "unknown option '--tll'; did you mean --ttl? see kvs-client set --help"],
  ['namespace create a --mode causal', "unknown option '--mode'; use --kind"],
  ['namespace create a --ordered', "unknown option '--ordered'; use --kind"],
])('%s is named in the error', async (line, text) => {
  expect(await run(line)).toMatchObject({
    code: 2,
    stdout: '',
    stderr: expect.stringContaining(text),
  });
});

test.each([
  ['start', "unknown command 'start'", 'this program takes only options, and no commands'],
  ['insecure', "unknown command 'insecure'", 'did you mean --insecure?'],
  ['--log-levle=info', "unknown option '--log-levle'", 'see kvs-server --help'],
  ['--log-levle', "unknown option '--log-levle'", 'did you mean --log-level?'],
])('a daemon names %s', (word, message, hint) => {
  const program = daemonProgram('kvs-server', '');
  expect.assertions(1);
  try {
    program.parse([word], { from: 'user' });
  } catch (error) {
    if (!(error instanceof CommanderError)) throw error;
    const named = unknownName(program, error);
    expect([named?.message, named?.hint]).toEqual([message, expect.stringContaining(hint)]);
  }
});

test('`use` holds for the following lines of a shell, unless a line names another', async () => {
  const { calls } = await run('shell', 'put a 1\nuse carts\nrm a\nrm -n other a\nrm a');
  const steps = calls.map(([method, name]) => (method === 'namespace' ? name : method));
  expect(steps.join(' ')).toBe('set carts carts delete other delete carts delete');
});

test('a URL names addresses, TLS and the namespace; a flag beats a variable', async () => {
  Object.assign(process.env, { KVS_URL: 'kvs://a:1,b/carts', KVS_LEADER: 'c' });
  const where = async (line: string): Promise<unknown[]> => {
    const { targets, calls } = await run(line);
    return [targets[0], calls.find(([method]) => method === 'namespace')?.[1]];
  };
  expect(await where('rm k')).toEqual([{ leader: 'a:1,b' }, 'carts']);
  expect(await where('rm k --leader d')).toEqual([{ leader: 'd' }, undefined]);
  process.env['KVS_NAMESPACE'] = 'other';
  expect((await where('rm k'))[1]).toBe('other');
  const secure = { leader: 'e', tls: {} };
  expect(await where('rm k --leader kvss://e/own')).toEqual([secure, 'own']);
  const wrong = await run('rm k --leader kvs://ann:secret@e');
  expect([wrong.code, wrong.stderr.includes('secret')]).toEqual([2, false]);
});
