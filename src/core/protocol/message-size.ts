import { type CausalPull, type CausalStamps, isCausal } from './causal-messages.js';
import { recordWireBytes } from './causal-record.js';
import { entryBytes, MEMBER_BYTES } from './entry.js';
import type { PeerMessage } from './messages.js';
import { pieceBytes } from './meta-pieces.js';
import { sizeOf } from '../common/operation.js';

/** Approximate size of a message in bytes. */
export function messageBytes(message: PeerMessage): number {
  if (message.type === 'prepare') {
    const { run } = message;
    if (run === null) return 50;
    return (
      run.encoded?.length ?? run.entries.reduce((sum, entry) => sum + 100 + entryBytes(entry), 50)
    );
  }
  if (message.type === 'voteRequest') {
    return 100 + MEMBER_BYTES * message.members.length + sizeOf(message.writes);
  }
  if (message.type === 'sizeReport') return 100 + 20 * message.sizes.length;
  if (isCausal(message)) {
    const {
      records = [],
      stamps = [],
      wanted = [],
      gone = [],
    } = message as Partial<CausalStamps & CausalPull>;
    const named = 50 * (stamps.length + wanted.length + gone.length);
    return records.reduce((sum, record) => sum + recordWireBytes(record), 100 + named);
  }
  if (message.type === 'snapshotChunk') return 50 + pieceBytes(message.meta);
  if (message.type === 'copyRequest') {
    const { positions, hashes, start, end } = message;
    return 100 + 40 * positions.length + 8 * hashes.length + start.length + end.length;
  }
  if (message.type === 'copyPage') {
    const { records, rows, matches, start, end } = message;
    const recordBytes = 20 * records.length + sizeOf(records) + rows.length;
    return 100 + recordBytes + matches.length + start.length + end.length;
  }
  return 100;
}
