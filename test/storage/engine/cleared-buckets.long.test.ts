// Rows of cleared buckets, while they go.
import { Buffer } from 'node:buffer';

import { describe, expect, test } from '@jest/globals';

import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { ChainedLevel } from '../../../src/storage/engine/chained-level.js';
import type { Database } from '../../../src/storage/engine/open.js';
import { BucketCounts } from '../../../src/storage/engine/bucket-counts.js';
import {
  ALL_RECORDS,
  ALL_VOID,
  bucketOf,
  recordKey,
  voidKey,
} from '../../../src/storage/engine/rows.js';
import { ClearedBuckets } from '../../../src/storage/engine/cleared-buckets.js';
import { ValueFiles } from '../../../src/storage/engine/value-files.js';
import { temporaryDirectory } from '../support.js';

async function withRows(
  use: (database: Database, values: ValueFiles) => Promise<void>,
): Promise<void> {
  const database = new ChainedLevel(await temporaryDirectory());
  await database.open();
  for (const bucket of [1, 2, 3]) {
    const batch = database.batch();
    for (let row = 0; row < 600; row++)
      batch.put(recordKey(bucket, 0, `key-${row}`), Buffer.from('x'));
    await batch.write();
  }
  try {
    await use(database, await ValueFiles.open(database, 1));
  } finally {
    await database.close();
  }
}

function unexpected(error: unknown): void {
  throw error;
}

async function left(database: Database): Promise<number[]> {
  const rows = await database.keys(ALL_RECORDS).all();
  return [1, 2, 3].map((bucket) => rows.filter((row) => bucketOf(row) === bucket).length);
}

/** Clears buckets as `StoredRows` does. */
class Clearing {
  readonly rows: ClearedBuckets;
  private readonly counts = new Map<number, BucketCounts>();

  constructor(
    private readonly database: Database,
    values: ValueFiles,
    onFailure: (error: unknown) => void = unexpected,
  ) {
    const countsOf = (bucket: number): BucketCounts | undefined => this.counts.get(bucket);
    this.rows = new ClearedBuckets(database, values, countsOf, {
      onFailure,
      pauseAfter: () => 100,
    });
  }

  async clear(bucket: number): Promise<void> {
    await this.database.put(voidKey(bucket, 0), Buffer.from('x'));
    this.counts.set(bucket, new BucketCounts(1));
    this.rows.wake();
  }
}

describe('void rows', () => {
  test('go with their marks; rows of other buckets and of the next edition stay', async () => {
    await withRows(async (database, values) => {
      const clearing = new Clearing(database, values);
      await clearing.clear(1);
      await database.put(recordKey(1, 1, 'key-1'), Buffer.from('new'));
      await waitFor('the pass to begin', 20_000, async () => (await left(database))[0]! < 600);
      // The pass has left rows of this bucket behind.
      await clearing.clear(2);
      await waitFor('both buckets to be empty', 20_000, async () => {
        return (await database.keys(ALL_VOID).all()).length === 0;
      });
      expect(await left(database)).toEqual([1, 0, 600]);
      await clearing.rows.stop();
    });
  });

  test('stay when it stops, and so does their mark', async () => {
    await withRows(async (database, values) => {
      const clearing = new Clearing(database, values);
      await clearing.clear(1);
      await clearing.rows.stop();
      expect(await left(database)).toEqual([600, 600, 600]);
      expect(await database.keys(ALL_VOID).all()).toHaveLength(1);
    });
  });

  test('a failure is reported', async () => {
    await withRows(async (database, values) => {
      const failures: unknown[] = [];
      const clearing = new Clearing(database, values, (error) => failures.push(error));
      await clearing.clear(1);
      await database.close();
      await waitFor('the failure', 20_000, () => failures.length > 0);
      await clearing.rows.stop();
    });
  });
});
