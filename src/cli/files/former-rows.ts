import { Unpacker } from '../../core/protocol/packing.js';
import type { BackupRecord } from '../../wire/gen/kvs/v1/backup.js';

const VERSION = '\0\0v';
/** Length of the revision after a key, and of the end of the key. */
const REVISION_BYTES = 7;
const END_BYTES = 2;

/**
 * Finds the present keys of ordered namespaces in backups of format 1. There, each version of a key
 * had a row. Its name is 00 00 v, the key with 00 ff for each zero byte, 00 01, and a number that
 * is lower for a later revision. Its value begins with the revisions of the last write and of the
 * creation, the number of writes, and the lease.
 */
export class FormerRows {
  private last = '';

  /** Returns null for a row that has no present value, or one that ends with a lease. */
  recordIn(row: BackupRecord): BackupRecord | null {
    const name = Buffer.from(row.key).toString('latin1');
    const key = name.slice(VERSION.length, -REVISION_BYTES - END_BYTES);
    // The newest version of a key comes first.
    if (!name.startsWith(VERSION) || `${row.namespace} ${key}` === this.last) return null;
    this.last = `${row.namespace} ${key}`;
    const from = new Unpacker(row.value);
    from.number();
    const created = from.number();
    from.number();
    if (created === 0 || from.number() > 0) return null;
    const plain = Buffer.from(key.replaceAll('\0\xff', '\0'), 'latin1');
    return { ...row, key: plain, value: Buffer.from(from.rest()) };
  }
}
