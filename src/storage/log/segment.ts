import { Buffer } from 'node:buffer';
import { crc32 } from 'node:zlib';

import { checkFormat, FORMATS } from '../../core/common/formats.js';
import { readNumber } from '../codec/bytes.js';
import { mix } from '../codec/mix.js';
import { damaged, type StorageError } from '../storage-error.js';

/**
 * The format of a log segment: a header, then frames up to the end of the written part, then zeros.
 * A position counts the bytes of all frames ever written to the log. The first frame of a segment
 * is at its `base`, and `base` of the next segment is where this one ends.
 *
 * Frames are written in groups, each flushed before the next one is written. A frame contains the
 * distance to the start of its group. This distinguishes a torn tail from damage: the bad bytes of
 * a torn tail all belong to the last group, which was never acknowledged, and no later group
 * exists.
 *
 * A frame is bound to its position and to the log's random salt, so that neither stale bytes nor a
 * value that looks like a frame are ever taken for one.
 */
export interface SegmentHeader {
  readonly number: number;
  /** Position of the first frame. */
  readonly base: number;
  /** Random number of the whole log. */
  readonly salt: number;
}

export const SEGMENT_HEADER_BYTES = 32;
/** Length of the payload, distance to the start of the group, mark, checksum; u32 each. */
export const FRAME_HEADER_BYTES = 16;

const MAGIC = 'KVSLOG';

export function encodeHeader(header: SegmentHeader): Buffer {
  const bytes = Buffer.alloc(SEGMENT_HEADER_BYTES);
  bytes.write(MAGIC, 0, 'latin1');
  bytes.writeUInt16BE(FORMATS.log, 6);
  bytes.writeDoubleBE(header.number, 8);
  bytes.writeDoubleBE(header.base, 16);
  bytes.writeUInt32BE(header.salt, 24);
  bytes.writeUInt32BE(crc32(bytes.subarray(0, 28)), 28);
  return bytes;
}

/** Throws StorageError if the header is damaged, or UnknownFormat. Both name `path`. */
export function decodeHeader(bytes: Buffer, path: string): SegmentHeader {
  const whole =
    bytes.length >= SEGMENT_HEADER_BYTES &&
    bytes.toString('latin1', 0, 6) === MAGIC &&
    bytes.readUInt32BE(28) === crc32(bytes.subarray(0, 28));
  if (!whole) throw damagedLog(path, 0, 'the segment header is not valid');
  checkFormat('log', path, bytes.readUInt16BE(6));
  return {
    number: readNumber(bytes, 8),
    base: readNumber(bytes, 16),
    salt: bytes.readUInt32BE(24),
  };
}

/** Binds the numbers of a frame's header to its position; also the seed of its checksum. */
export function frameMark(salt: number, position: number, length: number, back: number): number {
  return mix(salt, position % 2 ** 32, length, back);
}

/**
 * Returns the length of the payload of the frame at `offset` of `bytes`, which has `position` in
 * the log; 0 if there is no valid frame, or it is not completely in `bytes`.
 */
export function frameLength(bytes: Buffer, offset: number, position: number, salt: number): number {
  if (!isMarked(bytes, offset, position, salt)) return 0;
  const length = bytes.readUInt32BE(offset);
  const start = offset + FRAME_HEADER_BYTES;
  if (start + length > bytes.length) return 0;
  const mark = bytes.readUInt32BE(offset + 8);
  const payload = bytes.subarray(start, start + length);
  return bytes.readUInt32BE(offset + 12) === crc32(payload, mark) ? length : 0;
}

/**
 * Returns the size of the consecutive frames in `bytes`, according to their headers. The last one
 * may end after them.
 */
export function markedBytes(bytes: Buffer, position: number, salt: number): number {
  let offset = 0;
  while (isMarked(bytes, offset, position + offset, salt)) {
    offset += FRAME_HEADER_BYTES + bytes.readUInt32BE(offset);
  }
  return offset;
}

function isMarked(bytes: Buffer, offset: number, position: number, salt: number): boolean {
  if (offset + FRAME_HEADER_BYTES > bytes.length) return false;
  const length = bytes.readUInt32BE(offset);
  if (length === 0) return false;
  const back = bytes.readUInt32BE(offset + 4);
  return bytes.readUInt32BE(offset + 8) === frameMark(salt, position, length, back);
}

/**
 * Returns the offset of a valid frame after `offset` whose group began after it, or -1. If there is
 * one, the group at `offset` had been flushed, so bad bytes there are damage, not a torn tail.
 */
export function findLaterGroup(segment: Buffer, header: SegmentHeader, offset: number): number {
  const end = endOfContent(segment);
  for (let at = offset + 1; at < end; at++) {
    const position = header.base + at - SEGMENT_HEADER_BYTES;
    if (frameLength(segment, at, position, header.salt) === 0) continue;
    if (at - segment.readUInt32BE(at + 4) > offset) return at;
  }
  return -1;
}

const ZEROS = Buffer.alloc(64 * 1024);

/** Returns the offset after the last byte that may not be zero, rounded up to 64 KiB. */
export function endOfContent(bytes: Buffer): number {
  let end = bytes.length;
  while (end > 0) {
    const start = Math.max(0, end - ZEROS.length);
    if (!bytes.subarray(start, end).equals(ZEROS.subarray(0, end - start))) return end;
    end = start;
  }
  return 0;
}

export function damagedLog(path: string, offset: number, what: string): StorageError {
  return damaged(`The log is damaged: ${path}, byte ${offset}: ${what}. Nothing was changed.`);
}
