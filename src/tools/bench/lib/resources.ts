import { lstatSync, readFileSync, readdirSync } from 'node:fs';
import { join } from 'node:path';

/** Resident memory of a process, in bytes. */
export interface Resident {
  /** Private memory: heap, buffers, caches. */
  readonly own: number;
  /** Pages of mapped files, which the kernel drops when it needs memory. */
  readonly mapped: number;
}

/** Returns null if the process has ended, or the system does not report its memory. */
export function residentOf(pid: number): Resident | null {
  let status: string;
  try {
    status = readFileSync(`/proc/${pid}/status`, 'utf8');
  } catch {
    return null;
  }
  const field = (name: string): number =>
    Number(new RegExp(`^${name}:\\s*(\\d+) kB`, 'm').exec(status)?.[1] ?? 0) * 1024;
  return { own: field('RssAnon'), mapped: field('RssFile') };
}

/** Samples the memory of a process and keeps the maximum. */
export class ResidentWatch {
  own = 0;
  mapped = 0;
  private readonly timer: NodeJS.Timeout;

  constructor(pid: () => number) {
    this.timer = setInterval(() => {
      const seen = residentOf(pid());
      this.own = Math.max(this.own, seen?.own ?? 0);
      this.mapped = Math.max(this.mapped, seen?.mapped ?? 0);
    }, 100);
  }

  reset(): void {
    this.own = 0;
    this.mapped = 0;
  }

  stop(): void {
    clearInterval(this.timer);
  }
}

/** Returns the disk space of the files below a directory, in bytes. */
export function diskBytes(directory: string): number {
  let bytes = 0;
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    const stat = lstatSync(join(entry.parentPath, entry.name), { throwIfNoEntry: false });
    bytes += (stat?.blocks ?? 0) * 512;
  }
  return bytes;
}

/** Formats bytes as `12.3 MiB`. */
export function mebibytes(bytes: number): string {
  return `${(bytes / 2 ** 20).toFixed(bytes < 100 * 2 ** 20 ? 1 : 0)} MiB`;
}
