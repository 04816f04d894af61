import type { Ordinal } from '../../core/common/ids.js';
import { LABELS } from '../../core/common/operation-kinds.js';
import { RESOURCES, type Shares } from '../../core/common/shares.js';
import { replicaLags } from '../../core/server/diagnosis.js';
import { serviceOf } from '../../core/server/readiness.js';
import type { DiskWatch } from '../../runtime/disk-watch.js';
import { BOUNDS_MS } from '../../runtime/histogram.js';
import type { Labels, MetricsPage } from '../../runtime/metrics-page.js';
import type { Storage } from '../../storage/storage.js';
import { daemonMetrics } from '../../transport/daemon-metrics.js';
import type { Listener } from '../../transport/listener.js';
import type { AuditLog } from '../../transport/security/audit-log.js';
import type { Guard } from '../../transport/security/guard.js';
import type { GetActivityRequest, GetActivityResponse } from '../../wire/gen/kvs/v1/activity.js';
import { type Driver, monotonicMs } from '../driver.js';
import type { RequestCounts } from './request-counts.js';

/** Most watches in the answer to `GetActivity`. */
const MOST_WATCHES = 200;

/** The state of a server process at a scrape. */
export interface ServerState {
  /** Null until the server belongs to a cluster. */
  readonly driver: Driver | null;
  readonly storage: Storage;
  readonly counts: RequestCounts;
  readonly listener: Listener;
  readonly guard: Guard;
  readonly audit: AuditLog | null;
  readonly relayed: Shares;
  readonly disk: DiskWatch | null;
  readonly isReady: boolean;
  readonly hasViewLeader: boolean;
  readonly damages: number;
  readonly differences: number;
}

/** Returns the metrics of a server as Prometheus text. */
export function serverMetrics(state: ServerState): Promise<string> {
  const { driver } = state;
  const shares = [state.relayed, ...(driver?.machine.shares ?? [])];
  const page = daemonMetrics({
    ...state,
    role: 'server',
    epoch: driver?.machine.view.epoch ?? 0,
    loopDelay: driver?.monitor.loopDelay ?? null,
    shares,
  });
  addRequests(page, state);
  addService(page, state);
  addLags(page, driver);
  const leases = shares.filter(({ resource }) => resource === RESOURCES.leases);
  page.gauge(
    'kvs_leases',
    'Leases in the ordered namespaces that this server leads, also of locks and expiring keys',
    leases.reduce((sum, { total }) => sum + total, 0),
  );
  addStorage(page, state);
  return page.text();
}

/** Returns the answer to `GetActivity`. */
export function activityOf(state: ServerState, request: GetActivityRequest): GetActivityResponse {
  const { windowMs, withoutKeys = false } = request;
  const { driver, hasViewLeader } = state;
  const now = monotonicMs();
  const withKeys = withoutKeys ? undefined : driver?.monitor;
  const watches = withKeys?.openWatches(now) ?? [];
  const unserved = driver === null ? {} : serviceOf(driver.machine, now).unserved;
  return {
    latencyBoundsMs: BOUNDS_MS,
    samples: driver?.monitor.samplesOf(windowMs, now) ?? [],
    slow: withKeys?.slow.list(now) ?? [],
    watches: watches.slice(0, MOST_WATCHES),
    watchCount: watches.length,
    unserved: Object.entries<number>(unserved)
      .map(([reason, buckets]) => ({ reason, buckets }))
      .filter(({ buckets }) => buckets > 0),
    hasViewLeader,
  };
}

function addRequests(page: MetricsPage, { counts, driver }: ServerState): void {
  counts.forgetDeleted();
  page.counter('kvs_requests_total', 'Requests of clients that were answered', counts.series());
  page.counter(
    'kvs_request_failures_total',
    'Requests that the cluster could not serve, without those of watches',
    counts.failures,
  );
  page.histogram(
    'kvs_request_duration_seconds',
    'Time from the arrival of a request to its answer, without watches',
    counts.latencies.map((one, index) => [{ operation: LABELS[index]! }, one]),
  );
  page.counter(
    'kvs_slow_requests_total',
    'Operations that took 250 ms or more on this server, also forwarded ones',
    driver?.monitor.slow.count ?? 0,
  );
  const watches = driver?.machine.requests.open.watchCount ?? 0;
  page.gauge(
    'kvs_requests_in_flight',
    'Operations that are not answered yet, without watches',
    (driver?.outstanding ?? 0) - watches,
  );
  page.gauge('kvs_watch_requests_waiting', 'Requests of watches that wait for a change', watches);
}

function addService(page: MetricsPage, { driver, hasViewLeader }: ServerState): void {
  const service = driver && serviceOf(driver.machine, monotonicMs());
  page.gauge(
    'kvs_has_view_leader',
    '1 while the server is registered with an active view leader',
    Number(hasViewLeader),
  );
  page.gauge('kvs_buckets_led', 'Buckets of which this server is the primary', service?.led ?? 0);
  page.gauge(
    'kvs_buckets_unserved',
    'Buckets for which this server would refuse requests, judging by its own state',
    Object.entries<number>(service?.unserved ?? {}).map(([reason, count]) => [{ reason }, count]),
  );
}

function addLags(page: MetricsPage, driver: Driver | null): void {
  const now = monotonicMs();
  const peer = (server: Ordinal): Labels => {
    return { peer: driver?.machine.view.members.get(server)?.address ?? '' };
  };
  const replicas = driver === null ? [] : Array.from(replicaLags(driver.machine, now));
  page.gauge(
    'kvs_replica_lag_entries',
    'Entries of the logs that this server leads which a secondary or learner has not acknowledged',
    replicas.map(([server, { entries }]) => [peer(server), entries]),
  );
  page.gauge(
    'kvs_replica_lag_seconds',
    'Age of the oldest entry whose commit waits for the replica',
    replicas.map(([server, { ms }]) => [peer(server), ms / 1000]),
  );
  page.gauge(
    'kvs_commit_stalled_seconds',
    'Time without progress of writes or a transaction in a log of this primary; 0 below 10 s',
    (driver?.machine.stalls.present?.ms ?? 0) / 1000,
  );
  page.gauge(
    'kvs_gossip_lag_seconds',
    'Lower bound on the age of the oldest causal write of this server that the replica has not ' +
      'acknowledged',
    Array.from(driver?.machine.causal.lagsMs() ?? [], ([one, ms]) => [peer(one), ms / 1000]),
  );
  page.gauge(
    'kvs_watch_lag_seconds',
    'Largest age of a change when it was sent to a watch, in the last minute',
    (driver?.monitor.watches.largestMs(now) ?? 0) / 1000,
  );
}

function addStorage(page: MetricsPage, { storage, driver, ...state }: ServerState): void {
  const { dataBytes = null, logBytes = null } = storage.use ?? {};
  page.histogram(
    'kvs_flush_duration_seconds',
    'Time to write and flush one group of records to the write-ahead log',
    driver?.monitor.flushes ?? null,
  );
  page.gauge('kvs_disk_data_bytes', 'Disk space of the records and their history', dataBytes);
  page.gauge('kvs_disk_log_bytes', 'Disk space of the write-ahead log', logBytes);
  page.gauge(
    'kvs_log_replay_bytes',
    'Part of the write-ahead log that a restart replays',
    storage.bytesSinceCheckpoint,
  );
  page.gauge(
    'kvs_engine_pending_bytes',
    'Committed data that waits for the storage engine; above 64 MiB writes are limited',
    storage.store.overlayBytes,
  );
  page.gauge(
    'kvs_engine_open_table_bytes',
    'Memory of the indexes and filters of open tables; an eighth of --memory bounds it',
    storage.store.openTableBytes,
  );
  page.counter(
    'kvs_engine_compactions_total',
    'Times that the storage engine has merged tables',
    storage.store.compactions,
  );
  page.counter(
    'kvs_engine_cache_misses_total',
    'Single records that were read from the storage engine, because the cache lacked them',
    storage.store.cacheMisses,
  );
  page.counter(
    'kvs_blocking_reads_total',
    'Reads of a slow disk that blocked the event loop; a few each second measure its speed',
    storage.store.values.reads.blocked,
  );
  page.gauge(
    'kvs_scrub_snapshot_seconds_max',
    'Longest time for which the scrub, or another check of the records, has held one snapshot',
    storage.store.longestDigestMs / 1000,
  );
  const { damaged = [] } = driver?.machine.integrity ?? {};
  const { differences = [] } = driver?.machine.integrity.scrub ?? {};
  page.gauge(
    'kvs_data_damaged',
    "1 while a record is damaged here, or a replica's records differ from this primary's",
    Number(damaged.length + differences.length > 0),
  );
  page.counter('kvs_damages_total', 'Times that a bucket was found damaged here', state.damages);
  page.counter(
    'kvs_replica_differences_total',
    "Times that a replica's records differed from this primary's",
    state.differences,
  );
}
