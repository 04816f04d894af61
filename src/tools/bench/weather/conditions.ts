import { readFileSync } from 'node:fs';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';

import { AdvertisedRelay } from '../../harness/relay.js';
import type { Figures } from '../figures.js';
import { clock, finish, need, type Trial, warmLoad } from './trial.js';
import type { Third, Trio, Victim } from './trios.js';

/** The load runs before the fault begins, so that the fault meets operations in flight. */
const LEAD_MS = 200;
const LINK_DELAY_MS = 750;
/** The log of kvs is opened with `O_DSYNC`, so its writes are its flushes. */
const FLUSHES = 'fsync,fdatasync,pwrite64,pwritev';
/**
 * Stops a process at each flush and, by a seccomp filter, at no other system call. The flush
 * continues when strace runs. `-D` leaves the traced program the child of this process.
 */
const TRACED = `strace -D -f -qq --seccomp-bpf -o /dev/null -e trace=${FLUSHES}`.split(' ');

interface Scene {
  readonly trial: Trial;
  readonly trio: Trio;
  readonly third: Third;
}

/** A fault of one member, which lasts until the end of the trial. */
interface Condition {
  readonly prepare?: (trial: Trial) => Third | Promise<Third>;
  readonly role: 'primary' | 'secondary';
  readonly begin: (victim: Victim, scene: Scene) => void;
}

const kill: Condition['begin'] = (victim) => victim.signal('SIGKILL');
const stutter: Condition['begin'] = (victim, { trial }) => throttle(trial, victim, 300, 700);

export const CONDITIONS = {
  calm: { role: 'primary', begin: () => undefined },
  'stutter: a secondary pauses 300 ms of each second': { role: 'secondary', begin: stutter },
  'brief: a secondary pauses 60 ms of each second': {
    role: 'secondary',
    begin: (victim, { trial }) => throttle(trial, victim, 60, 940),
  },
  'slow: a secondary runs 5 ms of every 50': {
    role: 'secondary',
    begin: (victim, { trial }) => throttle(trial, victim, 45, 5),
  },
  'disk: a secondary flushes only every 100 ms': {
    role: 'secondary',
    prepare: () => {
      need('strace');
      return { prefix: TRACED };
    },
    begin: (victim, { trial }) => throttle(trial, tracerOf(victim), 100, 1),
  },
  'link: the link of a secondary has 750 ms of delay': {
    role: 'secondary',
    prepare: async ({ defer }) => {
      const relay = await AdvertisedRelay.open();
      defer(() => relay.close());
      return { relay };
    },
    begin: (_, { trio, third }) => void (third.relay!.delayMs[trio.way] = LINK_DELAY_MS),
  },
  'kill: a secondary is killed': { role: 'secondary', begin: kill },
  'primary-kill: the primary is killed': { role: 'primary', begin: kill },
  'primary-stutter: it pauses 300 ms of each second': { role: 'primary', begin: stutter },
} satisfies Record<string, Condition>;

/** Measures the steady load on a new cluster of either system under one condition. */
export async function underCondition(
  trial: Trial,
  start: (trial: Trial, third: Third) => Promise<Trio>,
  { prepare, role, begin }: Condition,
  seconds: number,
): Promise<Figures> {
  const third = (await prepare?.(trial)) ?? {};
  const trio = await start(trial, third);
  const load = await warmLoad(trial, trio.client);
  const victim = await trio.victim(role);
  load.start();
  await pause(LEAD_MS);
  trial.note(`${clock()} the condition begins`);
  begin(victim, { trial, trio, third });
  await pause(seconds * 1000);
  return finish(trial, load);
}

/** Stops and continues a process in turns until the end of the trial. */
function throttle({ defer }: Trial, victim: Victim, stoppedMs: number, runningMs: number): void {
  let timer: NodeJS.Timeout;
  const turn = (stops: boolean): void => {
    victim.signal(stops ? 'SIGSTOP' : 'SIGCONT');
    timer = setTimeout(turn, stops ? stoppedMs : runningMs, !stops);
  };
  const end = (): void => {
    process.off('exit', end);
    clearTimeout(timer);
    victim.signal('SIGCONT');
  };
  // A stopped strace would never notice that its program has ended.
  process.once('exit', end);
  defer(end);
  turn(true);
}

function tracerOf(victim: Victim): Victim {
  const status = readFileSync(`/proc/${victim.pid}/status`, 'utf8');
  const pid = Number(/^TracerPid:\s*(\d+)/m.exec(status)?.[1] ?? 0);
  if (pid === 0) throw new Error('strace may not trace processes here (ptrace)');
  const signal = (name: NodeJS.Signals): void => {
    try {
      process.kill(pid, name);
    } catch {
      // strace has ended with its program.
    }
  };
  return { pid, signal };
}
