import type { BucketId, Key } from '../common/ids.js';
import type { DigestPurpose } from './outbox.js';
import type { Environment } from './server-context.js';

/** Parts are this many times as large as those of the scrub, because no replica waits for them. */
const LARGER = 4;

/**
 * Verifies the checksums and the number of all records in some buckets or causal stores of this
 * server. It reads them in parts, so that the store keeps no old rows for long (D7).
 */
export class RecordPass {
  /** Number of records that were read so far. */
  records = 0;
  private readonly intact: Set<BucketId>;

  constructor(
    private readonly host: Environment,
    private readonly storeIds: readonly BucketId[],
    private readonly purpose: Exclude<DigestPurpose, 'scrub'>,
  ) {
    this.intact = new Set(storeIds);
  }

  /** `done` gets the stores in which the pass has found no damage. */
  run(done: (intact: ReadonlySet<BucketId>) => void, start: Key = ''): void {
    const { host, storeIds, purpose, intact } = this;
    const token = host.expect((part) => {
      if (part.type !== 'digested') return done(new Set());
      for (const [at, digest] of part.digests.entries()) {
        if (digest === '') intact.delete(storeIds[at]!);
      }
      this.records += part.records;
      return part.end === '' ? done(intact) : this.run(done, part.end);
    });
    const { records, bytes, ms } = host.settings.digestLimits;
    const limits = { records: LARGER * records, bytes: LARGER * bytes, ms };
    host.outbox.digest(token, storeIds, { purpose, start, end: '', ...limits });
  }
}
