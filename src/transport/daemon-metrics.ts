import { readdirSync } from 'node:fs';
import { performance } from 'node:perf_hooks';

import { BUILD } from '../core/common/build.js';
import type { Shares } from '../core/common/shares.js';
import { descriptorLimit } from '../runtime/descriptors.js';
import type { DiskWatch } from '../runtime/disk-watch.js';
import type { Histogram } from '../runtime/histogram.js';
import { MetricsPage } from '../runtime/metrics-page.js';
import type { Listener } from './listener.js';
import type { AuditLog } from './security/audit-log.js';
import type { Guard } from './security/guard.js';

/** What the view leader and a server both have. */
export interface DaemonFacts {
  readonly role: 'view_leader' | 'server';
  readonly isReady: boolean;
  readonly epoch: number;
  readonly listener: Listener;
  readonly guard: Guard;
  readonly audit: AuditLog | null;
  /** Null if the daemon stores nothing on a disk. */
  readonly disk: DiskWatch | null;
  readonly loopDelay: Histogram | null;
  /** The shared resources besides those of the port. */
  readonly shares: readonly Shares[];
}

/** Returns a page with the metrics that both daemons have. */
export function daemonMetrics(facts: DaemonFacts): MetricsPage {
  const { role, listener, disk } = facts;
  const page = new MetricsPage();
  page.gauge('kvs_build_info', 'Always 1; the labels describe the program', [
    [{ role, version: BUILD.name, node: process.versions.node }, 1],
  ]);
  page.gauge('kvs_ready', '1 if /readyz answers 200', Number(facts.isReady));
  page.gauge('kvs_epoch', 'Number of the newest view that the process holds', facts.epoch);
  page.gauge('kvs_connections', 'Open connections to the gRPC port', listener.connectionCount);
  page.counter(
    'kvs_calls_refused_total',
    'gRPC calls that were refused because of their sender, before they were read',
    Object.entries(listener.refusals).map(([reason, count]) => [{ reason }, count]),
  );
  page.gauge(
    'kvs_resource_usage_ratio',
    'Part of a shared resource that is in use, for the user that is nearest to its limit',
    Array.from(fullest(facts), ([resource, ratio]) => [{ resource }, ratio]),
  );
  const ends = facts.guard.validity.map(({ endsMs }) => endsMs / 1000);
  page.gauge(
    'kvs_certificate_expiry_timestamp_seconds',
    'When the first certificate of the process expires, including that of the CA',
    ends.length === 0 ? null : Math.min(...ends),
  );
  const audit = facts.audit?.state ?? null;
  page.gauge(
    'kvs_audit_log_up',
    '1 unless writes of the audit log fail, or take over 5 s',
    audit && Number(!audit.isStalled),
  );
  page.counter(
    'kvs_audit_lines_dropped_total',
    'Lines that are missing in the audit log, because its disk did not work',
    audit && audit.dropped,
  );
  const { freeBytes = null, sizeBytes = null } = disk?.space ?? {};
  page.gauge('kvs_disk_size_bytes', 'Size of the file system of the data directory', sizeBytes);
  page.gauge('kvs_disk_free_bytes', 'Free space on that file system', freeBytes);
  page.gauge(
    'kvs_disk_min_free_bytes',
    'With less free space, the process accepts no more data',
    disk?.minFreeBytes ?? null,
  );
  page.gauge(
    'kvs_disk_full',
    '1 while the process accepts no more data for lack of free space',
    disk && Number(disk.isFull),
  );
  page.histogram(
    'kvs_event_loop_delay_seconds',
    'How late a timer ran that is due every 20 to 250 ms',
    facts.loopDelay,
  );
  addProcess(page);
  return page;
}

/** Returns the highest ratio of each resource. Logs and namespaces each have their own. */
function fullest({ listener, shares, audit }: DaemonFacts): Map<string, number> {
  const ratios = new Map<string, number>();
  const note = (name: string, ratio: number): void => {
    ratios.set(name, Math.max(ratio, ratios.get(name) ?? 0));
  };
  for (const { resource, percent } of listener.usages(0)) note(resource, percent / 100);
  for (const { resource, fullness } of shares) note(resource.name, fullness);
  if (audit !== null) note('unwritten lines of the audit log', audit.state.fullness);
  return ratios;
}

/** Adds the usual process metrics. Those of prom-client have names that promtool rejects. */
function addProcess(page: MetricsPage): void {
  const { user, system } = process.cpuUsage();
  const { rss, heapUsed } = process.memoryUsage();
  const started = performance.timeOrigin / 1000;
  page.counter('process_cpu_seconds_total', 'User and system CPU time', (user + system) / 1e6);
  page.gauge('process_resident_memory_bytes', 'Resident memory', rss);
  page.gauge('nodejs_heap_size_used_bytes', 'Used part of the JavaScript heap', heapUsed);
  page.gauge('process_start_time_seconds', 'When the process started, in Unix time', started);
  const open = openDescriptors();
  const most = open === null ? null : descriptorLimit();
  page.gauge('process_open_fds', 'Open file descriptors, on Linux', open);
  page.gauge('process_max_fds', 'Limit of open file descriptors, on Linux', most);
}

function openDescriptors(): number | null {
  try {
    return readdirSync('/proc/self/fd').length;
  } catch {
    return null;
  }
}
