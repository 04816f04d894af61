import type { Key } from '../common/ids.js';
import type { StoredRecord } from '../common/operation.js';
import type { KeyRange } from '../common/ordered.js';
import { NewestKeys } from '../ordered/newest-keys.js';
import type { Entry } from '../protocol/entry.js';
import { type PageRequest, readMerged, type Scanned } from '../records/merged-page.js';
import type { Primary } from '../replication/primary.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import { intentFor, writesIn } from './entry-changes.js';
import { FORWARD, REVERSE } from './scan-direction.js';

/** Records that one load reads, about. */
const LOADED = { records: 512, bytes: 4 * 1024 * 1024 } as const;
/** Times that a page takes records into memory, unless it has none. */
const MOST_LOADS = 4;
/** Records stay in memory for this time after the last scan, ms. */
const KEPT_MS = 10_000;

/** The newest records of keys that were written; null: the key was deleted. */
type Changes = Map<Key, StoredRecord | null>;

/**
 * Pages of the records of all buckets of a log, merged into key order. Without this, a scan needs a
 * request for each bucket. Records that were read stay in memory for the next scans.
 */
export class LogPages {
  private readonly forward: NewestKeys<StoredRecord>;
  /** By the places that keys have in a reverse scan. */
  private readonly reverse: NewestKeys<StoredRecord>;
  /** What was committed since the load began; null without a load, or if that is not known. */
  private changed: Changes | null = null;
  private isLoading = false;
  private waiting: (() => void)[] = [];
  private usedMs = -Infinity;

  constructor(
    private readonly primary: Pick<Primary, 'state'>,
    private readonly host: ReplicationContext,
    private readonly intentOf: (entry: Entry) => Entry | null,
  ) {
    this.forward = new NewestKeys(host.caches);
    this.reverse = new NewestKeys(host.caches);
  }

  /** True while committed entries must be noted. */
  get isUsed(): boolean {
    return this.usedMs > -Infinity;
  }

  /** Reads the records after a stored key. */
  page(request: PageRequest, done: (page: Scanned) => void): void {
    const direction = request.isReverse ? REVERSE : FORWARD;
    this.read(`${direction.placeOf(request.after)}\0`, request, done, 0);
  }

  /** `start`: see `Direction`. `loads`: of this page until now. */
  private read(
    start: string,
    request: PageRequest,
    done: (page: Scanned) => void,
    loads: number,
  ): void {
    const { records: limitRecords, bytes: limitBytes, isReverse } = request;
    const direction = isReverse ? REVERSE : FORWARD;
    this.usedMs = this.host.now;
    const records: StoredRecord[] = [];
    let bytes = 0;
    let more = false;
    const missing = (isReverse ? this.reverse : this.forward).read({ start, end: '' }, (record) => {
      more = records.length === limitRecords || bytes >= limitBytes;
      if (more) return false;
      records.push(direction.restored(record));
      bytes += record.key.length + record.value.length;
      return true;
    });
    if (missing === null || (records.length > 0 && loads >= MOST_LOADS)) {
      done({ type: 'scanned', token: 0, records, more: more || missing !== null });
      return;
    }
    // What has no records is not read again, because it may have left the memory by then.
    const next = records.length === 0 ? missing : start;
    const again = (): void => this.read(next, request, done, loads + 1);
    if (this.isLoading) this.waiting.push(again);
    else this.load(missing, isReverse, again, done);
  }

  /** Call when an entry is committed, before the participant forgets its intent. */
  onCommitted(entry: Entry): void {
    if (!this.isUsed) return;
    const intent = this.intentOf(entry);
    if (intent === null && intentFor(entry) !== 0) {
      this.end();
      return;
    }
    const { version } = entry;
    for (const { key, value } of writesIn(entry, intent)) {
      const record = value === null ? null : { key, value, version };
      this.changed?.set(key, record);
      this.forward.change(key, record);
      if (this.reverse.bytes > 0) {
        this.reverse.change(REVERSE.placeOf(key), record && REVERSE.placed(record));
      }
    }
  }

  tick(): void {
    if (this.isUsed && this.host.now - this.usedMs > KEPT_MS && !this.isLoading) this.end();
  }

  /** Forgets the records. A load that is under way begins anew. */
  end(): void {
    this.usedMs = -Infinity;
    this.forward.shrinkTo(0);
    this.reverse.shrinkTo(0);
    this.changed = null;
  }

  /** Takes the records from `start` on into memory, and then reads the pages that wait. */
  private load(
    start: string,
    isReverse: boolean,
    again: () => void,
    onDamage: (page: Scanned) => void,
  ): void {
    const direction = isReverse ? REVERSE : FORWARD;
    const readAfter = (after: Key): void => {
      readMerged(this.host, this.primary.state.buckets, { after, isReverse, ...LOADED }, (page) => {
        const last = page.type === 'scanned' && page.more ? page.records.at(-1)!.key : null;
        const end = last === null ? '' : `${direction.placeOf(last)}\0`;
        if (last !== null && end <= start) {
          readAfter(last);
          return;
        }
        this.isLoading = false;
        if (page.type === 'damaged') {
          this.end();
          onDamage(page);
        } else {
          this.keep({ start, end }, page.records, isReverse);
          again();
        }
        for (const one of this.waiting.splice(0)) one();
      });
    };
    this.isLoading = true;
    this.changed = new Map();
    readAfter(direction.keyBefore(start));
  }

  /** Keeps the records of a range of places, with what was committed while they were read. */
  private keep(range: KeyRange, read: readonly StoredRecord[], isReverse: boolean): void {
    const { changed } = this;
    if (changed === null) return;
    this.changed = null;
    const direction = isReverse ? REVERSE : FORWARD;
    const keys = isReverse ? this.reverse : this.forward;
    const placed = read.map((record) => direction.placed(record));
    keys.add(
      range,
      placed.filter(({ key }) => key >= range.start),
    );
    for (const [key, record] of changed) {
      keys.change(direction.placeOf(key), record && direction.placed(record));
    }
  }
}
