// What holds for every command of kvs-client: found by walking through all of them.
import { Command } from 'commander';
import { describe, expect, test } from '@jest/globals';

import { addCommands } from '../../src/cli/client/client-main.js';
import type { Surroundings } from '../../src/cli/client/session.js';
import { printable } from '../../src/cli/output.js';
import { kvsClient, WRITTEN } from './support.js';

const SECRET = '-----BEGIN PRIVATE KEY-----\nMII2\n-----END PRIVATE KEY-----\n';
const LINE = /BEGIN|MII2/;

const program = new Command('kvs-client');
addCommands(program, {} as Surroundings);

function leavesOf(command: Command, path: readonly string[]): [string, Command][] {
  if (command.commands.length === 0) return [[path.join(' '), command]];
  return command.commands.flatMap((one) => leavesOf(one, [...path, one.name()]));
}

const leaves = leavesOf(program, []);

test('the environment sets no option of a single command', () => {
  expect(leaves.length).toBeGreaterThan(25);
  const set = leaves.flatMap(([path, { options }]) =>
    options.filter(({ envVar }) => envVar !== undefined).map(({ long }) => `${path} ${long}`),
  );
  expect(set).toEqual([]);
});

test('KVS_DEL deletes nothing', async () => {
  const commits: unknown[] = [];
  const client = {
    setr: (writes: unknown) => {
      commits.push(writes);
      return Promise.resolve({ ...WRITTEN, txid: 't', participants: 1 });
    },
  };
  process.env['KVS_DEL'] = 'b';
  try {
    expect(await kvsClient(['setr', 'a', '1'], { client } as never)).toMatchObject({ code: 0 });
  } finally {
    delete process.env['KVS_DEL'];
  }
  expect(commits).toEqual([[{ key: 'a', value: '1' }]]);
});

test.each(leaves)('%s: usage errors do not repeat arguments', async (path, command) => {
  const names = path.split(' ');
  const wrong = [
    [...names, 'a', SECRET],
    [...names, 'a', 'b', 'c', 'd', 'e', SECRET.slice(5)],
    [...names, `--frob=${SECRET}`],
    ...command.options
      .filter(({ required, parseArg }) => required && parseArg !== undefined)
      .map(({ long }) => [...names, 'a', 'b', long ?? '', SECRET]),
  ];
  for (const argv of wrong) {
    const { stderr } = await kvsClient(argv);
    expect(stderr).not.toMatch(LINE);
  }
});

test.each([
  ['a private key as a value', ['set', 'key', SECRET], 'write -- before'],
  ['a wrong name of an option', ['set', 'a', 'b', '--tll', '5s'], 'did you mean --ttl?'],
  ['a value for an option', ['set', 'a', 'b', '--ttl', SECRET], '--ttl <duration>'],
  ['a value for an argument', ['expire', 'a', SECRET.slice(5)], ": argument 'duration' is invalid"],
  ['a missing argument', ['namespace', 'create'], 'see kvs-client namespace create --help'],
  ['a value for a command', [SECRET.slice(5)], 'unknown command'],
  ['an odd number of values', ['setr', 'a', 'my', 'MII2'], 'the last key has no value'],
  ['a value in a condition', ['setr', 'a', 'b', '--if', 'a=MII2'], 'KEY=VERSION'],
])('%s is refused without it', async (_name, argv, hint) => {
  const { code, stderr } = await kvsClient(argv);
  expect(code).toBe(2);
  expect(stderr).toContain(hint);
  expect(stderr).not.toMatch(LINE);
  expect(stderr.trimEnd()).not.toContain('\n');
});

test('after -- a value may begin with "-"', async () => {
  const values: unknown[] = [];
  const client = {
    set: (_: unknown, value: unknown) => {
      values.push(value);
      return Promise.resolve(WRITTEN);
    },
  };
  const { code } = await kvsClient(['set', '--', 'key', SECRET], { client } as never);
  expect({ code, values }).toEqual({ code: 0, values: [SECRET] });
});

describe.each(leaves)('%s', (path, command) => {
  const names = path.split(' ');

  test('a key or value that looks like a flag gives no exit code 0 without the effect', async () => {
    const flags = ['--version', '-V', '--help', '-h', '-o'];
    for (const words of [...flags.map((flag) => ['1', flag]), ['-h', '1'], ['--version']]) {
      const { code, stdout } = await kvsClient([...names, ...words]);
      expect({ words, code, stdout }).toEqual({ words, code: 2, stdout: '' });
    }
    const help = await kvsClient([...names, '--help']);
    expect(help).toMatchObject({ code: 0, stdout: expect.stringContaining(command.name()) });
  });
});

test.each([
  [['set', 'k\uFFFD', 'v'], 'argument 2 is not UTF-8'],
  [['set', 'k', 'v\uFFFD'], 'argument 3 is not UTF-8'],
  [['txn', '--do', 'put k\uFFFD v'], 'argument 3 is not UTF-8'],
  [['--namespace', 'carts', 'backup', 'file'], '`backup` does not use --namespace'],
  [['restore', 'file', '--as', 'carts'], '--as requires --namespace'],
  [['--key-format', 'hex', 'elect', '00', 'v'], '`elect` does not use --key-format'],
  [['view', '--watch', 'change', '--servers', '1'], '`view change` does not use --watch'],
  [['lock', '--ttl', '5s', 'list'], '`lock list` does not use --ttl'],
  [['lock', 'name', 'sort', '-o', 'json'], 'write -- before the command to run'],
  [['call', 'KeyValueService', '{}'], 'SERVICE/METHOD'],
  [['backup', 'gs://bucket/key'], 'gs:// is not supported'],
  [['backup', 's3:/bucket/key'], 's3://BUCKET/KEY'],
  [['backup', 's3:///key'], 's3://BUCKET/KEY'],
  [['backup', 's3://bucket/key', '--keep', '3'], '--keep needs a folder'],
  [['backup', '-', '--keep', '3'], '--keep needs a folder'],
  [['backup', '/', '--keep', '0'], 'from 1'],
  [['backup', 'verify', '/', '--keep', '3'], '`backup verify` does not use --keep'],
  [['import-etcd', 'https://root:secret@host'], 'the endpoints are malformed'],
  [['import-etcd', 'https://one,http://other'], 'the endpoints are malformed'],
  [['restore', 'https://host/file'], 'https:// is not supported'],
])('%j is refused before anything is sent', async (argv, why) => {
  const told = await kvsClient(argv);
  expect(told).toMatchObject({ code: 2, targets: [], stderr: expect.stringContaining(why) });
});

test('lines of a shell and variables that are not UTF-8 are refused', async () => {
  const refusal = { code: 2, targets: [], stderr: expect.stringContaining('is not UTF-8') };
  const stdin = Buffer.from('set k\xff v\n', 'latin1');
  expect(await kvsClient(['shell'], { stdin })).toMatchObject(refusal);
  process.env['KVS_TOKEN_FILE'] = 'token\uFFFD';
  try {
    expect(await kvsClient(['get', 'k'])).toMatchObject(refusal);
  } finally {
    delete process.env['KVS_TOKEN_FILE'];
  }
});

test('keys that differ in bytes which are not UTF-8 are printed differently', () => {
  const keys = ['6bff', '6bfe', 'c3a4e282', '80f09f9491'].map((hex) => Buffer.from(hex, 'hex'));
  expect(keys.map(printable)).toEqual(['k\\xff', 'k\\xfe', 'ä\\xe2\\x82', '\\x80🔑']);
});
