// What keeps the reads of a restart below 200 MB at any size (docs/decisions/0048).
import { sized } from '../test-sizes.js';

/** Up to this size of its tables, an engine is small: a start may read all of them. */
export const SMALL_BYTES = sized('smallEngine', 32 * 1024 * 1024);

/**
 * Background work waits after a start: `perSmall` ms for each `SMALL_BYTES` of tables. A process
 * that always exits earlier could not have completed a pass over them.
 */
const DEFERRAL_MS = { perSmall: 650, most: sized('deferralMs', 15_000) } as const;

/** A replay looks up each row that it writes, which reads a block: about 70 MB for these rows. */
export const CHECKPOINT_ROWS = sized('checkpointRows', 16_000);

/** Size of the indexes and filters that the lookups of one layer's rows may read. */
const INDEX_BYTES = sized('layerIndexes', 12 * 1024 * 1024);
/** Size of indexes and filters in a table's file, for each record and for each byte. */
const INDEX = { perRecord: 1.25, perByte: 0.003 } as const;
/** Tables that a lookup opens. Those of the higher levels are few, and shared by many lookups. */
const OPENED_PER_ROW = 2;
/** Each layer costs two flushes. */
const LEAST_LAYER_ROWS = 64;

/** Returns how long compactions and passes over the records wait after a start. */
export function deferralMs(tableBytes: number): number {
  if (tableBytes <= SMALL_BYTES) return 0;
  return Math.min(DEFERRAL_MS.most, (DEFERRAL_MS.perSmall * tableBytes) / SMALL_BYTES);
}

/**
 * Returns the most rows that a layer should have. If a crash loses the layer, their lookups reach
 * the lowest levels, where each opens other tables. Later they end in the newest tables.
 */
export function mostLayerRows(records: number, tableBytes: number, tables: number): number {
  const indexBytes = INDEX.perRecord * records + INDEX.perByte * tableBytes;
  if (indexBytes <= INDEX_BYTES) return Infinity;
  return Math.max(LEAST_LAYER_ROWS, (INDEX_BYTES * tables) / indexBytes / OPENED_PER_ROW);
}

/**
 * Estimates how many of these rows a replay would write, from the growth of the log meanwhile. The
 * rows of a backfill are in no log. A logged row takes at most twice its bytes there in memory.
 */
export function loggedRows(rows: number, rowBytes: number, logBytes: number): number {
  return rows * Math.min(1, (2 * logBytes) / Math.max(1, rowBytes));
}
