// Commands on ordered namespaces: what they send, print and run.
import { describe, expect, jest, test } from '@jest/globals';

import type { KvsClient, Lock, OrderedNamespace } from '../../src/client/index.js';
import { ended } from '../../src/client/ordered/lease.js';
import type { Surroundings } from '../../src/cli/client/session.js';
import { USUAL_HISTORY } from '../../src/core/view/namespace.js';
import type { View } from '../../src/core/view/view.js';
import { type Fakes, kvsClient, ORIGIN, type Told } from './support.js';

const PORT = {
  key: Buffer.from('port'),
  value: Buffer.from('81'),
  created: 1,
  version: 2,
  origin: ORIGIN,
};
const HOST = {
  ...PORT,
  key: Buffer.from('host'),
  value: Buffer.from('h'),
  created: 3,
  version: 3,
};

/** Returns a method that records its calls. */
function resolving(result?: unknown) {
  return jest.fn<(...call: unknown[]) => Promise<unknown>>(() => Promise.resolve(result));
}

type Fake = { readonly [Name in keyof OrderedNamespace]?: unknown };

/** Runs a command in the ordered namespace `config`. */
function inConfig(argv: readonly string[], space: Fake, more: Fakes = {}): Promise<Told> {
  const client = { ...space, space: () => Promise.resolve({ history: USUAL_HISTORY }) };
  return kvsClient(['--namespace', 'config', ...argv], { client, ...more });
}

function linesOf({ stdout }: Told): unknown[] {
  const lines = stdout.trimEnd().split('\n');
  return lines.map((line) => JSON.parse(line) as unknown);
}

describe('keys', () => {
  test('get has the fields of other namespaces', async () => {
    const asked: unknown[] = [];
    const get = (...call: unknown[]): Promise<unknown> => {
      asked.push(call);
      return Promise.resolve(PORT);
    };
    const told = await inConfig(['get', 'port', '--at', '7', '-o', 'json'], { get });
    const place = { epoch: 3, bucket: 12, server: '127.0.0.1:1' };
    const port = { key: 'port', value: '81', version: '2' };
    expect(linesOf(told)).toEqual([{ ...port, ...place }]);
    expect(asked).toEqual([['port', { at: 7 }]]);
  });

  test.each([
    [['--if-absent'], { ifAbsent: true }],
    [['--if-version', '2'], { ifVersion: 2 }],
    [['--lease', '7'], { lease: 7 }],
    [['--lease', '-9223372036854775808'], { lease: -(2n ** 63n) }],
    [['--ttl', '1s'], { ttlMs: 1000 }],
  ])('set %j', async (flags, options) => {
    const set = resolving({ version: 4, previous: 2, origin: ORIGIN });
    const told = await inConfig(['set', 'port', '82', ...flags], { set });
    expect(set).toHaveBeenCalledWith('port', '82', options);
    expect(told).toMatchObject({ code: 0, stdout: 'OK version 4 (was 2)\n' });
  });

  test('options for the history are refused elsewhere', async () => {
    const told = await kvsClient(['get', 'port', '--at', '7'], { client: {} });
    expect(told).toMatchObject({ code: 2 });
    expect(told.stderr).toContain('--at requires an ordered namespace');
  });
});

describe('watch', () => {
  const watch = async function* (): AsyncGenerator<unknown> {
    await Promise.resolve();
    yield {
      token: '',
      changes: [
        { ...PORT, version: 2 },
        { ...HOST, version: 3 },
      ],
    };
    yield { token: '5', changes: [] };
    yield {
      token: '6',
      changes: [
        { ...PORT, version: 6 },
        { key: HOST.key, deleted: true, version: 6 },
      ],
    };
  };

  test('after each line, --from with its token misses nothing', async () => {
    const told = await inConfig(['watch', '--snapshot', '-o', 'json'], { watch });
    expect(linesOf(told)).toEqual([
      { kind: 'snapshot', type: 'set', key: 'port', value: '81', version: '2', token: '' },
      { kind: 'snapshot', type: 'set', key: 'host', value: 'h', version: '3', token: '5' },
      { kind: 'change', type: 'set', key: 'port', value: '81', version: '6', token: '5' },
      { kind: 'change', type: 'delete', key: 'host', version: '6', token: '6' },
    ]);
  });

  test('--previous shows what each change replaced', async () => {
    const asked: unknown[] = [];
    const changes = async function* (...call: unknown[]): AsyncGenerator<unknown> {
      asked.push(call[1]);
      await Promise.resolve();
      const port = { ...PORT, version: 2 };
      yield { token: '6', changes: [{ ...port, previous: HOST }, port] };
    };
    const told = await inConfig(['watch', '--previous'], { watch: changes });
    expect(asked).toMatchObject([{ previous: true }]);
    expect(told.stdout).toBe('port 81 2 was h\nport 81 2\n');
    const json = await inConfig(['watch', '--previous', '-o', 'json'], { watch: changes });
    expect(linesOf(json)).toMatchObject([{ value: '81', previous: 'h' }, { value: '81' }]);
  });

  test('--exec gets the exact key, and does not run for one that no variable can hold', async () => {
    const keys = [Buffer.from('C:\\new\tline\n'), Buffer.from([0xff])];
    const changes = async function* (): AsyncGenerator<unknown> {
      await Promise.resolve();
      yield { token: '6', changes: keys.map((key) => ({ ...PORT, key })) };
    };
    const given: unknown[] = [];
    const runProgram: Surroundings['runProgram'] = (_, { env }) => {
      given.push(env['KVS_WATCH_KEY']);
      return Promise.resolve(0);
    };
    const args = ['watch', '--exec', 'reload'];
    expect((await inConfig(args, { watch: changes }, { runProgram })).code).toBe(1);
    await inConfig([...args, '--key-format', 'hex'], { watch: changes }, { runProgram });
    expect(given).toEqual([String(keys[0]), ...keys.map((key) => key.toString('hex'))]);
  });

  test('--exec runs a command for each change, until one fails', async () => {
    const runs: unknown[] = [];
    const runProgram: Surroundings['runProgram'] = (argv, { env, input = [] }) => {
      runs.push([argv.at(-1), env['KVS_WATCH_KEY'], Buffer.from(input).toString()]);
      return Promise.resolve(Number(runs.length === 3));
    };
    const told = await inConfig(['watch', '--exec', 'reload'], { watch }, { runProgram });
    expect(runs).toEqual([
      ['reload', 'port', '81'],
      ['reload', 'host', 'h'],
      ['reload', 'port', '81'],
    ]);
    expect(told.code).toBe(1);
    expect(told.stderr).toContain('watch with --from 5');
    const args = ['watch', '--snapshot', '--exec', 'reload'];
    const early = await inConfig(args, { watch }, { runProgram: () => Promise.resolve(1) });
    expect(early.stderr).toContain('watch with --snapshot');
  });
});

describe('lock', () => {
  function lockWith(log: string[], held: boolean): Fake {
    const lock: Partial<Lock> = {
      token: 9,
      held,
      signal: new AbortController().signal,
      [Symbol.asyncDispose]: () => Promise.resolve(void log.push('released')),
    };
    return { lock: () => Promise.resolve(lock) };
  }

  test('it is held while the command runs, whose exit code is passed on', async () => {
    const log: string[] = [];
    const runProgram: Surroundings['runProgram'] = (argv, { env }) => {
      log.push(`${argv.join(' ')} ${env['KVS_LOCK_TOKEN']}`);
      return Promise.resolve(7);
    };
    const argv = ['lock', 'nightly', '--ttl', '5s', '--', 'make', '-k'];
    const told = await inConfig(argv, lockWith(log, true), { runProgram });
    expect(told).toMatchObject({ code: 7, stderr: '' });
    expect(log).toEqual(['make -k 9', 'released']);
  });

  test('after Ctrl-C it is held until the command has ended', async () => {
    const log: string[] = [];
    const interrupt = new AbortController();
    const runProgram = async (): Promise<number> => {
      interrupt.abort();
      // Longer than other commands have to end.
      await new Promise((resolve) => setTimeout(resolve, 700));
      log.push('ended');
      return 130;
    };
    const surroundings = { runProgram, interrupted: interrupt.signal };
    const told = await inConfig(['lock', 'nightly', 'make'], lockWith(log, true), surroundings);
    expect(told.code).toBe(130);
    expect(log).toEqual(['ended', 'released']);
  });

  test('without a namespace it is in that of all locks', async () => {
    const log: string[] = [];
    const client = lockWith(log, true) as Partial<KvsClient>;
    const runProgram = (): Promise<number> => Promise.resolve(0);
    const told = await kvsClient(['lock', 'nightly', 'make'], { client, runProgram });
    expect(told).toMatchObject({ code: 0, stderr: '' });
    expect(log).toEqual(['released']);
    const view = { namespaces: new Map(), parameters: {} } as unknown as View;
    const none = await kvsClient(['lock', 'list'], {
      client: { view: () => Promise.resolve(view) },
    });
    expect(none).toMatchObject({ code: 0, stdout: 'NAME  HOLDER  TOKEN  WAITING\n' });
  });

  test('a lost lock is reported, whatever the command returned', async () => {
    const told = await inConfig(['lock', 'nightly', 'make'], lockWith([], false));
    expect(told).toMatchObject({ code: 6 });
    expect(told.stderr).toContain('LOCK_LOST');
  });

  test('list shows the oldest key of each queue as the holder', async () => {
    const keyOf = (key: string, value: string, created: number) => {
      return { key: Buffer.from(key), value: Buffer.from(value), created };
    };
    const scan = async function* (): AsyncGenerator<unknown> {
      await Promise.resolve();
      yield keyOf('lock/a%2Fb/1', 'second', 8);
      yield keyOf('lock/a%2Fb/2', 'first', 7);
      yield keyOf('lock/a/3', 'other', 9);
    };
    const told = await inConfig(['lock', 'list', '-o', 'json'], { scan });
    expect(linesOf(told)).toEqual([
      { name: 'a/b', holder: 'first', token: '7', waiting: 1 },
      { name: 'a', holder: 'other', token: '9', waiting: 0 },
    ]);
  });
});

test.each([
  ['lease', 'list'],
  ['lease', 'revoke', '1'],
])('%s %s without a namespace', async (...argv) => {
  const told = await kvsClient(argv);
  expect(told).toMatchObject({ code: 2, targets: [] });
  expect(told.stderr).toContain('name it with --namespace or KVS_NAMESPACE');
});

describe('namespace create', () => {
  test('--kind ordered keeps a history', async () => {
    const asked: unknown[] = [];
    const createNamespace = (...call: unknown[]): Promise<unknown> => {
      asked.push(call);
      return Promise.resolve({ epoch: 3 });
    };
    const client = { admin: { namespaces: { create: createNamespace } } };
    const create = ['namespace', 'create', 'config'];
    const told = await kvsClient([...create, '--kind', 'ordered', '--history', '2h'], { client });
    expect(told.stdout).toBe('config: ordered, history of 2h or 1.0 GiB\n');
    const history = { ms: 7_200_000, bytes: 2 ** 30 };
    const options = { kind: 'ordered', ttlMs: 0, replicas: 0, maxBytes: 0, history };
    expect(asked).toEqual([['config', options]]);
    expect((await kvsClient([...create, '--history', '2h'], { client })).code).toBe(2);
    await kvsClient([...create, '--kind', 'ordered', '--history-size', '64KiB'], { client });
    expect(asked[1]).toMatchObject(['config', { history: { ms: 3_600_000, bytes: 65_536 } }]);
    expect((await kvsClient([...create, '--history-size', '1MiB'], { client })).code).toBe(2);
  });
});

test('lease list', async () => {
  const leases = async function* (): AsyncGenerator<unknown> {
    await Promise.resolve();
    yield { id: 4711, ttlMs: 10_000, remainingMs: 7500, keys: 2 };
  };
  const told = await inConfig(['lease', 'list'], { leases });
  expect(told.stdout).toBe('  ID  TTL  REMAINING  KEYS\n4711  10s  8s            2\n');
  const json = await inConfig(['lease', 'list', '-o', 'json'], { leases });
  expect(linesOf(json)).toEqual([
    { id: '4711', ttl: 10, ttl_ms: 10_000, remaining: 7.5, remaining_ms: 7500, keys: 2 },
  ]);
});

describe('one lease', () => {
  const leaseWith = (signal = new AbortController().signal) => {
    return { id: 7, ttlMs: 10_000, signal, revoke: resolving(), abandon: jest.fn() };
  };

  test('grant does not keep renewing it', async () => {
    const lease = leaseWith();
    const told = await inConfig(['lease', 'grant', '10s'], { lease: resolving(lease) });
    expect(told.stdout).toBe('7\n');
    expect(lease.abandon).toHaveBeenCalled();
  });

  test('revoke', async () => {
    const lease = leaseWith();
    const resumeLease = resolving(lease);
    const told = await inConfig(['lease', 'revoke', '7'], { resumeLease });
    expect(told).toMatchObject({ code: 0, stdout: 'lease 7 revoked\n' });
    expect(resumeLease).toHaveBeenCalledWith(7);
    expect(lease.revoke).toHaveBeenCalled();
  });

  test('keep-alive renews it until Ctrl-C, and does not revoke it', async () => {
    const lease = leaseWith();
    const interrupt = new AbortController();
    setImmediate(() => interrupt.abort());
    const space = { resumeLease: resolving(lease) };
    const told = await inConfig(['lease', 'keep-alive', '7'], space, {
      interrupted: interrupt.signal,
    });
    expect(told).toMatchObject({ code: 130, stdout: 'lease 7 is renewed for 10s at a time\n' });
    expect(lease.abandon).toHaveBeenCalled();
    expect(lease.revoke).not.toHaveBeenCalled();
  });

  test('keep-alive fails when it ends', async () => {
    const resumeLease = resolving(leaseWith(AbortSignal.abort(ended())));
    expect((await inConfig(['lease', 'keep-alive', '7'], { resumeLease })).code).toBe(4);
  });

  test('ttl', async () => {
    const argv = ['lease', 'ttl', '7', '-o', 'json'];
    const inspectLease = resolving({ id: 7, ttlMs: 2000, remainingMs: 500, keys: 1 });
    expect(linesOf(await inConfig(argv, { inspectLease }))).toMatchObject([
      { ttl: 2, remaining: 0.5 },
    ]);
    expect((await inConfig(argv, { inspectLease: resolving(null) })).code).toBe(4);
  });

  test('ttl --keys, with a negative id', async () => {
    const held = [Buffer.from('a'), Buffer.from('b')];
    const inspectLease = resolving({ id: -7, ttlMs: 2000, remainingMs: 500, keys: 2, held });
    const told = await inConfig(['lease', 'ttl', '-7', '--keys'], { inspectLease });
    expect(inspectLease).toHaveBeenCalledWith(-7, { withKeys: true });
    expect(told.stdout).toMatch(/\n-7 .* 2\na\nb\n$/);
  });

  test.each(['0', '9223372036854775808', '0x7'])('%s is no id', async (id) => {
    expect((await inConfig(['lease', 'grant', '1s', '--id', id], {})).code).toBe(2);
  });
});

test.each([
  ['add n 2 --ttl-if-new 1s', 'add', ['n', 2, { ttlIfNewMs: 1000 }]],
  ['compact 5', 'compact', [5]],
  ['lock a --holders 3 make', 'lock', ['a', { holders: 3 }]],
  ['elect a me --ttl 1s make', 'lock', ['a', { value: 'me', ttlMs: 1000 }]],
])('%s calls %s', async (line, name, call) => {
  const method = resolving({ held: true, [Symbol.asyncDispose]: resolving() });
  expect((await inConfig(line.split(' '), { [name]: method })).code).toBe(0);
  expect(method.mock.calls).toMatchObject([call]);
});

describe('elect', () => {
  test.each([
    ['Ctrl-C', new AbortController().signal, AbortSignal.abort(), 130],
    ['the end of its lease', AbortSignal.abort(), new AbortController().signal, 6],
  ])('the winner resigns after %s', async (_, signal, interrupted, code) => {
    const resign = resolving();
    const lock = resolving({ signal, [Symbol.asyncDispose]: resign });
    const told = await inConfig(['elect', 'a', 'me'], { lock }, { interrupted });
    expect(told).toMatchObject({ code, stdout: 'me\n' });
    expect(resign).toHaveBeenCalled();
  });

  test('--listen prints each winner', async () => {
    const told = await inConfig(['elect', '-l', 'a'], { observe: () => [PORT, null, HOST] });
    expect(told.stdout).toBe('81\n\nh\n');
    expect((await inConfig(['elect', 'a'], {})).code).toBe(2);
  });
});

describe('txn', () => {
  test('it reads and prints as etcdctl does', async () => {
    const transact = resolving({
      succeeded: true,
      version: 4,
      results: [[], [], [PORT]],
      counts: [0, 1, 1],
    });
    const stdin = `mod("a") > "0"
value("a", "b") != "x y"
create("w/") = 0 --prefix

put a "--prefix" --lease=7
del w/ --prefix
get a z

get 'a b'

`;
    const told = await inConfig(['txn'], { transact }, { stdin });
    expect(told).toMatchObject({ code: 0, stdout: 'SUCCESS\n\nOK\n\n1\n\nport\n81\n' });
    expect(transact).toHaveBeenCalledWith({
      if: [
        { key: 'a', version: { greater: 0 } },
        { start: 'a', end: 'b', value: { not: 'x y' } },
        { prefix: 'w/', created: 0 },
      ],
      do: [
        { set: 'a', value: '--prefix', lease: 7, previous: false },
        { deleteAll: { prefix: 'w/' }, previous: false },
        { read: { start: 'a', end: 'z' } },
      ],
      else: [{ get: 'a b' }],
    });
  });

  test.each([
    ['get a', 4],
    ['del a --prev-kv', 0],
  ])('after --else %s the exit code is %d', async (step, code) => {
    const transact = resolving({ succeeded: false, version: 4, results: [[PORT]], counts: [1] });
    const told = await inConfig(['txn', '--else', step, '-o', 'json'], { transact });
    expect(told.code).toBe(code);
    expect(linesOf(told)).toMatchObject([{ succeeded: false, results: [[{ version: '2' }]] }]);
  });

  test.each([
    '',
    'mod("a") >= 1',
    'value("a") >=1',
    'mod("a") = x',
    '\nput a',
    '\nput a "b',
    '\ndel a --prefx',
    '\ndel "" --prefix',
    '\n\n\nget a',
  ])('%j is refused before connecting', async (stdin) => {
    expect(await inConfig(['txn'], {}, { stdin })).toMatchObject({ code: 2, targets: [] });
  });
});
