import { Buffer } from 'node:buffer';
import { openSync, readSync } from 'node:fs';
import process from 'node:process';

/** Its second number is the time that the thread has waited for a CPU, ns. Only Linux has it. */
const SCHEDULER_FILE = '/proc/thread-self/schedstat';

const buffer = Buffer.alloc(64);
/** Stays open, because it is read for each pulse. Null if it cannot be read. */
let file: number | null | undefined;

/**
 * Returns the CPU time of this process plus the time that its event loop has waited for a CPU,
 * behind other processes or a CPU limit. It stands still while the process is idle, is stopped, or
 * waits for a disk.
 */
export function loadMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000 + queuedMs();
}

function queuedMs(): number {
  if (file === null) return 0;
  try {
    file ??= openSync(SCHEDULER_FILE, 'r');
    const length = readSync(file, buffer, 0, buffer.length, 0);
    return Number(buffer.toString('latin1', 0, length).split(' ')[1]) / 1e6 || 0;
  } catch {
    file = null;
    return 0;
  }
}
