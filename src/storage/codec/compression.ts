import { Buffer } from 'node:buffer';

import { compressSync, uncompressSync } from 'snappy';

/** Otherwise the memory of a result is freed no earlier than in the next turn of the event loop. */
const COPIED = { copyOutputData: true } as const;

const SLICES = 4;
const SLICE_BYTES = 1024;
/** Slices of a long value. Random bytes of 64 KiB cost ten times as much as their sample. */
const sample = Buffer.allocUnsafeSlow(SLICES * SLICE_BYTES);

/** Returns the value in the format of Snappy; null if that would not save an eighth. */
export function compress(value: Uint8Array): Buffer | null {
  const { length } = value;
  if (length > 2 * sample.length && !sampleShrinks(value)) return null;
  const compressed = compressSync(value, COPIED);
  return compressed.length <= length - (length >>> 3) ? compressed : null;
}

/** Returns the value that was compressed. `compressed` must be undamaged. */
export function decompress(compressed: Uint8Array): Buffer {
  return uncompressSync(compressed, COPIED) as Buffer;
}

function sampleShrinks(value: Uint8Array): boolean {
  for (let slice = 0; slice < SLICES; slice += 1) {
    const start = Math.floor((slice * (value.length - SLICE_BYTES)) / (SLICES - 1));
    sample.set(value.subarray(start, start + SLICE_BYTES), slice * SLICE_BYTES);
  }
  return compressSync(sample, COPIED).length < sample.length - (sample.length >>> 5);
}
