import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import type { Daemon } from '../../harness/local-cluster.js';
import { cpuMs, type Figures } from '../figures.js';
import { bytesAt } from '../usage.js';

export const POLL_MS = 250;
/** What a restart after a kill may read (docs/decisions/0048). */
export const MOST_RESTART_BYTES = 200e6;
const START_MS = 600_000;

/** Returns the duration of `work`, and what the server has used meanwhile. It may restart. */
export async function measureStep(server: Daemon, work: () => Promise<unknown>) {
  const { pid } = server;
  const [startMs, usedMs] = [performance.now(), cpuMs([pid])];
  let peakBytes = 0;
  const sample = (): void => void (peakBytes = Math.max(peakBytes, residentBytes(server)));
  const timer = setInterval(sample, POLL_MS);
  await work().finally(() => clearInterval(timer));
  sample();
  return {
    seconds: (performance.now() - startMs) / 1000,
    cpuSeconds: (cpuMs([server.pid]) - (server.pid === pid ? usedMs : 0)) / 1000,
    memoryMiB: peakBytes / 2 ** 20,
    diskMiB: dataBytes(server) / 2 ** 20,
  } satisfies Figures;
}

/** Kills the server, and starts it at the same address. */
export async function restart(server: Daemon): Promise<void> {
  const { listen } = server;
  await server.kill();
  server.spawn(['--listen', listen]);
  await server.ready(START_MS);
}

/** Returns what the process has read, also from the page cache, and has sent to the disk. */
export function ioOf({ pid }: Daemon): { readBytes: number; writtenBytes: number } {
  const text = readFileSync(`/proc/${pid}/io`, 'utf8');
  const field = (name: string): number => Number(RegExp(`^${name}: (\\d+)`, 'm').exec(text)![1]);
  return { readBytes: field('rchar'), writtenBytes: field('write_bytes') };
}

/** Without the write-ahead log and the reserve. */
export function dataBytes(server: Daemon): number {
  return bytesAt(join(server.directory, 'data'));
}

function residentBytes({ alive, pid }: Daemon): number {
  const status = alive ? readFileSync(`/proc/${pid}/status`, 'utf8') : '';
  return Number(/^VmRSS:\s*(\d+)/m.exec(status)?.[1] ?? 0) * 1024;
}
