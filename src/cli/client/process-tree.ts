import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import process from 'node:process';

import { readSystemFile } from '../../runtime/system-files.js';

/** Time that processes have between SIGTERM and SIGKILL when their lock is lost, ms. */
export const END_MS = 2000;
/** Variable that marks the processes of a program, for when they have no known group. */
export const MARK = `KVS_PARENT_${process.pid}`;
const HAS_PROC = existsSync('/proc/self/stat');

/**
 * Reads the target of `kill`, and kills it if the input is closed. If this process dies between the
 * start of the program and naming it, the target is every process with the variable `MARK`.
 */
const WATCHDOG = `trap '' HUP INT QUIT TERM USR1 USR2
if read target; then read nothing; else sleep 0.1; fi
targets() { echo \${target:-$(grep -ls ${MARK}= /proc/[0-9]*/environ | cut -d/ -f3)}; }
kill -s TERM -- $(targets) || [ -z "$target" ] || exit
kill -s CONT -- $(targets)
sleep ${END_MS / 1000}
kill -s KILL -- $(targets)`;

/** Fields of /proc/PID/stat: see proc(5). */
interface Stat {
  readonly state: string;
  readonly group: number;
  /** The group that gets the signals of the terminal's keys. */
  readonly foreground: number;
}

/** A program and the processes that it has started, except those that left its process group. */
export class ProcessTree {
  /** The processes that were found last. Looking at them is cheaper than at all processes. */
  private found: number[] = [];

  constructor(
    private readonly child: ChildProcess,
    /** True if the processes have a group of their own. */
    readonly isApart: boolean,
  ) {}

  /** The first argument of kill(2): the group, or the program if it shares its group. */
  get target(): number {
    return this.isApart ? -this.child.pid! : this.child.pid!;
  }

  /** True if the terminal sends Ctrl-C to the processes, too. */
  get isInForeground(): boolean {
    const own = statOf(process.pid);
    return !this.isApart && own?.group === own?.foreground;
  }

  /** True while a process is left after the program has exited. Zombies do not count. */
  get hasOthers(): boolean {
    if (this.isApart && !kill(this.target, 0)) return false;
    if (!HAS_PROC) return this.isApart;
    const group = this.group;
    if (!this.found.some((pid) => this.isMember(pid, group))) this.found = this.members();
    return this.found.length > 0;
  }

  signal(name: NodeJS.Signals): void {
    if (this.isApart) kill(this.target, name);
    else {
      const others = this.members().filter((pid) => pid !== this.child.pid);
      this.child.kill(name);
      for (const pid of others) kill(pid, name);
    }
  }

  private get group(): number | undefined {
    return this.isApart ? this.child.pid : statOf(process.pid)?.group;
  }

  /** Returns the running processes; none on a system without /proc. */
  private members(): number[] {
    const { group } = this;
    if (!HAS_PROC) return [];
    const pids = readdirSync('/proc').map(Number);
    return pids.filter((pid) => pid > 0 && this.isMember(pid, group));
  }

  private isMember(pid: number, group: number | undefined): boolean {
    const stat = statOf(pid);
    if (stat === null || stat.group !== group || stat.state === 'Z') return false;
    return this.isApart || procFile(pid, 'environ').includes(`${MARK}=`);
  }
}

/**
 * A shell that kills a program if this process dies first, also by SIGKILL. It replaces
 * PR_SET_PDEATHSIG, which needs native code.
 */
export class Watchdog {
  private readonly shell = spawn('/bin/sh', ['-c', WATCHDOG], {
    stdio: ['pipe', 'ignore', 'ignore'],
    detached: true,
  });

  constructor() {
    // A system without a shell still runs the program.
    this.shell.on('error', () => undefined);
    this.shell.stdin?.on('error', () => undefined);
    this.shell.unref();
  }

  watch({ target }: ProcessTree): void {
    this.shell.stdin?.write(`${target}\n`);
  }

  dismiss(): void {
    this.shell.kill('SIGKILL');
    this.shell.stdin?.destroy();
  }
}

/** Returns false if there is no such process, or if it belongs to another user. */
function kill(target: number, name: NodeJS.Signals | 0): boolean {
  try {
    return process.kill(target, name);
  } catch {
    return false;
  }
}

/** Returns '' if the process is gone or hidden, or if the system has no /proc. */
function procFile(pid: number, name: string): string {
  return readSystemFile(`/proc/${pid}/${name}`);
}

function statOf(pid: number): Stat | null {
  const text = procFile(pid, 'stat');
  if (text === '') return null;
  const [state = '', , group, , , foreground] = text.slice(text.lastIndexOf(')') + 2).split(' ');
  return { state, group: Number(group), foreground: Number(foreground) };
}
