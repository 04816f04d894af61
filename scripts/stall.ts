// Runs a command, and stops one of its kvs daemons, or all of its processes, for about 0.4 s every
// second or two, as an overloaded host does. Tests that fail then rely on a fast machine, or show a
// fault. Used by `make test STALLS=1`.
import { execFileSync, spawn } from 'node:child_process';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';

interface Process {
  readonly pid: number;
  readonly parent: number;
  readonly state: string;
  readonly line: string;
}

const [command = '', ...args] = process.argv.slice(2);
const child = spawn(command, args, { stdio: 'inherit' });
let stopped: Process[] = [];

child.once('exit', (code) => process.exit(code ?? 1));
for (const name of ['SIGINT', 'SIGTERM'] as const) process.once(name, () => child.kill(name));
process.once('exit', () => send('SIGCONT'));

for (;;) {
  await pause(between(500, 2000));
  const all = running();
  const daemons = all.filter(({ line }) => /kvs-(?:server|viewleader)/.test(line));
  const at = Math.floor(between(0, daemons.length));
  stopped = Math.random() < 0.3 ? all : daemons.slice(at, at + 1);
  send('SIGSTOP');
  await pause(between(320, 520));
  send('SIGCONT');
  stopped = [];
}

/** Returns the descendants of the command, except those that a test has stopped itself. */
function running(): Process[] {
  const table = execFileSync('ps', ['-A', '-ww', '-o', 'pid=,ppid=,state=,args=']).toString();
  const all = table.split('\n').map((line) => {
    const [pid, parent, state = ''] = line.trim().split(/\s+/);
    return { pid: Number(pid), parent: Number(parent), state, line };
  });
  const below = (pid: number): Process[] =>
    all.filter(({ parent }) => parent === pid).flatMap((one) => [one, ...below(one.pid)]);
  return below(child.pid!).filter(({ state }) => !state.startsWith('T'));
}

function send(signal: NodeJS.Signals): void {
  for (const { pid } of stopped) {
    try {
      process.kill(pid, signal);
    } catch {
      // The process has ended meanwhile.
    }
  }
}

function between(least: number, most: number): number {
  return least + Math.random() * (most - least);
}
