import { spawnSync } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, rmSync, statfsSync, writeSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const PIECE = Buffer.alloc(64 * 1024, 1);

function mounted(path: string, bytes: number): boolean {
  const options = ['-t', 'tmpfs', '-o', `size=${bytes}`, 'tmpfs', path];
  return spawnSync('mount', options).status === 0;
}

/** A disk of its own, which can be filled. */
export class SmallDisk {
  readonly path = mkdtempSync(join(tmpdir(), 'kvs-disk-'));
  private readonly filler = join(this.path, 'filler');

  constructor(bytes: number) {
    if (!mounted(this.path, bytes)) throw new Error(`cannot mount a disk on ${this.path}`);
  }

  /** Only root may mount one, and only on some systems. */
  static isPossible(): boolean {
    const path = mkdtempSync(join(tmpdir(), 'kvs-disk-'));
    const isPossible = mounted(path, PIECE.length);
    if (isPossible) spawnSync('umount', [path]);
    rmSync(path, { recursive: true });
    return isPossible;
  }

  /** Leaves about so many bytes. */
  fill(leaveBytes: number): void {
    const file = openSync(this.filler, 'a');
    try {
      while (this.freeBytes > leaveBytes) writeSync(file, PIECE);
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ENOSPC') throw error;
    } finally {
      closeSync(file);
    }
  }

  empty(): void {
    rmSync(this.filler, { force: true });
  }

  remove(): void {
    spawnSync('umount', ['--lazy', this.path]);
    rmSync(this.path, { recursive: true, force: true });
  }

  get freeBytes(): number {
    const { bavail, frsize } = statfsSync(this.path);
    return bavail * frsize;
  }
}
