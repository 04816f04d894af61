import { readFileSync } from 'node:fs';

/** Unit of CPU times in `/proc`. */
const TICK_MS = 10;
/** Positions of user and system time after the name, which may contain spaces. */
const USER_FIELD = 11;
const SYSTEM_FIELD = 12;

/** Returns the CPU time that these processes have used so far, without children, in ms. */
export function cpuMs(pids: readonly number[]): number {
  return sumOf(pids.map((pid) => `/proc/${pid}/stat`));
}

/** Like `cpuMs`, for the main threads only, which run all JavaScript in Node.js. */
export function mainThreadCpuMs(pids: readonly number[]): number {
  return sumOf(pids.map((pid) => `/proc/${pid}/task/${pid}/stat`));
}

function sumOf(files: readonly string[]): number {
  let ticks = 0;
  for (const file of files) {
    const text = readFileSync(file, 'utf8');
    const fields = text.slice(text.lastIndexOf(')') + 2).split(' ');
    ticks += Number(fields[USER_FIELD]) + Number(fields[SYSTEM_FIELD]);
  }
  return ticks * TICK_MS;
}
