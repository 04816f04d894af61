import type { BucketId, Key, LogId, Ordinal } from '../common/ids.js';
import { recordHash } from '../common/keyed-hash.js';
import { sizeOf, type StoredRecord } from '../common/operation.js';
import type { CopyPage, CopyPosition, CopyRequest } from '../protocol/messages.js';
import {
  DamagedBucket,
  damageMark,
  endOfPage,
  isDamageMark,
  type ScanPage,
  type StateStore,
} from '../protocol/outbox.js';
import { rowOf } from '../view/log-layout.js';
import type { ReplicaState } from './replica-state.js';
import type { LogHostWith } from './replication-context.js';
import { APPLIED_AT_ONCE, applyCommitted } from './secondary.js';

/** Most records of a page. */
export const PAGE_RECORDS = 2048;
/** Most rows of any bucket that one page passes. The learner applies no entry meanwhile. */
const PAGE_ROWS = 8 * PAGE_RECORDS;
/** Pages that are read at a time. Further requests are refused, and go to another replica. */
const READS_AT_ONCE = 32;

const NO_BYTES = new Uint8Array(0);
const REFUSAL = {
  isRefused: true,
  end: '',
  records: [],
  rows: NO_BYTES,
  matches: NO_BYTES,
  total: 0,
  damaged: [],
};

/**
 * Answers the requests of `backfill.ts` and `integrity/repair.ts`. Every in-sync replica can, in
 * any epoch, because committed records are the same on all of them. A donor keeps no state (M1):
 * it handles the rest of a request like a new one, while the learner stores the page before.
 */
export class Donor {
  private reads = 0;

  constructor(
    private readonly host: LogHostWith<'peers' | 'integrity' | 'running'>,
    /** Returns the log if it is held here. */
    private readonly heldLog: (log: LogId) => ReplicaState | undefined,
    private readonly mayLackRows: (buckets: readonly BucketId[]) => boolean,
  ) {}

  /** `known`: the buckets of the page before. The store caches what it needs for that list. */
  onRequest(from: Ordinal, request: CopyRequest, known?: readonly BucketId[]): void {
    const { host } = this;
    const { id, positions, start, end, bytes, keys } = request;
    const [repaired] = request.buckets;
    const isRepair = repaired !== undefined;
    const states = new Set(positions.flatMap((position) => this.stateAt(position, isRepair) ?? []));
    const all = known ?? Array.from(states).flatMap((state) => state.buckets);
    // After a crash or a backfill, records may have effects of entries that are not applied yet.
    const [{ last: sequence } = { last: 0 }] = states;
    const answer = (page: ScanPage | null): void => {
      const body = page === null ? REFUSAL : this.differenceOf(page, request);
      const totalBytes =
        request.totalBytes - Math.max(1, bytes, sizeOf(body.records) + body.rows.length);
      // The learner must apply entries before it can repair a damaged record.
      const mayContinue = !body.isRefused && body.damaged.length === 0 && !isRepair;
      const hasNext = mayContinue && body.end !== end && totalBytes >= bytes;
      host.peers.send(from, { type: 'copyPage', id, start, hasNext, sequence, ...body });
      if (hasNext) this.onRequest(from, { ...request, start: body.end, totalBytes }, all);
    };
    const isHeld = states.size === positions.length && (!isRepair || all.includes(repaired));
    const hasKeys = isRepair && keys.length > 0;
    const isOutside = hasKeys && !host.running.rows[repaired]?.replicas.includes(host.self);
    if (isOutside && !isHeld) answer(this.read(repaired, request, true));
    else if (!isHeld || this.reads >= READS_AT_ONCE) answer(null);
    else if (hasKeys) answer(this.read(repaired, request, false));
    else {
      this.reads += 1;
      const token = host.expect((completion) => {
        this.reads -= 1;
        answer(completion.type === 'scanned' ? completion : null);
      });
      const limits = { records: PAGE_RECORDS, bytes, rows: PAGE_ROWS };
      const range = { buckets: isRepair ? [repaired] : all, start, end };
      const isRaw = request.takesRows && !isRepair && request.hashes.length === 0;
      host.outbox.scan(token, { ...range, ...limits, isBulk: true, passesDamage: true, isRaw });
    }
  }

  /**
   * Reads the first keys, until their records have `bytes`. `isOld`: this copy may be outdated, so
   * a record without the requested fingerprint is as good as a damaged one.
   */
  private read(bucket: BucketId, request: CopyRequest, isOld: boolean): ScanPage {
    const { store } = this.host;
    const records: StoredRecord[] = [];
    const damage: DamagedBucket[] = [];
    for (const [at, key] of request.keys.entries()) {
      if (sizeOf(records) > request.bytes) return { records, damage, more: true };
      const isUsable = !isOld || hasWritten(store, bucket, key, request.fingerprints[at] ?? 0);
      try {
        if (!isUsable)
          throw new DamagedBucket(bucket, "this server's copy of the record is outdated", key);
        const record = store.get(bucket, key);
        if (record !== undefined) records.push(record);
      } catch (error) {
        if (isUsable) this.host.integrity.note(error);
        records.push(damageMark(key));
        damage.push(error as DamagedBucket);
      }
    }
    return { records, damage, more: false };
  }

  /** Leaves out the records that the learner has. */
  private differenceOf(page: ScanPage, request: CopyRequest): Difference {
    const { hashes, seed } = request;
    const places = new Map(hashes.map((hash, place) => [hash, place]));
    const matches = new Uint8Array(hashes.length);
    const intact = page.records.filter((record) => !isDamageMark(record));
    const records = intact.filter((record) => {
      const place = places.size === 0 ? undefined : places.get(recordHash(seed, record));
      if (place !== undefined) matches[place] = 1;
      return place === undefined;
    });
    const damaged = (page.damage ?? []).map(({ bucket, key = '' }) => {
      return damageMark(key, this.host.store.fingerprint(bucket, key));
    });
    const end = endOfPage(page, request);
    const { bytes: rows = NO_BYTES, count = 0 } = page.rows ?? {};
    return { isRefused: false, end, records, rows, matches, total: intact.length + count, damaged };
  }

  /** Returns the replica if it can be a donor, and has applied at least what the requester has. */
  private stateAt(position: CopyPosition, isRepair: boolean): ReplicaState | undefined {
    const { host } = this;
    const { log, founded, sequence, ballot } = position;
    const row = rowOf(host.running, log);
    const state = this.heldLog(log);
    if (row?.founded !== founded || state?.verified !== true) return undefined;
    // A learner that has caught up from the log alone may have the last intact copy of a record.
    const isExact = isRepair && state.exact && state.followed > 0;
    if (!isExact && !row.replicas.includes(host.self)) return undefined;
    // A scan does not notice lost rows, and the learner would delete its own.
    if (!isRepair && row.replicas.length > 1 && this.mayLackRows(state.buckets)) return undefined;
    // The learner may have received the commit point before this secondary.
    if (row.replicas[0] !== host.self && state.ballotAt(sequence) === ballot) {
      state.committed = Math.max(state.committed, Math.min(sequence, state.matched));
      applyCommitted(state, host, APPLIED_AT_ONCE);
    }
    return state.commitPoint >= sequence ? state : undefined;
  }
}

type Difference = Omit<CopyPage, 'type' | 'id' | 'start' | 'hasNext' | 'sequence'>;

/** True if the store has an intact record with this fingerprint. */
export function hasWritten(
  store: StateStore,
  bucket: BucketId,
  key: Key,
  fingerprint: number,
): boolean {
  if (fingerprint === 0 || store.fingerprint(bucket, key) !== fingerprint) return false;
  try {
    return store.peek(bucket, key) !== undefined;
  } catch (error) {
    if (error instanceof DamagedBucket) return false;
    throw error;
  }
}
