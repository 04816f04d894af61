import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import process from 'node:process';

import { expect, test } from '@jest/globals';

import { MARK, Watchdog } from '../../src/cli/client/process-tree.js';
import { runProgram } from '../../src/cli/client/run-program.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { temporaryDirectory } from '../storage/support.js';

/** Returns the state of a process as proc(5) names it; one that is gone counts as a zombie. */
function stateOf(pid: number): string {
  try {
    return /\) (.)/.exec(readFileSync(`/proc/${pid}/stat`, 'utf8'))![1]!;
  } catch {
    return 'Z';
  }
}

function isAlive(pid: number): boolean {
  return stateOf(pid) !== 'Z';
}

function until(what: string, holds: () => boolean): Promise<unknown> {
  return waitFor(what, 20_000, () => Promise.resolve(holds()));
}

/** Runs a script under a lock in another process. The script first prints a process id. */
async function holding(script: string) {
  const holder = spawn(process.execPath, ['test/cli/fake-holder.js', 'sh', '-c', script]);
  const exited = once(holder, 'exit');
  let output = '';
  holder.stdout.on('data', (text) => (output += text));
  await until('the script to start', () => output.includes('\n'));
  return { holder, exited, pid: Number.parseInt(output), output: () => output };
}

test('a program that is ended takes the processes with it that it has started', async () => {
  const file = join(await temporaryDirectory(), 'pid');
  const ends = new AbortController();
  const script = `sleep 600 & echo $! > ${file}.new; mv ${file}.new ${file}; wait`;
  const options = { env: {}, input: new Uint8Array(), lost: ends.signal };
  const run = runProgram(['sh', '-c', script], options);
  let pid = 0;
  await waitFor('the script to start a process', 10_000, async () => {
    pid = Number(await readFile(file, 'utf8').catch(() => '0'));
    return pid > 0;
  });
  expect(isAlive(pid)).toBe(true);
  ends.abort();
  expect(await run).toBe(128 + 15);
  await waitFor('the process to end', 10_000, () => Promise.resolve(!isAlive(pid)));
});

test('signals are passed on, and the program decides when it ends', async () => {
  const names = ['HUP', 'INT', 'QUIT', 'USR1', 'USR2', 'ALRM', 'TERM'] as const;
  const traps = names.map((name) => `trap 'echo ${name}' ${name};`).join('');
  const { holder, exited, output } = await holding(
    `${traps} echo $$; until read line; do :; done; sleep 2.5; exit 3`,
  );
  for (const name of names) {
    holder.kill(`SIG${name}`);
    await until(name, () => output().endsWith(`${name}\n`));
  }
  // From here the program needs longer than it would have after the loss of its lock.
  holder.stdin.write('stop\n');
  expect(await exited).toEqual([3, null]);
  expect(output().trim().split('\n').slice(1)).toEqual(names);
});

test.each([
  ['SIGTERM', 143],
  ['SIGINT', 130],
] as const)('after %s a background process has its time to stop', async (name, code) => {
  const service = 'trap "sleep 0.3; exit" TERM; echo $$; while :; do sleep 0.1; done';
  const { holder, exited, pid } = await holding(`sh -c '${service}' & wait`);
  holder.kill(name);
  expect(await exited).toEqual([code, null]);
  expect(isAlive(pid)).toBe(false);
});

test('a program that ignores SIGTERM does not outlive a holder that is killed', async () => {
  const { holder, pid } = await holding('trap "" TERM; sleep 600 & echo $!; wait');
  holder.kill('SIGKILL');
  await until('the process to end', () => !isAlive(pid));
  expect(isAlive(pid)).toBe(false);
});

test('the watchdog finds a program whose holder died before it could name it', async () => {
  const watchdog = new Watchdog();
  const env = { ...process.env, [MARK]: '1' };
  const program = spawn('sleep', ['30'], { env, detached: true, stdio: 'ignore' });
  const exited = once(program, 'exit');
  watchdog['shell'].stdin?.end();
  expect(await exited).toEqual([null, 'SIGTERM']);
  watchdog.dismiss();
});

test('a program stops and continues with its holder', async () => {
  const { holder, exited, pid } = await holding('echo $$; read line');
  holder.kill('SIGTSTP');
  await until('both to stop', () => stateOf(pid) === 'T' && stateOf(holder.pid!) === 'T');
  holder.kill('SIGCONT');
  holder.stdin.write('stop\n');
  expect(await exited).toEqual([0, null]);
});

test.each([
  ['no-such-program', 127],
  ['', 127],
  ['/dev/null', 126],
  ['/dev/null/below', 126],
])('"%s" cannot be run: exit code %d', async (program, exitCode) => {
  await expect(runProgram([program], { env: {} })).rejects.toMatchObject({ exitCode });
});
