import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { constants } from 'node:os';
import process from 'node:process';
import { setTimeout as sleep } from 'node:timers/promises';

import { CommandError } from '../exit-code.js';
import { END_MS, MARK, ProcessTree, Watchdog } from './process-tree.js';

const LOOK_MS = 50;
const LEFT_MS = 1000;
/** Time that a program has to restore the terminal after Ctrl-Z, ms. */
const SUSPEND_MS = 100;
/**
 * Signals that terminate a process by default and do not report a fault of its own, except SIGINT.
 */
const ENDING = (
  [
    'SIGHUP',
    'SIGQUIT',
    'SIGABRT',
    'SIGUSR1',
    'SIGUSR2',
    'SIGALRM',
    'SIGTERM',
    'SIGSTKFLT',
    'SIGXCPU',
    'SIGVTALRM',
    'SIGPROF',
    'SIGIO',
    'SIGPWR',
    'SIGSYS',
    'SIGTRAP',
  ] as const
).filter((name) => name in constants.signals && (name !== 'SIGPROF' || !isProfiled()));

export interface ProgramOptions {
  /** Variables in addition to those of this process. */
  readonly env: Readonly<Record<string, string>>;
  /** Its standard input; if absent, that of this process. */
  readonly input?: Uint8Array;
  /** Aborted by Ctrl-C, which in `kvs-client shell` is no signal. */
  readonly interrupted?: AbortSignal;
  /** Aborted when the lock of the program is lost. None of its processes may outlive that lock. */
  readonly lost?: AbortSignal;
  /** Called if processes of the program are still awaited a second after it has exited. */
  readonly onLeftBehind?: () => void;
}

/**
 * Passes the signals of this process on to a program, and terminates the program if its lock is
 * lost.
 */
class Supervisor {
  private tree: ProcessTree | null = null;
  private readonly received = new Set<NodeJS.Signals>();
  private killing: NodeJS.Timeout | undefined;

  /** Listens before the program starts, so that no signal terminates this process in between. */
  constructor(private readonly options: ProgramOptions) {
    for (const name of ['SIGINT', ...ENDING]) process.on(name, this.forward);
    process.on('SIGTSTP', this.suspend);
    options.interrupted?.addEventListener('abort', this.interrupt);
    options.lost?.addEventListener('abort', this.terminate);
  }

  /** Resolves to the exit code of the program when it and the processes that count have exited. */
  async run(child: ChildProcess, tree: ProcessTree): Promise<number> {
    const { received, options } = this;
    this.tree = tree;
    if (options.lost?.aborted === true) this.terminate();
    const [status, killedBy] = (await once(child, 'exit')) as [number | null, NodeJS.Signals];
    const code = status ?? 128 + constants.signals[killedBy];
    if (options.lost === undefined && received.size === 0) return code;
    for (let ms = 0; tree.hasOthers; ms += LOOK_MS) {
      if (ms === LEFT_MS) options.onLeftBehind?.();
      // Background processes of a shell script ignore the signals of the keyboard.
      if (received.has('SIGINT') || received.has('SIGQUIT')) {
        if (!received.has('SIGTERM')) this.forward('SIGTERM');
      }
      await sleep(LOOK_MS);
    }
    return code;
  }

  close(): void {
    this.tree = null;
    clearTimeout(this.killing);
    for (const name of ['SIGINT', ...ENDING]) process.off(name, this.forward);
    process.off('SIGTSTP', this.suspend);
    this.options.interrupted?.removeEventListener('abort', this.interrupt);
    this.options.lost?.removeEventListener('abort', this.terminate);
  }

  private readonly forward = (name: NodeJS.Signals): void => {
    this.received.add(name);
    // The terminal has sent these to the program, too.
    if ((name === 'SIGINT' || name === 'SIGQUIT') && this.tree?.isInForeground === true) return;
    this.tree?.signal(name);
    // A stopped process would not act on it.
    if (name === 'SIGTERM' || name === 'SIGHUP') this.tree?.signal('SIGCONT');
  };

  private readonly interrupt = (): void => {
    // If a signal is the cause, its other listeners come first.
    setImmediate(() => {
      if (this.received.has('SIGINT')) return;
      this.received.add('SIGINT');
      this.tree?.signal('SIGINT');
    });
  };

  private readonly terminate = (): void => {
    this.forward('SIGTERM');
    this.killing = setTimeout(() => this.tree?.signal('SIGKILL'), END_MS);
  };

  /** Stops the program with this process, because a stopped process renews no lease. */
  private readonly suspend = (): void => {
    setTimeout(() => {
      this.tree?.signal('SIGSTOP');
      process.kill(process.pid, 'SIGSTOP');
      // After SIGCONT. The timer that handles an expired lease runs before this one.
      setTimeout(() => this.tree?.signal('SIGCONT'), LOOK_MS);
    }, SUSPEND_MS);
  };
}

/**
 * Runs a program, passes signals on to it, and does not exit before it. Resolves to its exit code,
 * or to 128 and the number of the signal that terminated it. See docs/command-line.md.
 */
export async function runProgram(
  [program = '', ...args]: readonly string[],
  options: ProgramOptions,
): Promise<number> {
  const { env, input, lost } = options;
  // A program that uses the terminal must stay in the group that may read from it.
  const isApart = input !== undefined || !process.stdin.isTTY;
  const supervisor = new Supervisor(options);
  const watchdog = lost === undefined ? null : new Watchdog();
  try {
    let child: ChildProcess;
    try {
      child = spawn(program, args, {
        stdio: [input === undefined ? 'inherit' : 'pipe', 'inherit', 'inherit'],
        env: { ...process.env, ...env, [MARK]: '1' },
        detached: isApart,
      });
      if (child.pid === undefined) await once(child, 'spawn');
    } catch (error) {
      const { code, message } = error as NodeJS.ErrnoException;
      const exitCode = code === 'ENOENT' || program === '' ? 127 : 126;
      const what = `cannot run ${program}: ${message}`;
      throw new CommandError('NO_PROGRAM', what, 'check its name and permissions', exitCode);
    }
    const tree = new ProcessTree(child, isApart);
    watchdog?.watch(tree);
    // A program that does not read its input may exit before it is written.
    child.stdin?.on('error', () => undefined);
    child.stdin?.end(input);
    return await supervisor.run(child, tree);
  } finally {
    watchdog?.dismiss();
    supervisor.close();
  }
}

/**
 * Aborts `work` on a signal other than SIGINT. When the work has finished, `onEnded` gets the
 * signal, and by default terminates this process with it.
 */
export async function unlessEnded<T>(
  work: (ends: AbortSignal) => Promise<T>,
  onEnded = (name: NodeJS.Signals): void => void process.kill(process.pid, name),
): Promise<T> {
  const ends = new AbortController();
  let by: NodeJS.Signals | null = null;
  const end = (name: NodeJS.Signals): void => {
    by = name;
    ends.abort();
  };
  for (const name of ENDING) process.on(name, end);
  try {
    return await work(ends.signal);
  } finally {
    for (const name of ENDING) process.off(name, end);
    if (by !== null) onEnded(by);
  }
}

/** True if the profiler of Node.js uses SIGPROF. */
function isProfiled(): boolean {
  return process.execArgv.some((option) => /^--(cpu-)?prof/.test(option));
}
