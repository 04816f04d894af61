import type { BucketId, ClientId } from '../common/ids.js';
import type { DedupResult, DedupRow } from './messages.js';
import { type Draft, NO_SUMS } from '../common/operation.js';
import { OrderedByNumber } from '../common/ordered-by-number.js';
import { ownerOf, Shares } from '../common/shares.js';

/** Time for which a silent client's results are kept, in ms of the log's clock. */
export const DEDUP_AGE_MS = 600_000;
/** Silent clients are looked for each time that the log's clock has passed this many ms. */
export const SWEEP_MS = 10_000;
/**
 * The time between two entries makes results older by at most this, in ms, because clients cannot
 * retry while there is no primary.
 */
const PAUSE_MS = 60_000;

/** A result counts once more for each such number of sums, so that the bounds hold in bytes. */
const SUMS_IN_RESULT = 4;

export function weightOf({ sums }: DedupResult): number {
  return sums === undefined ? 1 : 1 + Math.floor(sums.length / SUMS_IN_RESULT);
}

/** Bounds of the tables (U3). Those of one table are applied with each entry. */
export const DEDUP_LIMITS = {
  /** Results kept for a client that never sends `resolvedBelow`. */
  unresolved: 8192,
  /** Results kept for any other client: more than it can have in flight. */
  perClient: 65_536,
  /** Results kept for all clients; each takes about 40 bytes in a checkpoint and 80 in memory. */
  results: 2 ** 19,
  /** Results in the tables of all logs of a server. */
  serverResults: 2 ** 20,
  /** Clients in these tables. Each keeps a result, so this is at most half of `serverResults`. */
  serverClients: 2 ** 19,
} as const;

/** Detail of the refusal of a request whose result was dropped. */
export const RESOLVED =
  'this request number is too old to be retried, because its result is not kept any more (the ' +
  `client has confirmed the result or sent ${DEDUP_LIMITS.unresolved} later writes, or the ` +
  'server ran out of room for results); an earlier attempt may have taken effect';

/** Detail of the refusal of a request that is not a retry of the one that had its number. */
export const REUSED =
  'another request has the same client id and request number; no key was changed; give each ' +
  'process its own client id, and each write its own number';

/** Detail of the refusal of a write that was numbered before an accepted loss. */
export const BEFORE_LOSS =
  'an operator accepted a data loss (--accept-data-loss) after this write was first sent, so ' +
  'the server cannot tell whether an earlier attempt took effect';

/** Detail of the refusal of a write that does not state when it was numbered. */
export const SOON_AFTER_LOSS =
  `an operator accepted a data loss less than ${DEDUP_AGE_MS / 60_000} minutes ago, so the ` +
  'server cannot tell whether this write is a retry of one that already took effect; for now, ' +
  'send new writes without an idempotency key (`client` and `client_sequence`)';

/**
 * Stands for the clients whose results an accepted loss has destroyed. The first entry after the
 * loss gives it a row, so the time of the loss reaches every copy and successor of the log.
 */
export const LOST_REQUESTS = { client: 'results are lost', clientSequence: 1, resolvedBelow: 1 };

/** Adds the optional fields that are not 0, so that most results take no memory for them. */
export function withOptional(
  result: Draft<DedupResult>,
  fingerprint: number,
  deleted: number,
  sum: number,
  sums = NO_SUMS,
): DedupResult {
  if (fingerprint !== 0) result.fingerprint = fingerprint;
  if (deleted !== 0) result.deleted = deleted;
  if (sum !== 0) result.sum = sum;
  if (sums.length > 0) result.sums = sums;
  return result;
}

interface ClientRow {
  floor: number;
  atMs: number;
  /** Results of requests from `floor` on. */
  readonly results: OrderedByNumber<DedupResult>;
}

/** The rows of one user while the table is trimmed. */
interface UserRows {
  readonly rows: (readonly [RequestResults, ClientRow])[];
  /** Results in these rows. */
  kept: number;
  /** Most results that one of them has. */
  most: number;
}

/**
 * What the table has for a request: its result, 'resolved' if results for its number are not kept
 * any more, or 'new'.
 */
export type DedupVerdict = DedupResult | 'resolved' | 'new';

/**
 * (client, request number) → result of the writes of one log (D4), in the replicated state.
 * With each write, a client sends the number below which all its writes are resolved. Their results
 * are dropped, and a late copy below that floor is refused, and never taken for a new request.
 *
 * The floor also rises at the bounds of `DEDUP_LIMITS`, so replicas may have different floors. On
 * each of them, an applied request has its result or is below the floor.
 */
export class RequestResults {
  private readonly clients = new Map<ClientId, ClientRow>();
  /** Number of clients by the tag of their user. The primary admits new clients by it. */
  readonly owners = Shares.of('clientIds');
  /** Results in all rows. */
  private kept = 0;
  /** Latest time of any row. */
  private latestMs = 0;
  /** Row of the last lookup, since most requests that arrive together are of one client. */
  private last: { readonly client: ClientId; readonly row: ClientRow } | null = null;

  lookup(client: ClientId, clientSequence: number): DedupVerdict {
    const row = this.rowOf(client);
    if (row === undefined) return 'new';
    return row.results.get(clientSequence) ?? (clientSequence < row.floor ? 'resolved' : 'new');
  }

  /** The first result recorded for a request stays. */
  record(
    client: ClientId,
    clientSequence: number,
    resolvedBelow: number,
    atMs: number,
    result: DedupResult,
  ): void {
    if (client === '') return;
    let row = this.rowOf(client);
    if (row === undefined) {
      row = { floor: 0, atMs, results: new OrderedByNumber(weightOf) };
      this.clients.set(client, row);
      this.owners.add(ownerOf(client), 1);
    }
    const { results } = row;
    const before = results.weight;
    if (atMs > row.atMs) row.atMs = atMs;
    if (resolvedBelow > row.floor) {
      row.floor = resolvedBelow;
      results.deleteBelow(resolvedBelow);
    }
    // Below the floor, the abort of a leftover intent could replace a commit that was dropped.
    if (result.committed || clientSequence >= row.floor) results.add(clientSequence, result);
    this.kept += results.weight - before;
    const { unresolved, perClient } = DEDUP_LIMITS;
    if (results.weight > unresolved) this.trim(row, resolvedBelow === 0 ? unresolved : perClient);
    if (this.kept > DEDUP_LIMITS.results) RequestResults.limit([this], DEDUP_LIMITS.results);
    if (atMs > this.latestMs) this.advance(atMs);
  }

  has(client: ClientId): boolean {
    return this.rowOf(client) !== undefined;
  }

  /** True until the results that an accepted loss has destroyed would have been dropped. */
  lacksResults(nowMs: number): boolean {
    const row = this.clients.get(LOST_REQUESTS.client);
    return row !== undefined && row.atMs >= nowMs - DEDUP_AGE_MS;
  }

  /** Call this when the next entry is later than the one before by `ms`. */
  onPause(ms: number): void {
    if (ms <= PAUSE_MS) return;
    for (const [client, row] of this.clients) {
      // Otherwise an idle log would refuse writes long after the loss.
      if (client === LOST_REQUESTS.client) continue;
      row.atMs += ms - PAUSE_MS;
      if (row.atMs > this.latestMs) this.latestMs = row.atMs;
    }
  }

  /** Rows for a checkpoint or snapshot. */
  rows(): DedupRow[] {
    return Array.from(this.clients, ([client, row]) => ({
      client,
      floor: row.floor,
      atMs: row.atMs,
      results: row.results.entries(),
    }));
  }

  private rowOf(client: ClientId): ClientRow | undefined {
    if (this.last?.client === client) return this.last.row;
    const row = this.clients.get(client);
    if (row !== undefined) this.last = { client, row };
    return row;
  }

  load(rows: readonly DedupRow[]): void {
    this.clients.clear();
    this.owners.clear();
    this.last = null;
    this.kept = 0;
    this.latestMs = 0;
    for (const { client, floor, atMs, results } of rows) {
      const row: ClientRow = { floor, atMs, results: new OrderedByNumber(weightOf) };
      for (const [number, result] of results) row.results.add(number, result);
      this.clients.set(client, row);
      this.owners.add(ownerOf(client), 1);
      this.kept += row.results.weight;
      if (atMs > this.latestMs) this.latestMs = atMs;
    }
  }

  /** Drops all but the newest results of a client, which are the ones with the highest numbers. */
  private trim(row: ClientRow, most: number): void {
    const { results } = row;
    const before = results.weight;
    if (before <= most) return;
    row.floor = Math.max(row.floor, results.keepLast(most));
    this.kept += results.weight - before;
  }

  /**
   * Keeps half of `bound` results, if the tables together exceed it. The user with the most results
   * loses some first (R2), and its clients with few of them keep theirs.
   */
  static limit(tables: readonly RequestResults[], bound: number): void {
    const total = (): number => tables.reduce((sum, { kept }) => sum + kept, 0);
    if (total() <= bound) return;
    const users = new Map<string, UserRows>();
    for (const table of tables) {
      for (const [client, row] of table.clients) {
        const owner = ownerOf(client);
        const user = users.getOrInsertComputed(owner, () => ({ rows: [], kept: 0, most: 0 }));
        if (row.results.weight > 1) user.rows.push([table, row]);
        user.kept += row.results.weight;
        user.most = Math.max(user.most, row.results.weight);
      }
    }
    for (let kept = total(); kept > bound / 2; kept = total()) {
      let largest: UserRows | null = null;
      for (const user of users.values()) {
        if (user.most > 1 && user.kept > (largest?.kept ?? 0)) largest = user;
      }
      if (largest === null) return;
      largest.most = Math.floor(largest.most / 2);
      for (const [table, row] of largest.rows) table.trim(row, largest.most);
      largest.kept -= kept - total();
    }
  }

  /** Sets the time of the table, and removes silent clients if a sweep is due. */
  private advance(nowMs: number): void {
    const isDue = Math.floor(nowMs / SWEEP_MS) > Math.floor(this.latestMs / SWEEP_MS);
    this.latestMs = nowMs;
    if (isDue) this.sweep(nowMs);
  }

  /** Removes the clients that are silent at the time of an entry. */
  sweep(nowMs: number): void {
    this.last = null;
    for (const [client, row] of this.clients) {
      if (row.atMs >= nowMs - DEDUP_AGE_MS) continue;
      this.clients.delete(client);
      this.owners.add(ownerOf(client), -1);
      this.kept -= row.results.weight;
    }
  }
}

function detailsOf({ deleted = 0, sums = NO_SUMS }: DedupResult): number {
  return deleted + sums.length;
}

/** The table of a log, whose requests were up to `clockMs` on that log's clock. */
export interface FormerResults {
  readonly clockMs: number;
  readonly rows: readonly DedupRow[];
}

/**
 * Rows for a log with these buckets and this clock, from the tables of the logs that had them. A
 * client numbers its requests over all logs, so its floor counts wherever it continues.
 */
export function inheritedRows(
  buckets: ReadonlySet<BucketId>,
  tables: readonly FormerResults[],
  nowMs: number,
): DedupRow[] {
  const clients = new Map<ClientId, DedupRow>();
  for (const { clockMs, rows } of tables) {
    for (const { client, floor, atMs, results } of rows) {
      const own = results.filter(([, { bucket }]) => buckets.has(bucket));
      if (floor === 0 && own.length === 0) continue;
      const other = clients.get(client);
      clients.set(client, {
        client,
        floor: Math.max(floor, other?.floor ?? 0),
        atMs: Math.max(nowMs - (clockMs - atMs), other?.atMs ?? 0),
        results: other === undefined ? own : [...other.results, ...own],
      });
    }
  }
  return Array.from(clients.values(), (row) => {
    const results = row.results.filter(([number]) => number >= row.floor);
    // Of the results of one transaction, the first stays. Only the coordinator's has the count and
    // the sums.
    results.sort(([one, own], [other, its]) => one - other || detailsOf(its) - detailsOf(own));
    return { ...row, results };
  });
}
