import type { FileHandle } from 'node:fs/promises';
import { crc32 } from 'node:zlib';

import { checkFormat } from '../../core/common/formats.js';
import { BackupBlock } from '../../wire/gen/kvs/v1/backup.js';
import { CommandError, Exit } from '../exit-code.js';

/** Size of the length and checksum before each block. */
const HEAD_BYTES = 8;
/** Largest block. A page has 512 KiB of records and at most one record more. */
const MOST_BYTES = 16 * 1024 * 1024;
const CHUNK_BYTES = 1024 * 1024;

export interface Placed {
  readonly block: BackupBlock;
  /** The block as it is encoded, without its length and checksum. */
  readonly bytes: Buffer;
  /** Position of its length. */
  readonly start: number;
  /** Position of the first byte after the block. */
  readonly end: number;
}

/** A backup file is damaged or incomplete. `at`: all blocks before this position are good. */
export class BadBackup extends CommandError {
  constructor(
    message: string,
    hint: string,
    readonly at: number,
    /** True if the file only ends too early, as after an interrupted backup. */
    readonly isCut: boolean,
  ) {
    super('BAD_BACKUP', message, hint, Exit.Refused);
  }
}

/** Appends blocks to a backup file. */
export class BackupWriter {
  constructor(
    private readonly file: FileHandle,
    public position: number,
  ) {}

  async write(block: Partial<BackupBlock>): Promise<void> {
    const bytes = BackupBlock.encode(BackupBlock.fromPartial(block)).finish();
    const all = Buffer.allocUnsafe(HEAD_BYTES + bytes.length);
    all.writeUInt32LE(bytes.length);
    all.writeUInt32LE(crc32(bytes), 4);
    all.set(bytes, HEAD_BYTES);
    // A full disk may take only a part. The next write then fails.
    for (let at = 0; at < all.length;) {
      const { bytesWritten } = await this.file.write(all, at, all.length - at, this.position + at);
      at += bytesWritten;
    }
    this.position += all.length;
  }

  /** Removes everything from a position on. */
  async cut(position: number): Promise<void> {
    await this.file.truncate(position);
    this.position = position;
  }
}

/**
 * Yields the blocks of a file from the position `start` on, in order. `proto/kvs/v1/backup.proto`
 * describes the file. Throws BadBackup or UnknownFormat.
 */
export async function* blocksOf(file: FileHandle, start = 0): AsyncGenerator<Placed> {
  let rest: Buffer = Buffer.alloc(0);
  let at = start;
  for (;;) {
    const chunk = Buffer.allocUnsafe(CHUNK_BYTES);
    const { bytesRead } = await file.read(chunk, 0, CHUNK_BYTES, at + rest.length);
    if (bytesRead === 0) break;
    rest = Buffer.concat([rest, chunk.subarray(0, bytesRead)]);
    while (rest.length >= HEAD_BYTES) {
      const length = rest.readUInt32LE();
      if (length > MOST_BYTES) throw damaged(at);
      const end = HEAD_BYTES + length;
      if (rest.length < end) break;
      const bytes = rest.subarray(HEAD_BYTES, end);
      if (crc32(bytes) !== rest.readUInt32LE(4)) throw damaged(at);
      const block = decoded(bytes, at);
      if (block.header !== undefined) checkFormat('backup', 'the file', block.header.format);
      at += end;
      yield { block, bytes, start: at - end, end: at };
      rest = rest.subarray(end);
    }
  }
  if (rest.length > 0) {
    // Not even the first block is complete, so the file may be anything.
    if (at === 0) throw damaged(at);
    throw new BadBackup('the file ends in the middle of a block', UNFINISHED, at, true);
  }
}

export const UNFINISHED = 'the backup was interrupted; run the same `kvs-client backup` to resume';

function decoded(bytes: Buffer, at: number): BackupBlock {
  try {
    return BackupBlock.decode(bytes);
  } catch {
    throw damaged(at);
  }
}

function damaged(at: number): BadBackup {
  const what = at === 0 ? 'this is not a backup of kvs' : `the file is damaged at byte ${at}`;
  return new BadBackup(what, 'nothing was written; use another backup', at, false);
}
