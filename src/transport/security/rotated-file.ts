import { Buffer } from 'node:buffer';
import { closeSync, existsSync, openSync } from 'node:fs';
import { type FileHandle, open, rename } from 'node:fs/promises';
import { setTimeout as pause } from 'node:timers/promises';

import { keepNewest } from './kept-lines.js';

/** Lines of this time are written together, ms. */
const GATHER_MS = 100;
/** Time until a failed write is tried again, ms. */
const RETRY_MS = 1000;
/** Characters that are written at once. */
const CHUNK = 256 * 1024;
/** Characters of one owner that may wait to be written. One takes 1 or 2 bytes. */
const OWNERS_WAITING = 8 * 1024 * 1024;
/** Characters of all owners that may wait for a disk that does not work. */
const MOST_WAITING = 8 * OWNERS_WAITING;
/** A disk that takes longer for a chunk does not work, ms. */
const STALLED_MS = 5000;
/** Time for the last lines when the process stops. */
const CLOSE_MS = 2000;

export interface RotationOptions {
  readonly file: string;
  /** The file is renamed before it exceeds this. */
  readonly sizeBytes: number;
  /** Number of files, the current one included. */
  readonly files: number;
}

/** Receives what an operator should know about the file. */
export interface RotatedFileCallbacks {
  /** A write failed, and is repeated until it succeeds. */
  onFailure(error: Error): void;
  onRecovery(): void;
  /** Called for the first of the lines that are dropped in a row. */
  onLoss(): void;
  /** Called when a loss has ended. Returns the line that stands for the `count` dropped ones. */
  lossLine(count: number): string;
  /** Returns the user that has caused a line. */
  ownerOf(line: string): string;
}

/** Lines that are written together, and their characters by owner. */
class Chunk {
  text = '';
  readonly owners = new Map<string, number>();
}

/**
 * Appends lines to FILE in the background. A full FILE becomes FILE.1, FILE.1 becomes FILE.2, and
 * of the last one only the newest lines of each owner stay, in FILE.kept. While the disk works no
 * line is dropped, so the caller must hold back an owner that `isBehind`. Otherwise lines wait in
 * memory up to a limit, and later ones are dropped and counted.
 */
export class RotatedFile {
  /** Number of lines that were dropped since the start. */
  dropped = 0;
  /** Each is at most `CHUNK` characters and a line long. */
  private readonly chunks = [new Chunk()];
  /** Characters in `chunks` and in the write under way. */
  private waiting = 0;
  /** The characters of `waiting` by owner. */
  private readonly owners = new Map<string, number>();
  /** When the write under way began, monotonic ms. */
  private beganMs = Infinity;
  private keeping: Promise<void> = Promise.resolve();
  private lost = 0;
  private handle: FileHandle | null = null;
  private timer: NodeJS.Timeout | null = null;
  private writing: Promise<void> | null = null;
  private isFailing = false;
  private isClosing = false;

  /** Throws the error of the system if the file cannot be written. */
  constructor(
    private readonly options: RotationOptions,
    private readonly callbacks: RotatedFileCallbacks,
  ) {
    closeSync(openSync(options.file, 'a', 0o600));
  }

  /** True if the owner causes lines faster than a disk that works takes them. */
  isBehind(owner: string): boolean {
    return (this.owners.get(owner) ?? 0) >= OWNERS_WAITING && !this.isStalled;
  }

  /** The largest part of its limit that an owner's waiting lines take, from 0 to 1. */
  get fullness(): number {
    return Math.min(1, Math.max(0, ...this.owners.values()) / OWNERS_WAITING);
  }

  /** True while writes fail or hang. */
  get isStalled(): boolean {
    return this.isFailing || performance.now() - this.beganMs > STALLED_MS;
  }

  /** Appends a line, which includes its line break. */
  write(line: string): void {
    const owner = this.callbacks.ownerOf(line);
    const isFull = (this.owners.get(owner) ?? 0) >= OWNERS_WAITING || this.waiting >= MOST_WAITING;
    if (isFull && this.isStalled) {
      this.dropped += 1;
      this.lost += 1;
      if (this.lost === 1) this.callbacks.onLoss();
    } else this.append(line, owner);
  }

  private append(line: string, owner: string): void {
    if (this.chunks.at(-1)!.text.length >= CHUNK) this.chunks.push(new Chunk());
    const last = this.chunks.at(-1)!;
    last.text += line;
    addTo(last.owners, owner, line.length);
    addTo(this.owners, owner, line.length);
    this.waiting += line.length;
    if (this.writing !== null) return;
    if (this.chunks.length > 1) this.begin();
    else this.timer ??= setTimeout(() => this.begin(), GATHER_MS);
  }

  /** Writes the lines that wait, for at most `CLOSE_MS`. */
  async close(): Promise<void> {
    this.isClosing = true;
    if (this.writing === null) this.begin();
    const late = new AbortController();
    const deadline = pause(CLOSE_MS, null, { signal: late.signal }).catch(() => null);
    await Promise.race([this.writing?.then(() => this.keeping), deadline]);
    late.abort();
    const { handle } = this;
    this.handle = null;
    await handle?.close().catch(() => undefined);
  }

  private begin(): void {
    if (this.timer !== null) clearTimeout(this.timer);
    this.timer = null;
    this.writing = this.writeAll().finally(() => (this.writing = null));
  }

  private async writeAll(): Promise<void> {
    while (this.waiting > 0) {
      const { text, owners } = this.chunks.shift()!;
      if (this.chunks.length === 0) this.chunks.push(new Chunk());
      this.beganMs = performance.now();
      if (!(await this.writeChunk(Buffer.from(text)))) return;
      this.beganMs = Infinity;
      this.waiting -= text.length;
      for (const [owner, characters] of owners) addTo(this.owners, owner, -characters);
      if (this.lost > 0) {
        const line = this.callbacks.lossLine(this.lost);
        this.append(line, this.callbacks.ownerOf(line));
        this.lost = 0;
      }
    }
  }

  /** Frees the number of the oldest file. Its lines are sorted out while new ones are written. */
  private async retireOldest(): Promise<void> {
    const { file, files, sizeBytes } = this.options;
    const leaving = `${file}.leaving`;
    const keep = (): Promise<void> =>
      keepNewest(leaving, `${file}.kept`, sizeBytes, (line) => this.callbacks.ownerOf(line));
    // The disk works, so owners are held back meanwhile and lose no lines.
    this.beganMs = Infinity;
    await this.keeping;
    // It is left after a crash or a failure.
    if (existsSync(leaving)) await keep();
    this.beganMs = performance.now();
    await rename(`${file}.${files - 1}`, leaving);
    // A failure is reported when the next file is retired.
    this.keeping = keep().catch(() => undefined);
  }

  /** Returns false if the process stops before the disk accepts the chunk. */
  private async writeChunk(chunk: Buffer): Promise<boolean> {
    for (let at = 0; at < chunk.length;) {
      try {
        const handle = at === 0 ? await this.fileFor(chunk.length) : this.handle!;
        const { bytesWritten } = await handle.write(chunk, at);
        at += bytesWritten;
        if (this.isFailing) this.callbacks.onRecovery();
        this.isFailing = false;
      } catch (error) {
        if (!this.isFailing) this.callbacks.onFailure(error as Error);
        this.isFailing = true;
        if (this.isClosing) return false;
        await pause(RETRY_MS);
      }
    }
    return true;
  }

  /** Returns the current file, or a new one if `bytes` more would exceed its size. */
  private async fileFor(bytes: number): Promise<FileHandle> {
    const { file, files, sizeBytes } = this.options;
    this.handle ??= await open(file, 'a', 0o600);
    const { size } = await this.handle.stat();
    if (size === 0 || size + bytes <= sizeBytes) return this.handle;
    // Older files move up to the first free number, so that repeated attempts lose none.
    let free = 1;
    while (free < files - 1 && existsSync(`${file}.${free}`)) free += 1;
    if (existsSync(`${file}.${free}`)) await this.retireOldest();
    for (; free > 1; free -= 1) await rename(`${file}.${free - 1}`, `${file}.${free}`);
    await rename(file, `${file}.1`);
    const full = this.handle;
    this.handle = null;
    await full.close();
    this.handle = await open(file, 'a', 0o600);
    return this.handle;
  }
}

function addTo(counts: Map<string, number>, owner: string, amount: number): void {
  const sum = (counts.get(owner) ?? 0) + amount;
  if (sum === 0) counts.delete(owner);
  else counts.set(owner, sum);
}
