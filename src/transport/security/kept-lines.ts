import { createReadStream, existsSync } from 'node:fs';
import { rename, rm, writeFile } from 'node:fs/promises';

/** One owner keeps at most this part of the file, so that the lines in memory stay few. */
const OWNERS_PART = 1 / 16;
/** Bytes that are read in one turn of the event loop. */
const READ_BYTES = 256 * 1024;

/** The newest lines of one owner. */
class Newest {
  private lines: string[] = [];
  /** Index of the oldest line that is kept. */
  private first = 0;
  private bytes = 0;

  add(line: string): void {
    this.lines.push(line);
    this.bytes += line.length + 1;
  }

  /** Drops the oldest lines until at most `mostBytes` are left. */
  trim(mostBytes: number): void {
    for (; this.bytes > mostBytes; this.first += 1)
      this.bytes -= this.lines[this.first]!.length + 1;
    if (this.first <= this.lines.length / 2) return;
    this.lines = this.lines.slice(this.first);
    this.first = 0;
  }

  get text(): string {
    return this.bytes === 0 ? '' : `${this.lines.slice(this.first).join('\n')}\n`;
  }
}

/**
 * Moves the lines of the file `leaving` to the file `kept`, which then has at most `sizeBytes`.
 * Each owner has an equal part of it for its newest lines, so its lines push out only its own.
 */
export async function keepNewest(
  leaving: string,
  kept: string,
  sizeBytes: number,
  ownerOf: (line: string) => string,
): Promise<void> {
  const owners = new Map<string, Newest>();
  const part = (): number => sizeBytes * Math.min(OWNERS_PART, 1 / owners.size);
  for (const path of [kept, leaving].filter(existsSync)) {
    let rest = '';
    // With this encoding a character is a byte.
    for await (const text of createReadStream(path, {
      encoding: 'latin1',
      highWaterMark: READ_BYTES,
    })) {
      const lines = (rest + String(text)).split('\n');
      rest = lines.pop()!;
      for (const line of lines) {
        const owner = ownerOf(line);
        if (!owners.has(owner)) owners.set(owner, new Newest());
        owners.get(owner)!.add(line);
      }
      for (const newest of owners.values()) newest.trim(part());
    }
  }
  const texts = Array.from(owners.values(), ({ text }) => text);
  await writeFile(`${kept}.new`, texts, { encoding: 'latin1', mode: 0o600 });
  await rename(`${kept}.new`, kept);
  await rm(leaving);
}
