import { mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { setTimeout as pause } from 'node:timers/promises';

import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';

import { escaped, wordsOf } from '../../src/cli/shell/words.js';
import type { View } from '../../src/core/view/view.js';
import { kvsClient, type Told, WRITTEN } from './support.js';

const written: unknown[][] = [];
let closed = 0;
const client = {
  get: (key: unknown) =>
    Promise.resolve(key === 'none' ? null : { ...WRITTEN, value: Buffer.from(`value of ${key}`) }),
  set: (...call: unknown[]) => {
    written.push(call);
    return Promise.resolve(WRITTEN);
  },
  async *scan({ prefix }: { prefix: unknown }) {
    const keys = ['navaid/a b', 'other'].filter((key) => key.startsWith(String(prefix)));
    for (const key of keys) yield { ...WRITTEN, key: Buffer.from(key), value: Buffer.from('x') };
  },
  view: () =>
    Promise.resolve({
      namespaces: new Map([[1, { name: 'carts' }]]),
      parameters: {},
    } as never as View),
  watchView: () => () => undefined,
  close: () => void (closed += 1),
} as never;

describe('words', () => {
  test.each([
    [`set a  'b c' "d \\" e" f\\ g`, ['set', 'a', 'b c', 'd " e', 'f g']],
    [`a'b'"c" ''`, ['abc', '']],
    [`'{"key": "\\n"}'`, ['{"key": "\\n"}']],
    ['', []],
  ])('%s', (line, words) => expect(wordsOf(line)).toEqual(words));

  test('an open quote is refused; an escaped word is read unchanged', () => {
    expect(() => wordsOf(`get 'a`)).toThrow('unclosed quote');
    const word = `a b'"\\c`;
    expect(wordsOf(escaped(word))).toEqual([word]);
  });
});

describe('without a terminal', () => {
  test('runs all lines over one connection and ends with the first failure', async () => {
    closed = 0;
    const stdin = `# a comment\nget a\nget none\nfrob\nkvs-client set 'b c' d\nset a -\nexit\nget z`;
    const told = await kvsClient(['shell'], { client, stdin });
    expect(told).toMatchObject({ code: 3, stdout: 'value of a\nOK version 7\n' });
    expect(told.targets).toHaveLength(1);
    expect(closed).toBe(1);
    expect(written.pop()?.slice(0, 2)).toEqual(['b c', 'd']);
    expect(told.stderr.split('\n')).toEqual([
      expect.stringContaining('NOT_FOUND'),
      expect.stringContaining('unknown command'),
      expect.stringContaining('the shell reads its commands there'),
      '',
    ]);
  });

  test('a carriage return within a line belongs to it', async () => {
    const stdin = `set note 'a\rget none\rb'\r\nget a`;
    const told = await kvsClient(['shell'], { client, stdin });
    expect(told).toMatchObject({ code: 0, stdout: 'OK version 7\nvalue of a\n' });
    expect(written.pop()?.slice(0, 2)).toEqual(['note', 'a\rget none\rb']);
  });

  test('global options hold for all lines, and a line can replace them', async () => {
    process.env['KVS_TIMEOUT'] = '9s';
    const stdin = 'get a\nget a --timeout 2s -o text\nget a';
    const argv = ['--server', 'h:1', '--timeout', '3s', '-o', 'json', 'shell'];
    const told = await kvsClient(argv, { client, stdin });
    delete process.env['KVS_TIMEOUT'];
    expect(told.targets.map(({ timeoutMs }) => timeoutMs)).toEqual([3000, 2000, 3000]);
    expect(told.stdout).toMatch(/^\{.*\}\nvalue of a\n\{.*\}\n$/);
  });

  test('a shell in a shell is refused', async () => {
    const told = await kvsClient(['shell'], { client, stdin: 'shell\nget a' });
    expect(told).toMatchObject({ code: 2, stdout: 'value of a\n' });
  });
});

describe('on a terminal', () => {
  let state = '';
  beforeAll(() => {
    state = mkdtempSync(join(tmpdir(), 'kvs-shell-'));
    process.env['XDG_STATE_HOME'] = state;
  });
  afterAll(() => {
    delete process.env['XDG_STATE_HOME'];
    rmSync(state, { recursive: true });
  });

  /** Types each text after a pause, because several keys at once count as pasted. */
  async function type(...texts: string[]): Promise<Told> {
    const keyboard = new PassThrough();
    const told = kvsClient(['shell'], { client, keyboard });
    for (const text of texts) {
      await pause(100);
      keyboard.write(text);
    }
    return told;
  }

  test('Ctrl-C ends the command, then clears the line; Ctrl-D ends the shell', async () => {
    const told = await type('view --watch\r', '\x03', 'get x', '\x03', 'get a\r', '\x04');
    expect(told).toMatchObject({ code: 0, stdout: 'value of a\n' });
  });

  test('Tab completes commands, options, keys and namespaces', async () => {
    const tab = '\t';
    const told = await type('ge', tab, '\x15sca', tab, 'nav', tab, '--keys', tab, '\r', 'exit\r');
    expect(told.stdout).toBe('navaid/a b\n');
    const space = await type('--namesp', tab, 'c', tab, '\x03', 'exit\r');
    expect(space.stderr).toContain('carts ');
  });

  test('lines are kept for the next shell, unless they begin with a space', async () => {
    await type('get first\r', ' set hidden 1\r', 'exit\r');
    const file = join(state, 'kvs', 'history');
    expect(statSync(file).mode & 0o777).toBe(0o600);
    expect(readFileSync(file, 'utf8')).toMatch(/get first\n$/);
    expect((await type('\x1b[A', '\r', 'exit\r')).stdout).toBe('value of first\n');
  });
});
