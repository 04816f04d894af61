// What the processes of a system use, as the operating system reports it.
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { cpuMs } from './figures.js';
import type { DiskSystem } from './system.js';

/** The write-ahead logs of kvs and etcd, and the space that kvs reserves for a full disk. */
const LEFT_OUT = new Set(['log', 'wal', 'reserve']);
const BLOCK_BYTES = 512;
/** A system is idle if it uses at most `cpuMs` in `forMs`. */
const IDLE = { cpuMs: 30, forMs: 250, deadlineMs: 30_000 } as const;

/** Returns the CPU time of all processes so far, and the bytes that each has sent to the disk. */
export function usedBy(system: DiskSystem): { cpuMs: number; writtenBytes: number[] } {
  const writtenBytes = system.pids().map((pid) => {
    return Number(/^write_bytes: (\d+)/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))![1]);
  });
  return { cpuMs: cpuMs(system.pids()), writtenBytes };
}

/** Returns the space that the fullest replica takes, without `LEFT_OUT`. */
export function diskBytes(system: DiskSystem): number {
  return Math.max(...system.directories.map(bytesAt));
}

/** Returns the space that a file or directory takes, without `LEFT_OUT`. */
export function bytesAt(path: string): number {
  // The server may have removed the file meanwhile.
  const found = statSync(path, { throwIfNoEntry: false });
  if (found?.isDirectory() !== true) return (found?.blocks ?? 0) * BLOCK_BYTES;
  const names = readdirSync(path).filter((name) => !LEFT_OUT.has(name));
  return names.reduce((sum, name) => sum + bytesAt(join(path, name)), 0);
}

/** Resolves when the background work of a system has ended, or after 30 s. */
export async function untilIdle(system: Pick<DiskSystem, 'pids'>): Promise<void> {
  const used = (): number => cpuMs(system.pids(), { withChildren: true });
  for (let waitedMs = 0; waitedMs < IDLE.deadlineMs; waitedMs += IDLE.forMs) {
    const before = used();
    await pause(IDLE.forMs);
    if (used() - before <= IDLE.cpuMs) return;
  }
}
