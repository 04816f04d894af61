// Very small sizes for tests. With them a few MB and minutes reach the compactions, evictions and
// deep levels that otherwise take GB and weeks (compare the randomised knobs of FoundationDB).
import { createHash } from 'node:crypto';
import process from 'node:process';

/** The seed in `KVS_TEST_SIZES`, from which this process draws its sizes; null: it draws none. */
export const SIZES_SEED = process.env['KVS_TEST_SIZES'] || null;

const KIB = 1024;

/** The least and the largest value that a seed draws: bytes, ms or a number of things. */
const RANGES = {
  caches: [128 * KIB, 1024 * KIB],
  layer: [4 * KIB, 64 * KIB],
  layerMs: [50, 2000],
  layerDeletes: [16, 256],
  sortedRows: [8, 128],
  batch: [4 * KIB, 128 * KIB],
  writeBuffer: [32 * KIB, 128 * KIB],
  table: [4 * KIB, 32 * KIB],
  block: [KIB, 4 * KIB],
  openTables: [32, 512],
  valueFile: [32 * KIB, 512 * KIB],
  logSegment: [64 * KIB, 1024 * KIB],
  retainedLog: [1024 * KIB, 4096 * KIB],
  checkpoint: [64 * KIB, 1024 * KIB],
  replay: [64 * KIB, 1024 * KIB],
  scanRows: [8, 128],
  scanPage: [2 * KIB, 32 * KIB],
  garbage: [256 * KIB, 2048 * KIB],
  scrubMs: [500, 3000],
  tableScrubMs: [500, 5000],
  reclaimMs: [500, 5000],
} as const;

/**
 * Returns `usual`, unless the process has a `SIZES_SEED`. Then the seed and the name determine the
 * result, and all magnitudes of its range are equally likely.
 */
export function sized(name: keyof typeof RANGES, usual: number): number {
  if (SIZES_SEED === null) return usual;
  const [least, most] = RANGES[name];
  const draw = createHash('sha256').update(`${SIZES_SEED} ${name}`).digest().readUInt32BE();
  return Math.round(least * (most / least) ** (draw / 2 ** 32));
}
