import { spawnSync } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';

import { NO_VIEW } from '../../src/core/view/view.js';
import { failureOf } from '../../src/cli/exit-code.js';
import type { Write } from '../../src/client/index.js';
import { Mode } from '../../src/core/view/namespace.js';
import { Code } from '../../src/core/common/codes.js';
import { KvsError } from '../../src/runtime/kvs-error.js';
import { kvsClient, ORIGIN, WRITTEN } from './support.js';

let directory = '';
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'kvs-cli-'));
});
afterAll(() => rmSync(directory, { recursive: true, force: true }));

const found = { value: Buffer.from('hello'), version: 7, origin: ORIGIN };
const refusing = (code: Code) => ({
  get: () => Promise.reject(KvsError.ofCode(code, 'what was wrong')),
});

test('says that the output is not complete if its disk is full', () => {
  const program = fileURLToPath(new URL('../../bin/kvs-client.js', import.meta.url));
  const full = openSync('/dev/full', 'w');
  const stdio = ['ignore', full, 'pipe'] as ['ignore', number, 'pipe'];
  const { status, stderr } = spawnSync(process.execPath, [program, '--help'], { stdio });
  closeSync(full);
  expect(String(stderr)).toMatch(/^kvs-client: OUTPUT: the output is not complete: ENOSPC.*\n$/);
  expect(status).toBe(6);
});

test.each(['kvs-client', 'kvs-server', 'kvs-viewleader'])('%s refuses an old Node.js', (name) => {
  const program = fileURLToPath(new URL(`../../bin/${name}.js`, import.meta.url));
  const old = `data:text/javascript,Object.defineProperty(process.versions,'node',{value:'26.9.0'})`;
  const { status, stderr } = spawnSync(process.execPath, ['--import', old, program, '--version']);
  expect(String(stderr)).toBe(`${name}: needs Node.js 26.10 or newer; this is 26.9.0\n`);
  expect(status).toBe(1);
});

test.each(['kvs-server', 'kvs-viewleader'])('%s does not repeat an excess argument', (name) => {
  const program = fileURLToPath(new URL(`../../bin/${name}.js`, import.meta.url));
  const { stderr } = spawnSync(process.execPath, [program, '--', '-secret']);
  expect(String(stderr)).toMatch(/too many arguments.* but got 1; see /);
});

describe('usage', () => {
  test('excess arguments are counted and not repeated, because one may be a secret', async () => {
    const { stderr } = await kvsClient(['set', 'key', 'two', 'secret\nwords']);
    expect(stderr).toContain('but got 3; quote values');
    expect(stderr).not.toMatch(/secret|words/);
  });

  test.each([
    ['no command', []],
    ['an unknown command', ['frob']],
    ['a missing argument', ['get']],
    ['too many arguments', ['get', 'a', 'b']],
    ['an option of a later release', ['get', 'a', '--consistency', 'eventual']],
    ['an unknown global option', ['--frob', 'get', 'a']],
    ['a bad duration', ['get', 'a', '--timeout', '5']],
    ['a timeout beyond the limit', ['get', 'a', '--timeout', '61s']],
    ['a bad version', ['set', 'a', 'b', '--if-version', 'x']],
    ['two conditions on one key', ['set', 'a', 'b', '--if-version', '1', '--if-absent']],
    ['a condition for several keys', ['del', 'a', 'b', '--if-version', '1']],
    ['a key without a value', ['setr', 'a', '1', 'b']],
    ['assignments in a setr', ['setr', 'a=2', 'b=3']],
    ['an assignment after a pair', ['mset', 'a', '1', 'b=2', 'c=3']],
    ['assignments with spaces', ['setr', 'a', '=', '2', 'b', '=', '3']],
    ['assignments in a set', ['set', 'a=2', 'b=3']],
    ['an empty setr', ['setr']],
    ['an empty getr', ['getr']],
    ['a key twice in a setr', ['setr', 'a', '1', '--del', 'a']],
    ['only a condition', ['setr', '--if', 'b=1']],
    ['two conditions on a checked key', ['setr', 'a', '1', '--if', 'b=1', '--if', 'b=2']],
    ['an add without a number', ['setr', '--add', 'a']],
    ['an add without a key', ['setr', '--add', '=1']],
    ['an add of a fraction', ['setr', '--add', 'a=1.5']],
    ['an add to a written key', ['setr', 'a', '1', '--add', 'a=1']],
    ['a version for an add', ['setr', '--add', 'a=1', '--if', 'a=1']],
    ['a lower bound without an add', ['setr', 'a', '1', '--if-not-negative', 'a']],
    ['a time for a new key without an add', ['setr', '--add', 'a=1', '--ttl-if-new', 'b=1m']],
    ['a time for a new key without a unit', ['setr', '--add', 'a=1', '--ttl-if-new', 'a=1']],
    ['a kept time without a value', ['setr', '--add', 'a=1', '--keep-ttl']],
    ['a kept time beside a new one', ['set', 'a', '1', '--keep-ttl', '--ttl', '1m']],
    ['a condition without a version', ['setr', 'a', '1', '--if', 'a']],
    ['standard input twice', ['setr', 'a', '-', 'b', '-']],
  ])('%s: exit code 2 and one line', async (_name, argv) => {
    const { code, stderr, stdout, targets } = await kvsClient(argv);
    expect(code).toBe(2);
    expect(stdout).toBe('');
    expect(stderr.trimEnd().split('\n').at(-1)).toMatch(/^kvs-client: USAGE: [^;]+; .+$/);
    expect(targets).toEqual([]);
  });

  test('in JSON too, wherever the option stands', async () => {
    for (const argv of [
      ['-o', 'json', 'get'],
      ['get', '--nope', '--output=json'],
    ]) {
      const { code, stderr } = await kvsClient(argv);
      expect(code).toBe(2);
      expect(JSON.parse(stderr)).toEqual({
        error: {
          code: 'USAGE',
          message: expect.any(String),
          hint: expect.stringMatching(/see kvs-client get --help$/),
          retryable: false,
        },
      });
    }
  });

  test('--version and --help end with 0; every command shows an example', async () => {
    expect(await kvsClient(['--version'])).toMatchObject({ code: 0, stdout: '0.2.0\n' });
    for (const name of ['get', 'set', 'del', 'setr', 'import', 'export', 'status', 'members']) {
      const { code, stdout } = await kvsClient([name, '--help']);
      expect({ code, stdout }).toEqual({
        code: 0,
        stdout: expect.stringContaining(`$ kvs-client ${name}`),
      });
    }
  });
});

describe('where to connect', () => {
  const client = { get: () => Promise.resolve(found) };

  test('the default leader only when nothing is named', async () => {
    const plain = await kvsClient(['get', 'a'], { client });
    expect(plain.targets).toEqual([{ leader: '127.0.0.1:7400' }]);
    const direct = await kvsClient(['get', 'a', '--server', 'h:1', '--timeout', '250ms'], {
      client,
    });
    expect(direct.targets).toEqual([{ server: 'h:1', timeoutMs: 250 }]);
  });

  test('a flag beats the variable, the variable beats the file', async () => {
    const config = join(directory, 'config.yaml');
    writeFileSync(config, 'leader: file:1\ntimeout: 1s\noutput: json\n');
    process.env['KVS_LEADER'] = 'variable:1';
    process.env['KVS_TIMEOUT'] = '2s';
    try {
      const told = await kvsClient(['get', 'a', '--config', config, '--timeout', '3s'], { client });
      expect(told.targets).toEqual([{ leader: 'variable:1', timeoutMs: 3000 }]);
      expect(JSON.parse(told.stdout)).toMatchObject({ key: 'a', value: 'hello' });
    } finally {
      delete process.env['KVS_LEADER'];
      delete process.env['KVS_TIMEOUT'];
    }
  });

  test.each([
    ['frob: 1', 'no setting "frob"'],
    ['timeout: soon', 'timeout'],
    ['- a', 'does not hold settings'],
    ['a: [', 'is not YAML'],
  ])('a file with "%s" is refused', async (text, problem) => {
    const config = join(directory, 'bad.yaml');
    writeFileSync(config, text);
    const { code, stderr } = await kvsClient(['get', 'a', '--config', config], { client });
    expect(code).toBe(2);
    expect(stderr).toContain(problem);
  });
});

describe('get', () => {
  const value = Buffer.from([0x61, 0xff, 0x0a]);
  const client = { get: () => Promise.resolve({ ...found, value }) };

  test('prints the raw value, and a line end only for a person', async () => {
    const text = { client: { get: () => Promise.resolve(found) } };
    expect((await kvsClient(['get', 'a'], text)).stdout).toBe('hello');
    expect((await kvsClient(['get', 'a'], { ...text, terminal: true })).stdout).toBe('hello\n');
  });

  test('in JSON: versions as text, bytes that are not UTF-8 in base64', async () => {
    const { stdout } = await kvsClient(['get', 'a', '-o', 'json'], { client });
    const content = { key: 'a', value_base64: value.toString('base64'), version: '7' };
    expect(JSON.parse(stdout)).toEqual({ ...content, ...ORIGIN });
  });

  test('a key that does not exist: exit code 3', async () => {
    const told = await kvsClient(['get', 'a'], { client: { get: () => Promise.resolve(null) } });
    expect(told).toMatchObject({ code: 3, stdout: '' });
    expect(told.stderr).toBe('kvs-client: NOT_FOUND: there is no key "a"; check the key\n');
  });

  test.each([
    [Code.ConditionNotMet, 4],
    [Code.Conflict, 4],
    [Code.Unavailable, 5],
    [Code.Overloaded, 5],
    [Code.OutcomeUnknown, 6],
    [Code.Invalid, 2],
    [Code.TooLarge, 1],
  ])('code %d: exit code %d', async (code, exitCode) => {
    const told = await kvsClient(['get', 'a', '-o', 'json'], { client: refusing(code) });
    expect(told.code).toBe(exitCode);
    expect(JSON.parse(told.stderr).error.message).toBe('what was wrong');
  });

  test('Ctrl-C: exit code 130', async () => {
    const interrupt = new AbortController();
    const slow = {
      get: () => {
        interrupt.abort();
        return new Promise<never>(() => undefined);
      },
    };
    const told = await kvsClient(['get', 'a'], { client: slow, interrupted: interrupt.signal });
    expect(told).toMatchObject({ code: 130, stdout: '', stderr: '' });
  });
});

describe('set and del', () => {
  test('set passes its conditions and standard input on', async () => {
    const calls: unknown[] = [];
    const client = {
      set: (...call: unknown[]) => {
        calls.push(call);
        return Promise.resolve({ ...WRITTEN, previous: 5 });
      },
    };
    const text = await kvsClient(['set', 'a', '-', '--if-version', '5'], { client, stdin: 'in\n' });
    expect(text.stdout).toBe('OK version 7 (was 5)\n');
    const json = await kvsClient(['set', 'a', 'b', '--if-absent', '-o', 'json'], { client });
    expect(JSON.parse(json.stdout)).toEqual({ key: 'a', ...ORIGIN, version: '7', previous: '5' });
    expect(calls).toEqual([
      ['a', Buffer.from('in\n'), { ifVersion: 5 }],
      ['a', 'b', { ifAbsent: true }],
    ]);
  });

  test('in a session, which is not an option of the library', async () => {
    const calls: unknown[] = [];
    const keep = <T>(answer: T) => {
      return (...call: unknown[]): Promise<T> => {
        calls.push(call);
        return Promise.resolve(answer);
      };
    };
    const causal = { token: 'seen', get: keep(found), delete: keep({ ...WRITTEN, deleted: true }) };
    const client = { session: () => causal, space: () => Promise.resolve({ mode: Mode.Causal }) };
    const session = ['--namespace', 'carts', '--session', join(directory, 'session')];
    expect(await kvsClient(['get', 'a', ...session], { client })).toMatchObject({ code: 0 });
    expect(await kvsClient(['del', 'a', ...session], { client })).toMatchObject({ code: 0 });
    expect(calls).toEqual([
      ['a', {}],
      ['a', {}],
    ]);
  });

  test('del reports each key; some failed: it may have happened', async () => {
    const client = {
      delete: (key: unknown) =>
        key === 'bad'
          ? Promise.reject(KvsError.ofCode(Code.Unavailable, 'no primary'))
          : Promise.resolve({ ...WRITTEN, deleted: key === 'a' }),
    };
    const all = await kvsClient(['del', 'a', 'b'], { client });
    expect(all).toMatchObject({ code: 0, stdout: 'a deleted\nb did not exist\n' });
    expect((await kvsClient(['del', 'bad'], { client })).code).toBe(5);
    const some = await kvsClient(['del', 'a', 'bad'], { client });
    expect(some).toMatchObject({ code: 6, stdout: 'a deleted\n' });
    expect(some.stderr).toMatch(/^kvs-client: UNAVAILABLE: bad: no primary; /);
  });
});

test('getr: a line a key in the order asked; one that is not there makes the exit code 3', async () => {
  const client = {
    getr: (keys: readonly string[]) =>
      Promise.resolve(
        keys.map((key) => (key === 'b' ? null : { value: Buffer.from('x y'), version: 7 })),
      ),
  };
  const { code, stdout } = await kvsClient(['getr', 'a', 'b'], { client });
  expect({ code, stdout }).toEqual({ code: 3, stdout: 'a x y 7\nb (not found)\n' });
  const onTerminal = await kvsClient(['getr', 'a', 'b'], { client, terminal: true });
  expect(onTerminal.stdout).toBe(
    'KEY  VALUE        VERSION\na    x y                7\nb    (not found)\n',
  );
  const json = await kvsClient(['getr', 'a', 'b', '-o', 'json'], { client });
  expect(
    json.stdout
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line) as unknown),
  ).toEqual([
    { key: 'a', found: true, value: 'x y', version: '7' },
    { key: 'b', found: false },
  ]);
});

test.each([
  [1, [1, 1], 'on server 1, in one phase, because one log has all its keys'],
  [2, [1, 1], 'by two-phase commit between 2 logs of server 1'],
  [2, [4, 1], 'by two-phase commit between server 1 (coordinator) and server 4'],
])('setr in %i logs with the primaries %j says how it committed', async (logs, primaries, how) => {
  const rows = primaries.map((primary) => ({ replicas: [primary] }));
  const client = {
    view: async () => ({ ...NO_VIEW, rows, parameters: { ...NO_VIEW.parameters, bucketCount: 2 } }),
    setr: async () => ({ txid: 't-1', version: 9, participants: logs, epoch: 3 }),
  };
  // The hash of alice is odd, and that of bob is even.
  const { stdout } = await kvsClient(['setr', 'alice', '1', 'bob', '2'], { client });
  expect(stdout).toBe(`committed version 9 ${how}\n`);
});

test.each(['shards', 'view', 'lock'])('the help of %s begins with its commands', async (group) => {
  const { stdout } = await kvsClient([group, '--help']);
  expect(stdout).toMatch(/\nCommands:\n.*\n\nOptions:\n.*\n\nGlobal Options:\n/s);
});

test('setr: the last "=" separates, deletions and conditions belong to one commit', async () => {
  let sent: readonly Write[] = [];
  const client = {
    setr: (writes: readonly Write[]) => {
      sent = writes;
      return Promise.resolve({ txid: 't-1', version: 9, participants: 2, epoch: 3 });
    },
  };
  const argv = ['setr', 'a=b', '-', '--del', 'c', '--if', 'a=b=4', '--if', 'c=0', '-o', 'json'];
  const { stdout } = await kvsClient(argv, { client, stdin: 'x' });
  expect(sent).toEqual([
    { key: 'a=b', value: Buffer.from('x'), ifVersion: 4 },
    { key: 'c', delete: true, ifVersion: 0 },
  ]);
  expect(JSON.parse(stdout)).toEqual({
    committed: true,
    txid: 't-1',
    version: '9',
    participants: 2,
    servers: [],
    epoch: 3,
  });
});

test('setr: adds, checks and kept times belong to one commit, which prints the sums', async () => {
  let sent: unknown;
  const client = {
    setr: async (steps: unknown) => {
      sent = steps;
      return { txid: 't-1', version: 9, participants: 1, epoch: 3, sums: [0, 12] };
    },
  };
  const adds = ['--add', 'in stock=-1', '--add', 'a=b=2', '--ttl-if-new', 'a=b=1m'];
  const conditions = ['--if-not-negative', 'in stock', '--if', 'price=4'];
  const argv = ['setr', 'cart', 'x', '--keep-ttl', ...conditions, ...adds];
  const { stdout } = await kvsClient(argv, { client });
  expect(sent).toEqual([
    { key: 'cart', value: 'x', keepTtl: true },
    { key: 'in stock', add: -1, ifNotNegative: true },
    { key: 'a=b', add: 2, ttlIfNewMs: 60_000 },
    { key: 'price', check: true, ifVersion: 4 },
  ]);
  expect(stdout.split('\n').slice(1)).toEqual(['in\\x20stock 0', 'a=b 12', '']);
  expect(JSON.parse((await kvsClient([...argv, '-o', 'json'], { client })).stdout).sums).toEqual([
    { key: 'in stock', value: '0' },
    { key: 'a=b', value: '12' },
  ]);
});

test.each([
  ['73', { key: 's' }],
  ['ff', { key_base64: '/w==' }],
])('setr: in JSON, a refusal has the key %s of its step', async (hex, field) => {
  const key = Buffer.from(hex, 'hex');
  const refusal = Object.assign(KvsError.ofCode(Code.ConditionNotMet, 'no'), { key });
  const client = { setr: () => Promise.reject(refusal) };
  const argv = ['--key-format', 'hex', '-o', 'json', 'setr', '--add', `${hex}=-1`];
  const { code, stderr } = await kvsClient(argv, { client });
  expect(code).toBe(4);
  expect(JSON.parse(stderr).error).toMatchObject({ code: 'CONDITION_NOT_MET', ...field });
});

test('set --keep-ttl keeps the time to live, and claims no former version', async () => {
  let sent: unknown;
  const set = async (_key: string, _value: string, options: unknown) => {
    sent = options;
    return WRITTEN;
  };
  const argv = ['set', 'a', '1', '--keep-ttl', '-o', 'json'];
  const { stdout } = await kvsClient(argv, { client: { set } });
  expect(sent).toEqual({ keepTtl: true });
  expect(JSON.parse(stdout)).toEqual({ key: 'a', version: '7', ...ORIGIN });
});

describe('add', () => {
  const calls: unknown[][] = [];
  const client = {
    add: (...args: unknown[]) => {
      calls.push(args);
      return Promise.resolve({
        value: -4,
        version: 7,
        ttlMs: 0,
        epoch: 3,
        bucket: 12,
        server: 's',
      });
    },
  };

  test('prints the sum, and its fields in JSON', async () => {
    expect(await kvsClient(['add', 'n'], { client })).toMatchObject({ code: 0, stdout: '-4\n' });
    const limited = ['add', 'n', '-5', '--ttl-if-new', '1m', '-o', 'json'];
    const { stdout } = await kvsClient(limited, { client });
    expect(JSON.parse(stdout)).toEqual({ key: 'n', value: '-4', version: '7', ttl_ms: 0 });
    expect(calls).toEqual([
      ['n', 1, {}],
      ['n', -5, { ttlIfNewMs: 60_000 }],
    ]);
  });

  test.each(['x', '1.5', '', '9007199254740992'])('refuses to add "%s"', async (number) => {
    expect(await kvsClient(['add', 'n', number], { client })).toMatchObject({ code: 2 });
  });
});

test('a full disk is not a fault of the program', () => {
  const error = Object.assign(new Error('no space left'), { code: 'ENOSPC', syscall: 'write' });
  expect(failureOf(error)).toMatchObject({ code: 'DISK_FULL', hint: 'free up disk space' });
});
