import type { BucketId, LogId, Ordinal } from '../common/ids.js';
import { recordHash } from '../common/keyed-hash.js';
import type { CopyPage, CopyPosition, CopyRequest } from '../protocol/messages.js';
import { endOfPage, type ScanPage } from '../protocol/outbox.js';
import { rowOf } from '../view/log-layout.js';
import type { ReplicaState } from './replica-state.js';
import type { ReplicationContext } from './replication-context.js';
import { APPLIED_AT_ONCE, applyCommitted } from './secondary.js';

/** Most records of a page. */
export const PAGE_RECORDS = 2048;
/** Most rows of any bucket that one page passes. The learner applies no entry meanwhile. */
const PAGE_ROWS = 8 * PAGE_RECORDS;
/** Pages that are read at a time. Further requests are refused, and go to another replica. */
const READS_AT_ONCE = 32;

const REFUSAL = { isRefused: true, end: '', records: [], matches: new Uint8Array(0), total: 0 };

/**
 * Answers the requests of `backfill.ts`. Every in-sync replica can, in any epoch, because committed
 * records are the same on all of them. A donor keeps no state of a copy (M1).
 */
export class Donor {
  private reads = 0;

  constructor(
    private readonly host: ReplicationContext,
    /** Returns the log if it is held here. */
    private readonly heldLog: (log: LogId) => ReplicaState | undefined,
    private readonly isDamaged: (bucket: BucketId) => boolean,
  ) {}

  onRequest(from: Ordinal, request: CopyRequest): void {
    const { host } = this;
    const { id, positions, start, end, bytes } = request;
    const states = new Set(positions.flatMap((position) => this.stateAt(position) ?? []));
    if (states.size < positions.length || this.reads >= READS_AT_ONCE) {
      host.send(from, { type: 'copyPage', id, ...REFUSAL });
      return;
    }
    this.reads += 1;
    const token = host.expect((completion) => {
      this.reads -= 1;
      const page = completion.type === 'scanned' ? differenceOf(completion, request) : REFUSAL;
      host.send(from, { type: 'copyPage', id, ...page });
    });
    const buckets = Array.from(states).flatMap((state) => state.buckets);
    const limits = { records: PAGE_RECORDS, bytes, rows: PAGE_ROWS };
    host.outbox.scan(token, { buckets, start, end, ...limits, isBulk: true });
  }

  /** Returns the replica if it is in sync, and has applied at least what the learner has. */
  private stateAt({ log, founded, sequence, ballot }: CopyPosition): ReplicaState | undefined {
    const { host } = this;
    const row = rowOf(host.running, log);
    const state = this.heldLog(log);
    if (row?.founded !== founded || !row.replicas.includes(host.self)) return undefined;
    if (state?.verified !== true) return undefined;
    // A scan does not notice lost rows, and the learner would delete its own.
    if (row.replicas.length > 1 && state.buckets.some(this.isDamaged)) return undefined;
    // The learner may have received the commit point before this secondary.
    if (row.replicas[0] !== host.self && state.ballotAt(sequence) === ballot) {
      state.committed = Math.max(state.committed, Math.min(sequence, state.matched));
      applyCommitted(state, host, APPLIED_AT_ONCE);
    }
    return state.commitPoint >= sequence ? state : undefined;
  }
}

/** Leaves out the records that the learner has. */
function differenceOf(page: ScanPage, request: CopyRequest): Omit<CopyPage, 'type' | 'id'> {
  const { hashes, seed } = request;
  const places = new Map(hashes.map((hash, place) => [hash, place]));
  const matches = new Uint8Array(hashes.length);
  const records = page.records.filter((record) => {
    const place = places.size === 0 ? undefined : places.get(recordHash(seed, record));
    if (place !== undefined) matches[place] = 1;
    return place === undefined;
  });
  const end = endOfPage(page, request);
  return { isRefused: false, end, records, matches, total: page.records.length };
}
