import { assert } from '../common/assert.js';
import { Code } from '../common/codes.js';
import type { Key, Ordinal } from '../common/ids.js';
import { changesOf, ConditionKind, type Operation, sizeOf } from '../common/operation.js';
import { OperationKind } from '../common/operation-kinds.js';
import { type OrderedRequest, putsOf, reservePercentOf } from '../common/ordered.js';
import { sizeText } from '../common/size-text.js';
import type { Entry } from '../protocol/entry.js';
import type { LogSize, SizeAck, SizeReport } from '../protocol/messages.js';
import { logsOf, MOST_SIZES, ReportedSizes, sizeIn } from '../protocol/namespace-sizes.js';
import type { HostWith } from '../protocol/server-context.js';
import { NO_LOG } from '../view/log-layout.js';
import { liveNamespaces, Mode, type Namespace, namespaceOf } from '../view/namespace.js';
import { dropForgotten, isUp, type LogRow } from '../view/view.js';
import { type Obstacle, PROCEED, refuse, wait } from '../protocol/verdict.js';

/**
 * Interval at which a server reports the sizes of its namespaces to the other servers, until they
 * acknowledge them, ms.
 */
const REPORT_MS = 500;
/**
 * The minimum time between two reports of namespace sizes is this many ms, multiplied by the number
 * of servers.
 */
const PAUSE_MS = 0.1;
/**
 * After a start or a new quota, writes wait at most this long for all primaries to report the
 * namespace's size, ms.
 */
const FIRST_REPORT_MS = 2 * REPORT_MS;
/**
 * Tolerance, as a fraction of a quota. Uncommitted writes may total this much even if less space is
 * free. A server reports a size early once it has changed by the server's share of this much.
 */
const SLACK = 0.01;
/** Estimated bytes that a stored record takes beyond its key and value. */
const RECORD_BYTES = 48;
/**
 * The reserve beyond a quota: this fraction of it, but at least `leastBytes`, of which one
 * transaction cannot take half.
 */
const RESERVE = { part: 0.1, leastBytes: 8 * 1024 * 1024 } as const;

/** A namespace with a quota, as this server accounts for it. */
class Quota {
  namespace!: Namespace;
  maxBytes = 0;
  logs: readonly LogRow[] = [];
  /** The logs for which this server accepts writes, and so counts the records itself. */
  own: readonly LogRow[] = [];
  /** Number of servers that accept writes of the namespace. They share its free space equally. */
  writers = 1;
  /**
   * Bytes of the namespace in the whole cluster, and in the `own` logs. Both are out of date if
   * `isStale`.
   */
  bytes = 0;
  ownBytes = 0;
  isStale = true;
  /**
   * The value of `ownBytes` in this server's last report to the other servers, and whether the
   * namespace was full then.
   */
  reportedBytes = 0;
  wasFull = false;
  /**
   * Upper estimate of the bytes that unanswered writes and uncommitted entries will add to the
   * namespace.
   */
  inFlightBytes = 0;
  /** True while writes wait until the namespace's size is known. Later writes queue behind them. */
  hasQueue = false;

  /**
   * `awaitedMs`: until this time, writes wait for primaries that have not reported their part of
   * the size, monotonic ms.
   */
  constructor(public awaitedMs: number) {}

  /** Number of times that a value is stored: 2 in an ordered namespace, because of its history. */
  get copies(): number {
    return this.namespace.history === undefined ? 1 : 2;
  }
}

/** The part of `Quota.inFlightBytes` that one request or entry has reserved. */
interface Reservation {
  readonly quota: Quota;
  readonly bytes: number;
  readonly next: Reservation | null;
}

/**
 * Enforces the quotas of namespaces (Q1, docs/decisions/0034). Primaries report the sizes of their
 * logs to all servers, so each server can compute a namespace's total size without the view leader.
 * A write is admitted while that size is below the quota. The check reads no stored value.
 */
export class Quotas {
  private all = new Map<number, Quota>();
  private readonly sizes = new ReportedSizes();
  private readonly reservations = new Map<number | Entry, Reservation>();
  /** Quotas whose local size may have changed since `flush` last checked them. */
  private readonly written = new Set<Quota>();
  private hasQueues = false;
  /**
   * When this server last reported namespace sizes, monotonic ms. `allReportedMs` counts only
   * reports of all namespaces.
   */
  private allReportedMs = -Infinity;
  private reportedMs = -Infinity;
  /**
   * The last report of all namespace sizes, as JSON, to detect whether the next one differs. Reset
   * to null by a new view, and by a report of only some sizes.
   */
  private reported: string | null = null;
  /**
   * Servers that have not acknowledged our latest namespace sizes, each with the time since which
   * we wait, monotonic ms. Acknowledgements of earlier reports are ignored.
   */
  private readonly awaited = new Map<Ordinal, number>();
  /**
   * Servers that have acknowledged a size report of this process. A report to any other server also
   * asks that server to send its own sizes.
   */
  private readonly greeted = new Set<Ordinal>();

  constructor(private readonly host: HostWith<'parking'>) {}

  /** Call when the server has adopted a view. */
  adopt(): void {
    const { view, self, now } = this.host;
    const before = this.all;
    this.all = new Map();
    for (const namespace of liveNamespaces(view)) {
      const { number, maxBytes, mode } = namespace;
      if (maxBytes === undefined) continue;
      const quota = before.get(number) ?? new Quota(now + FIRST_REPORT_MS);
      const writersOf = ({ replicas }: LogRow): readonly Ordinal[] =>
        mode === Mode.Causal ? replicas : replicas.slice(0, 1);
      quota.namespace = namespace;
      quota.maxBytes = maxBytes;
      quota.logs = logsOf(namespace, view);
      quota.own = quota.logs.filter((row) => writersOf(row).includes(self));
      quota.writers = Math.max(1, new Set(quota.logs.flatMap(writersOf)).size);
      this.all.set(number, quota);
    }
    for (const number of before.keys()) if (!this.all.has(number)) this.sizes.forget(number);
    dropForgotten(view, this.greeted);
    this.reported = null;
    if (this.all.size > 0) this.reportAll();
  }

  /** Returns the size of a namespace in the whole cluster, in bytes; null if it has no quota. */
  usedBytes(namespace: number): number | null {
    const quota = this.all.get(namespace);
    if (quota === undefined) return null;
    quota.isStale = true;
    return this.measured(quota).bytes;
  }

  /** True if the namespace uses at least the fraction `part` of its quota. */
  isFull(namespace: number, part = 1): boolean {
    const bytes = this.usedBytes(namespace);
    return bytes !== null && bytes >= part * this.all.get(namespace)!.maxBytes;
  }

  admit(request: number, operation: Operation): Obstacle | null {
    if (this.all.size === 0) return PROCEED;
    // A write that was parked after this check comes here a second time, so free what it reserved
    // the first time.
    this.release(request);
    if (operation.writes === null) {
      const quota = this.all.get(namespaceOf(operation.key));
      if (quota === undefined) return PROCEED;
      const bytes = quota.copies * growthOf(operation);
      return this.reserve(request, quota, bytes, reservePercentOf(operation.ordered));
    }
    const growth = new Map<Quota, number>();
    for (const { key, value, condition } of changesOf(operation)) {
      const quota = this.all.get(namespaceOf(key));
      if (quota === undefined) continue;
      const bytes = condition === ConditionKind.KeepsValue ? 0 : recordBytes(key, value);
      growth.set(quota, (growth.get(quota) ?? 0) + bytes);
    }
    for (const [quota, bytes] of growth) {
      const verdict = this.reserve(request, quota, bytes);
      if (verdict !== PROCEED) return verdict;
    }
    return PROCEED;
  }

  /**
   * Reserves quota for the bytes that a log entry stores. An entry can be larger than its request:
   * an `expire` has no value, but its entry stores the key's value again.
   */
  onLogged(entry: Entry): void {
    if (this.all.size === 0) return;
    for (const { key, value } of entry.transaction?.writes ?? [entry]) {
      const quota = value === null ? undefined : this.all.get(namespaceOf(key));
      if (quota !== undefined) this.hold(entry, quota, quota.copies * recordBytes(key, value));
    }
  }

  /**
   * Frees a reservation. Call when a request is answered or forwarded, or when an entry is
   * committed or its primary steps down.
   */
  release(holder: number | Entry): void {
    if (this.reservations.size === 0) return;
    for (let one = this.reservations.get(holder) ?? null; one !== null; one = one.next) {
      one.quota.inFlightBytes -= one.bytes;
      assert(one.quota.inFlightBytes >= 0, 'a reservation of a quota is released once');
      this.touch(one.quota);
    }
    this.reservations.delete(holder);
  }

  onWritten(key: Key): void {
    const quota = this.all.get(namespaceOf(key));
    if (quota !== undefined) this.touch(quota);
  }

  onReport(from: Ordinal, { sizes, epoch, sentMs, isFirst }: SizeReport): void {
    const { view, now, outbox } = this.host;
    if (isFirst && isUp(view, from) && !this.awaited.has(from)) this.awaited.set(from, now);
    // Acknowledges only if both servers have the same view. Otherwise our view may not list the
    // sender as primary, so we may ignore its sizes, and it must send them again.
    if (epoch > 0 && epoch === view.epoch) outbox.send(from, { type: 'sizeAck', sentMs });
    // Keeps even the sizes of namespaces without a quota, because the view that sets one may arrive
    // after the report.
    this.sizes.onReport(from, sizes, view);
    for (const { namespace } of sizes) {
      const quota = this.all.get(namespace);
      if (quota !== undefined) quota.isStale = true;
    }
  }

  onAck(from: Ordinal, { sentMs }: SizeAck): void {
    // Ignores the acknowledgement of an outdated size report. If `sentMs` is in the future, the
    // report was sent before this server restarted, by another monotonic clock.
    if (sentMs < (this.awaited.get(from) ?? Infinity) || sentMs > this.host.now) return;
    this.awaited.delete(from);
    this.greeted.add(from);
  }

  /**
   * Detects size changes that no request caused (expiry, compaction, causal replication), and
   * resends unacknowledged sizes.
   */
  tick(): void {
    if (this.all.size === 0) return;
    if (this.host.now - this.allReportedMs >= REPORT_MS) this.reportAll();
    for (const quota of this.all.values()) if (quota.bytes >= quota.maxBytes) this.touch(quota);
  }

  /**
   * Retries waiting writes, and reports sizes that have changed much. Call at the end of a batch of
   * inputs, before the logs send their entries.
   */
  flush(): void {
    if (this.hasQueues) {
      this.hasQueues = false;
      for (const quota of this.all.values()) quota.hasQueue = false;
      this.host.parking.retry(NO_LOG);
    }
    const { now, view } = this.host;
    if (this.written.size === 0 || now - this.reportedMs < PAUSE_MS * view.members.size) return;
    const changed = Array.from(this.written).filter((quota) => {
      const { bytes, ownBytes, reportedBytes, maxBytes, writers, wasFull } = this.measured(quota);
      const change = Math.abs(ownBytes - reportedBytes);
      if (change >= (SLACK * maxBytes) / writers) return true;
      return change > 0 && (wasFull || bytes >= maxBytes);
    });
    this.written.clear();
    const sizes = this.sizesOf(changed);
    if (sizes.length === 0) return;
    this.reported = null;
    for (const server of this.others()) this.send(server, sizes, false);
  }

  private touch(quota: Quota): void {
    quota.isStale = true;
    this.written.add(quota);
  }

  /**
   * Reserves `bytes` of the quota, or returns why the write cannot proceed. A write of 0 bytes
   * always proceeds. `percent`: the part of `RESERVE` that the write may use.
   */
  private reserve(request: number, quota: Quota, bytes: number, percent = 0): Obstacle | null {
    if (bytes > 0) {
      const extraBytes =
        (Math.max(RESERVE.part * quota.maxBytes, RESERVE.leastBytes) * percent) / 100;
      const freeBytes = quota.maxBytes + extraBytes - this.measured(quota).bytes;
      if (freeBytes <= 0) return { ...refuse(Code.QuotaExceeded, refusalOf(quota)), at: NO_LOG };
      // If uncommitted writes could fill the quota, this write waits for them. It is not refused,
      // because they may overwrite existing values and add nothing to the size.
      const shareBytes = Math.max(freeBytes, SLACK * quota.maxBytes) / quota.writers;
      if (quota.hasQueue || quota.inFlightBytes >= shareBytes || this.lacksReport(quota)) {
        this.release(request);
        quota.hasQueue = this.hasQueues = true;
        const why =
          `namespace ${quota.namespace.name} has a quota, and the write waits until the server ` +
          'knows whether it fits';
        return { ...wait(why), at: NO_LOG };
      }
    }
    this.hold(request, quota, bytes);
    return PROCEED;
  }

  private hold(holder: number | Entry, quota: Quota, bytes: number): void {
    quota.inFlightBytes += bytes;
    this.reservations.set(holder, { quota, bytes, next: this.reservations.get(holder) ?? null });
  }

  /**
   * True just after a start or a new quota, while some primary has not reported its part of the
   * namespace's size.
   */
  private lacksReport(quota: Quota): boolean {
    if (this.host.now >= quota.awaitedMs) return false;
    if (!quota.logs.every(({ log }) => this.sizes.has(quota.namespace.number, log))) return true;
    quota.awaitedMs = -Infinity;
    return false;
  }

  private measured(quota: Quota): Quota {
    if (!quota.isStale) return quota;
    const { namespace } = quota;
    quota.ownBytes = 0;
    for (const row of quota.own) {
      const counts = sizeIn(this.host, namespace, row.buckets);
      this.sizes.set(namespace.number, row, counts);
      quota.ownBytes += counts.bytes;
    }
    quota.bytes = this.sizes.of(namespace.number).bytes;
    quota.isStale = false;
    return quota;
  }

  /**
   * Sends all namespace sizes to the other servers. Unchanged sizes are repeated only until they
   * are acknowledged, so an idle server sends none.
   */
  private reportAll(): void {
    const { now } = this.host;
    this.allReportedMs = now;
    for (const quota of this.all.values()) quota.isStale = true;
    const sizes = this.sizesOf(this.all.values());
    const text = JSON.stringify(sizes);
    const isRepeated = text === this.reported;
    this.reported = text;
    if (!isRepeated) {
      this.awaited.clear();
      for (const server of this.others()) this.awaited.set(server, now);
    }
    // Requests an acknowledgement only if the sizes are unchanged and fit into one message. With
    // several messages, one acknowledgement would not prove that all of them arrived.
    const asks = isRepeated && sizes.length <= MOST_SIZES;
    for (const server of this.awaited.keys()) this.send(server, sizes, asks);
  }

  private others(): Ordinal[] {
    const { view, self } = this.host;
    return Array.from(view.members.keys()).filter((one) => one !== self && isUp(view, one));
  }

  /** Returns the sizes of the logs that this server leads, and notes them as reported. */
  private sizesOf(quotas: Iterable<Quota>): LogSize[] {
    const { self } = this.host;
    const sizes: LogSize[] = [];
    for (const quota of quotas) {
      const { namespace, own, ownBytes, bytes, maxBytes } = this.measured(quota);
      quota.reportedBytes = ownBytes;
      quota.wasFull = bytes >= maxBytes;
      for (const { log, buckets, replicas } of own) {
        if (replicas[0] !== self) continue;
        sizes.push({ log, namespace: namespace.number, ...sizeIn(this.host, namespace, buckets) });
      }
    }
    return sizes;
  }

  private send(to: Ordinal, all: readonly LogSize[], asks: boolean): void {
    const { view, outbox, now } = this.host;
    const head = { epoch: asks ? view.epoch : 0, sentMs: now, isFirst: !this.greeted.has(to) };
    this.reportedMs = now;
    for (let first = 0; first === 0 || first < all.length; first += MOST_SIZES) {
      outbox.send(to, { type: 'sizeReport', sizes: all.slice(first, first + MOST_SIZES), ...head });
    }
  }
}

function recordBytes(key: Key, value: Uint8Array | null): number {
  return value === null ? 0 : key.length + value.length + RECORD_BYTES;
}

/**
 * Estimates the bytes that a write other than a `setr` adds. 0 for those that even a full namespace
 * accepts, such as deletes.
 */
function growthOf({ kind, key, value, ordered }: Operation): number {
  if (ordered !== null) return orderedGrowthOf(ordered);
  if (kind !== OperationKind.Set && kind !== OperationKind.Add) return 0;
  return key.length + (value?.length ?? 0) + RECORD_BYTES;
}

function orderedGrowthOf(request: OrderedRequest): number {
  if (request.type === 'grant') return RECORD_BYTES;
  const puts = putsOf(request);
  return sizeOf(puts) + puts.length * RECORD_BYTES;
}

function refusalOf({ namespace: { name, history }, bytes, maxBytes }: Quota): string {
  const use = `it holds ${sizeText(bytes)}, and its quota is ${sizeText(maxBytes)}`;
  const more =
    history === undefined
      ? ''
      : '; old versions of keys count, too, until they expire or `kvs-client compact` deletes them';
  return `namespace ${name} is full, so nothing was written: ${use}${more}`;
}
