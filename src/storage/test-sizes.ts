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
  layer: [16 * KIB, 128 * KIB],
  layerMs: [200, 2000],
  layerDeletes: [16, 256],
  sortedRows: [8, 128],
  batch: [16 * KIB, 128 * KIB],
  writeBuffer: [64 * KIB, 256 * KIB],
  table: [8 * KIB, 32 * KIB],
  block: [KIB, 4 * KIB],
  firstLevel: [20 * KIB, 160 * KIB],
  smallEngine: [16 * KIB, 1024 * KIB],
  deferralMs: [200, 2000],
  layerIndexes: [4 * KIB, 64 * KIB],
  checkpointRows: [200, 2000],
  valueFile: [32 * KIB, 512 * KIB],
  logSegment: [64 * KIB, 1024 * KIB],
  retainedLog: [1024 * KIB, 4096 * KIB],
  checkpoint: [64 * KIB, 1024 * KIB],
  longReplay: [2048 * KIB, 8192 * KIB],
  replay: [64 * KIB, 1024 * KIB],
  scanRows: [32, 256],
  scanPage: [16 * KIB, 64 * KIB],
  clearedRows: [256, 1024],
  garbage: [256 * KIB, 2048 * KIB],
  shrinkage: [16 * KIB, 256 * KIB],
  scrubMs: [1000, 4000],
  tableScrub: [64 * KIB, 512 * KIB],
  tableScrubMs: [1000, 5000],
  reclaimMs: [1000, 5000],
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
