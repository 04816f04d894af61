import { performance } from 'node:perf_hooks';

import type { Ordinal } from '../../core/common/ids.js';
import type { Operation } from '../../core/common/operation.js';
import type { WindowMap } from '../../core/common/window-map.js';
import type { StorageServer } from '../../core/server/storage-server.js';
import { Histogram } from '../../runtime/histogram.js';
import type { Logger } from '../../runtime/logger.js';
import type { ActivitySample, OpenWatch } from '../../wire/gen/kvs/v1/activity.js';
import type { RequestCounts, RequestTotals } from './request-counts.js';
import { operationIndex, type ServedRequest, WATCH } from './request.js';
import { SlowOperations } from './slow-operations.js';
import { WatchLags } from './watch-lags.js';

/** The totals are kept every 5 s, for 10 min. */
const SAMPLE_MS = 5000;
const SAMPLES = 120;
/** Most open requests that a list of the watches is made from, so that it takes a few ms. */
const MOST_LISTED = 10_000;

/** Measures the requests of a running server. Its driver calls it; all times are monotonic ms. */
export class RequestMonitor {
  readonly slow: SlowOperations;
  readonly watches: WatchLags;
  readonly loopDelay = new Histogram();
  readonly flushes = new Histogram();
  /** Oldest first. */
  private readonly samples: (RequestTotals & { readonly uptimeMs: number })[] = [];
  private tickedMs = 0;
  private intervalMs = 0;

  constructor(
    machine: StorageServer,
    private readonly open: Pick<WindowMap<ServedRequest>, 'get' | 'entries'>,
    private readonly counts: RequestCounts,
    log: Logger,
  ) {
    this.slow = new SlowOperations(machine, log);
    this.watches = new WatchLags(machine);
  }

  /** Records the requests that one input has answered. `source`: see `SlowOperations.add`. */
  onAnswered(first: ServedRequest, now: number, source: Ordinal): void {
    const { counts, slow } = this;
    for (let one: ServedRequest | null = first; one !== null;) {
      const { operation, next }: ServedRequest = one;
      const ms = now - one.arrivedMs;
      if (one.isCounted) counts.add(operation, one.code, ms);
      if (ms >= slow.leastMs && operationIndex(operation) !== WATCH) slow.add(one, now, source);
      // A request that was promoted to the old heap would keep the whole list alive.
      one.next = null;
      one = next;
    }
  }

  /** `hasBlocked`: the event loop waited for the flush. */
  onFlush(ms: number, hasBlocked: boolean): void {
    this.flushes.observe(ms);
    if (hasBlocked) this.slow.onBlockingFlush(performance.now(), ms);
  }

  /** Call when the next tick is scheduled. */
  expectTick(now: number, intervalMs: number): void {
    this.tickedMs = now;
    this.intervalMs = intervalMs;
    this.slow.expectTick(now + intervalMs);
  }

  /** `nextRequest`: the number that the next request will have. */
  tick(now: number, nextRequest: number): void {
    const { samples, counts, intervalMs } = this;
    this.loopDelay.observe(Math.max(0, now - this.tickedMs - intervalMs));
    this.slow.tick((request) => this.open.get(request), nextRequest, now, intervalMs);
    this.watches.tick(now);
    if (now - (samples.at(-1)?.uptimeMs ?? -Infinity) < SAMPLE_MS) return;
    counts.forgetDeleted();
    if (samples.push({ ...counts.totals(), uptimeMs: now }) > SAMPLES) samples.shift();
  }

  /** Returns the samples of the last `windowMs`, and one of the present. */
  samplesOf(windowMs: number, now: number): ActivitySample[] {
    return [...this.samples, { ...this.counts.totals(), uptimeMs: now }]
      .map((sample) => ({ ...sample, ageMs: now - sample.uptimeMs }))
      .filter(({ ageMs }) => ageMs <= windowMs);
  }

  openWatches(now: number): OpenWatch[] {
    const open: Operation[] = [];
    for (const [, { operation, forwardedTo }] of this.open.entries()) {
      if (forwardedTo !== 0 || operationIndex(operation) !== WATCH) continue;
      if (open.push(operation) === MOST_LISTED) break;
    }
    return this.watches.list(open, now);
  }
}
