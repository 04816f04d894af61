// Advice works when it is followed (U1). Each situation takes a command from the output, runs it as
// it is printed, and must end by that. They follow each other in one folder, with default settings.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, beforeAll, expect, test } from '@jest/globals';

import { wordsOf } from '../../src/cli/shell/words.js';
import { environment, waitFor } from '../../src/embedded/daemon.js';
import { BIN } from '../../src/embedded/programs.js';
import { freePort } from '../../src/tools/harness/free-port.js';
import { runClient } from '../support/command-line.js';
import { ANY, ANY_TEXT, patternOf, summaryPatternOf } from '../support/reports.js';

const WAIT_MS = 60_000;
const OK = /^health +ok$[^]*^view change +none$/m;

// The name needs quotes in a command.
const folder = mkdtempSync(join(tmpdir(), "kvs user's "));
const started: { readonly child: ChildProcess; readonly line: string; output: string }[] = [];
let leader = '';

beforeAll(async () => void (leader = `127.0.0.1:${await freePort()}`));
afterAll(async () => {
  await end(/^/);
  rmSync(folder, { recursive: true, force: true });
});

/** Starts a daemon from a line for a shell. */
function start(line: string): void {
  const script = `program=$1; shift; exec "$NODE" "$BIN/$program.js" "$@"`;
  const env = environment({ NODE: process.execPath, BIN, KVS_HTTP: '127.0.0.1:0' });
  const child = spawn('sh', ['-c', `set -- ${line}; ${script}`], { cwd: folder, env });
  const one = { child, line, output: '' };
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (part) => (one.output += part));
  }
  started.push(one);
}

/** Ends the daemons whose command lines match. */
async function end(pattern: RegExp, signal: NodeJS.Signals = 'SIGKILL'): Promise<void> {
  const ending = started.filter(({ line, child }) => pattern.test(line) && child.kill(signal));
  await Promise.all(ending.map(({ child }) => once(child, 'exit')));
}

/** Runs a line of `kvs-client`, which finds the cluster only if the line names it. */
async function client(line: string): Promise<string> {
  const nowhere = { leaderAddress: '127.0.0.1:1', certsDir: undefined };
  const { code, stdout, stderr } = await runClient(nowhere, wordsOf(line).slice(1));
  return `${stdout}${stderr}exit code ${code}`;
}

type Look = () => Promise<string> | string;

const command = (line: string) => () => client(`kvs-client --leader ${leader} ${line}`);
const status = command('status');
const lastDaemon: Look = () => started.at(-1)!.output;

async function succeeds(line: string): Promise<void> {
  expect(await command(line)()).toMatch(/exit code 0$/);
}

async function until(look: Look, pattern: RegExp): Promise<string> {
  let text = '';
  const isShown = async (): Promise<boolean> => {
    text = await look();
    expect(text).not.toMatch(/0 of 0 replicas|no server is up[^]*buckets take (reads and )?writes/);
    return pattern.test(text);
  };
  await waitFor(String(pattern), WAIT_MS, isShown, 250).catch((error: Error) => {
    throw new Error(`${error.message}\n${text}`);
  });
  return text;
}

const MEMBERS = new Map([1, 2, 3, 4, 5].map((server) => [server, { address: ANY_TEXT }]));

function tooFew(present: number, drained = 0, servers: number[] = []): string {
  const counts = { buckets: ANY, wanted: 3, minInSync: 2, present, drained };
  return patternOf({ kind: 'too-few-servers', ...counts, servers, mayLower: true }, MEMBERS);
}

function awaited(server: number, replacedInMs: number): string {
  const outlook = { replacedInMs, isIrreplaceable: replacedInMs === Infinity };
  return patternOf({ kind: 'awaits-servers', servers: [server], ...outlook }, MEMBERS);
}

/** By default, the last of three copies takes no writes, however long the others stay away. */
const READ_ONLY = patternOf(
  {
    kind: 'buckets-read-only',
    buckets: ANY,
    servers: [2, 3],
    copies: 1,
    isCopying: false,
    replacedInMs: Infinity,
    degradedInMs: Infinity,
  },
  MEMBERS,
);
const NEVER_HEARD = summaryPatternOf(
  {
    kind: 'server-missing',
    server: 1,
    silentMs: Infinity,
    removal: 'none',
    replacedInMs: Infinity,
    isIrreplaceable: false,
  },
  MEMBERS,
);
const NEARLY_FULL = summaryPatternOf({
  kind: 'quota',
  namespace: 'default',
  bytes: ANY,
  maxBytes: 2 ** 20,
  isFull: false,
  isOrdered: false,
});

interface Situation {
  /** Absent: the former situation has led to this one. */
  readonly cause?: () => unknown;
  /** Default: `status`. */
  readonly look?: Look;
  readonly says: RegExp | string;
  /** Selects the advised commands to run. */
  readonly follow: RegExp;
  /** What shows the end. Default: `status` reports health. */
  readonly ends?: readonly [Look, RegExp];
}

const SITUATIONS: Readonly<Record<string, Situation>> = {
  'a server starts before the view leader': {
    cause: () => start(`kvs-server --leader ${leader}`),
    look: lastDaemon,
    says: /waiting for the view leader.*--listen.*\n/,
    follow: /^kvs-viewleader/,
    ends: [status, /1 up[^]*all buckets take reads and writes/],
  },
  'a second server starts in the same folder': {
    cause: () => start(`kvs-server --leader ${leader}`),
    look: lastDaemon,
    says: /IN_USE.*--data-dir.*\n/,
    follow: /^kvs-server/,
    ends: [status, /2 up/],
  },
  'there are fewer servers than replicas': {
    cause: () => succeeds('set greeting hello'),
    says: tooFew(2),
    follow: /^kvs-server/,
  },
  'one of three servers is killed': {
    cause: () => end(/server-3/),
    says: `view change +waits: ${awaited(3, Infinity)}`,
    follow: /^kvs-server/,
  },
  'two of three servers are killed': {
    cause: () => end(/server-[23]/),
    says: `1 up, 2 down[^]*${READ_ONLY}`,
    follow: /^kvs-server/,
  },
  'all servers are killed': {
    cause: () => end(/^kvs-server/),
    says: /no server is up[^]*0 up, 3 down/,
    follow: /^kvs-server/,
  },
  'all processes are killed': {
    cause: () => end(/^/),
    says: /connection refused(?!.*--dev)/,
    follow: /^kvs-viewleader/,
    ends: [status, /^cluster/],
  },
  'only the view leader has started again': {
    says: `0 up, 3 down[^]*${NEVER_HEARD}`,
    follow: /^kvs-server/,
  },
  'two servers join while rebalancing is paused': {
    cause: async () => {
      await succeeds('rebalance pause');
      for (const number of [4, 5]) {
        start(`kvs-server --leader ${leader} --data-dir kvs-server-${number}`);
        await until(lastDaemon, /^ready/m);
      }
    },
    look: command('rebalance status'),
    says: patternOf({ kind: 'rebalance-paused', buckets: ANY }),
    follow: /resume/,
  },
  'one of five servers is gone for good': {
    cause: () => end(/server-5/),
    look: command('rebalance status'),
    says: awaited(5, ANY).replace('\\d+', '(2\\d\\d|300)'),
    follow: /remove/,
  },
  'a server that runs is to be removed': {
    look: command('server remove 4'),
    says: /SERVER_IS_UP/,
    follow: /drain/,
    ends: [status, /health +ok[^]*4 up \(1 drained\)/],
  },
  'too many servers are drained': {
    cause: () => succeeds('server drain 3'),
    says: tooFew(2, 2, [3]),
    follow: /--undo/,
  },
  'the last server but one is to be drained': {
    cause: () => succeeds('server drain 3'),
    look: command('server drain 2'),
    says: /TOO_FEW_SERVERS/,
    follow: /settings/,
    ends: [command('server drain 2'), /is drained/],
  },
  'one server is left, with the default settings': {
    cause: async () => {
      await end(/server-[234]/, 'SIGTERM');
      await succeeds('settings set min-in-sync=2');
    },
    says: `1 up, 0 down[^]*${tooFew(1)}`,
    follow: /settings/,
  },
  'replicas are set below min-in-sync': {
    cause: () => succeeds('settings set replicas=3 min-in-sync=2'),
    look: command('settings set replicas=1'),
    says: /INVALID/,
    follow: /settings/,
  },
  'a namespace is nearly full': {
    cause: async () => {
      await succeeds(`set large ${'x'.repeat(900_000)}`);
      await succeeds('namespace set default --max-size 1MiB');
    },
    says: NEARLY_FULL,
    follow: /namespace set/,
  },
  'the only server is stopped': {
    cause: () => end(/^kvs-server/, 'SIGTERM'),
    says: /no server is up(?![^]*server remove)/,
    follow: /^kvs-server/,
    ends: [command('get greeting'), /^hello/],
  },
  'a new view leader has no server': {
    cause: async () => {
      await end(/^/);
      start(`kvs-viewleader --listen ${leader} --data-dir another`);
    },
    says: patternOf({ kind: 'no-servers' }),
    follow: /^kvs-server/,
    ends: [command('set greeting hello'), /exit code 0$/],
  },
};

let isOnCourse = true;

test.each(Object.entries(SITUATIONS))(
  '%s',
  async (_, { cause, look = status, says, follow, ends = [status, OK] as const }) => {
    if (!isOnCourse) throw new Error('an earlier situation has not ended');
    isOnCourse = false;
    await cause?.();
    const text = await until(look, new RegExp(says));
    const advised = Array.from(text.matchAll(/`(kvs-[^`]+)`/g), (match) => match[1]!);
    const chosen = new Set(advised.filter((line) => follow.test(line)));
    if (chosen.size === 0) throw new Error(`no command like ${follow} in:\n${text}`);
    for (const line of chosen) {
      if (line.startsWith('kvs-client')) expect(await client(line)).toMatch(/exit code 0$/);
      else start(line);
    }
    await until(...ends);
    isOnCourse = true;
  },
  4 * WAIT_MS,
);
