import { crc32 } from 'node:zlib';

import { checkNotNewer } from '../../core/common/build.js';
import { checkFormat } from '../../core/common/formats.js';
import { HEAD_BYTES } from '../../wire/backup-blocks.js';
import { BackupBlock, type BackupHeader } from '../../wire/gen/kvs/v1/backup.js';
import { CommandError, Exit } from '../exit-code.js';
import type { BackupSource } from './storage.js';

/** Largest block. A view or a transaction has at most half of this. */
const MOST_BYTES = 32 * 1024 * 1024;
/** The first line of an encrypted backup. */
export const AGE_START = 'age-encryption.org/v1\n';

/** Returns the error for a backup that is damaged or incomplete. */
export function badBackup(message: string): CommandError {
  return new CommandError('BAD_BACKUP', message, 'use another backup', Exit.Refused);
}

/**
 * Yields the blocks of a backup in order, each with the number of bytes up to its end. Throws
 * BAD_BACKUP, UnknownFormat or IncompatibleBuild.
 */
export async function* blocksOf(
  source: BackupSource,
): AsyncGenerator<{ readonly block: BackupBlock; readonly end: number }> {
  let chunks: Uint8Array[] = [];
  let [held, needed, at, checksum] = [0, HEAD_BYTES, 0, 0];
  const damaged = (): CommandError =>
    badBackup(`${source.name} is ${at === 0 ? 'not a backup of kvs' : `damaged at byte ${at}`}`);
  for await (const chunk of source.read()) {
    chunks.push(chunk);
    held += chunk.length;
    if (held < needed) continue;
    let rest = Buffer.concat(chunks);
    if (at === 0 && AGE_START.startsWith(rest.toString('latin1', 0, HEAD_BYTES))) {
      throw CommandError.usage(
        `${source.name} is encrypted`,
        'name its key with --backup-key-file',
      );
    }
    for (;;) {
      needed = HEAD_BYTES + (rest.length < HEAD_BYTES ? 0 : rest.readUInt32LE());
      if (needed > MOST_BYTES) throw damaged();
      if (rest.length < needed) break;
      const bytes = rest.subarray(HEAD_BYTES, needed);
      checksum = crc32(bytes, checksum);
      const block = checksum === rest.readUInt32LE(4) ? decoded(bytes) : null;
      if (block === null || (at === 0 && block.header === undefined)) throw damaged();
      if (block.header !== undefined) checkVersions(source.name, block.header);
      at += needed;
      rest = rest.subarray(needed);
      yield { block, end: at };
    }
    chunks = [rest];
    held = rest.length;
  }
  // If not even the first block is complete, the file may be anything.
  if (at === 0) throw damaged();
  if (held > 0) throw badBackup(`${source.name} is not complete: it is truncated within a block`);
}

function checkVersions(name: string, { format, build, view }: BackupHeader): void {
  checkNotNewer(`${name}, written by kvs ${build},`, view?.parameters?.protocol);
  checkFormat('backup', name, format);
}

/** Returns null for bytes that are no block, or an empty one. */
function decoded(bytes: Buffer): BackupBlock | null {
  try {
    const block = BackupBlock.decode(bytes);
    return Object.values(block).some((part) => part !== undefined) ? block : null;
  } catch {
    return null;
  }
}
