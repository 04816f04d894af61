import { Buffer } from 'node:buffer';
import { type FileHandle, open } from 'node:fs/promises';
import { crc32 } from 'node:zlib';

const PLACE_BYTES = 512;
const BODY_BYTES = 8;

/**
 * The highest version that was ever reported as durable, in a file of its own. The embedded store
 * silently drops records of its write-ahead file that fail their checksum. This mark reveals such a
 * loss, so that no epoch is used twice (V1). The file has two places, written in turn, so that a
 * crash during a write leaves the other.
 */
export class EpochMark {
  private constructor(
    private readonly file: FileHandle,
    /** 0 if there is none. */
    private highest: number,
    private turn: number,
  ) {}

  static async open(path: string): Promise<EpochMark> {
    const file = await open(path, 'a+').then(async (made) => {
      await made.close();
      return open(path, 'r+');
    });
    const content = Buffer.alloc(2 * PLACE_BYTES);
    await file.read(content, 0, content.length, 0);
    const [first, second] = [readPlace(content, 0), readPlace(content, 1)];
    return new EpochMark(file, Math.max(first, second), first > second ? 1 : 0);
  }

  get version(): number {
    return this.highest;
  }

  /** Resolves when the mark is durable. */
  async raise(version: number): Promise<void> {
    const place = Buffer.alloc(BODY_BYTES + 4);
    place.writeDoubleLE(version);
    place.writeUInt32LE(crc32(place.subarray(0, BODY_BYTES)), BODY_BYTES);
    await this.file.write(place, 0, place.length, this.turn * PLACE_BYTES);
    await this.file.datasync();
    this.turn = 1 - this.turn;
    this.highest = version;
  }

  close(): Promise<void> {
    return this.file.close();
  }
}

function readPlace(content: Buffer, place: number): number {
  const start = place * PLACE_BYTES;
  const body = content.subarray(start, start + BODY_BYTES);
  if (content.readUInt32LE(start + BODY_BYTES) !== crc32(body)) return 0;
  return body.readDoubleLE();
}
