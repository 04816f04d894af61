import type { Ordinal } from '../core/common/ids.js';
import { isSlow } from '../core/view/slow-members.js';
import { isDrained, isExpected, isUp, type View } from '../core/view/view.js';
import type { LeaderStatus, MemberStatus } from '../core/view-leader/status/status.js';
import {
  type MetricsPage,
  NAMED_NAMESPACES,
  OTHER_NAMESPACES,
  type Series,
} from '../runtime/metrics-page.js';
import { daemonMetrics, type DaemonFacts } from '../transport/daemon-metrics.js';
import type { LeaderDriver } from './driver.js';
import type { RecoveryGate } from './recovery-gate.js';

/** The parts of a view leader that its metrics describe. */
interface Parts extends Pick<DaemonFacts, 'listener' | 'guard' | 'audit' | 'disk' | 'shares'> {
  readonly gate: RecoveryGate;
}

/** Counts the events that the changes of the view show. */
export class ViewEvents {
  failovers = 0;
  slowdowns = 0;
  moves = 0;
  movedBytes = 0;
  /** Servers that are down because they were stopped cleanly. */
  private readonly stopped = new Set<Ordinal>();

  /** `isFault`: see `RecentEpochs.isFault`. */
  count(before: View, view: View, isFault: boolean): void {
    for (const server of view.members.keys()) {
      if (isUp(view, server)) this.stopped.delete(server);
      else if (isUp(before, server) && !isFault) this.stopped.add(server);
      if (isSlow(view, server) && !isSlow(before, server)) this.slowdowns += 1;
    }
    const hasFailedOver = before.rows.some(({ replicas: [former] }, bucket) => {
      if (former === undefined || isUp(view, former) || this.stopped.has(former)) return false;
      return view.rows[bucket]?.replicas[0] !== former;
    });
    if (hasFailedOver) this.failovers += 1;
    const isNew = view.change.number !== before.change.number;
    if (isNew) this.moves += 1;
    this.movedBytes += Math.max(0, view.change.bytesSent - (isNew ? 0 : before.change.bytesSent));
  }
}

/** The metrics of a view leader. Only the active one has values for the cluster. */
export class LeaderMetrics {
  private readonly events = new ViewEvents();

  constructor(private readonly parts: Parts) {}

  /** Counts the events in the views of a tenure. */
  follow(driver: LeaderDriver): void {
    let before = driver.view;
    driver.watch(() => {
      const { view, epochs } = driver;
      this.events.count(before, view, epochs.isFault(view.epoch));
      before = view;
    });
  }

  text(): Promise<string> {
    const { gate } = this.parts;
    const { elected, driver, view } = gate;
    const page = daemonMetrics({
      ...this.parts,
      role: 'view_leader',
      isReady: gate.obstacle === '',
      epoch: view.epoch,
      loopDelay: elected?.loopDelay ?? null,
    });
    page.gauge(
      'kvs_leader_active',
      '1 for the active view leader, 0 for a standby',
      Number(elected?.election.isActive === true),
    );
    page.gauge(
      'kvs_view_store_up',
      '1 while the view store answers',
      Number(elected?.election.problem === ''),
    );
    page.histogram(
      'kvs_view_store_duration_seconds',
      'Time of a read or write of the view store',
      elected?.storeCalls ?? null,
    );
    const { failovers, slowdowns, moves, movedBytes } = this.events;
    page.counter(
      'kvs_failovers_total',
      'Times that buckets got a new primary because the former one had failed',
      failovers,
    );
    page.counter('kvs_slowdowns_total', 'Times that a server was found slow', slowdowns);
    page.counter('kvs_moves_total', 'Moves of data that have begun', moves);
    page.counter('kvs_moved_bytes_total', 'Bytes of the copies that are complete', movedBytes);
    const status = driver?.status() ?? null;
    addCluster(page, status, view);
    addNamespaces(page, status?.namespaces ?? []);
    addMove(page, status);
    return page.text();
  }
}

function addCluster(page: MetricsPage, status: LeaderStatus | null, view: View): void {
  // A server that is drained may be stopped.
  const members = (status?.members ?? []).filter(({ member }) => {
    return isExpected(member) && !isDrained(member);
  });
  const byServer = (valueOf: (one: MemberStatus) => number | boolean): Series =>
    members.map((one) => [{ server: one.member.address, id: one.member.id }, Number(valueOf(one))]);
  page.gauge(
    'kvs_server_up',
    '1 if the server sends heartbeats and can be reached',
    byServer((one) => isUp(view, one.member.ordinal) && !one.isSilent && !one.isUnreachable),
  );
  page.gauge(
    'kvs_server_slow',
    '1 while the server counts as slow, so that writes avoid it',
    byServer(({ member }) => isSlow(view, member.ordinal)),
  );
  page.gauge(
    'kvs_server_clock_skew_seconds',
    'How far the wall clock of the server is ahead of the view leader; 0 within 2 s',
    byServer(({ skewMs }) => skewMs / 1000),
  );
  page.gauge(
    'kvs_server_kept_buckets',
    'Buckets in which the server keeps acknowledged writes that the in-sync replicas lack',
    // Also of a server that was replaced or drained.
    (status?.members ?? [])
      .filter(({ member }) => member.givenUp === 0)
      .map(({ member: { address, id, keptBuckets = 0 } }) => [
        { server: address, id },
        keptBuckets,
      ]),
  );
  page.gauge(
    'kvs_server_records',
    'Records on the server, with the copies that it holds as a secondary',
    byServer(({ records }) => records),
  );
  const { underReplicated = null, unavailable = null } = status ?? {};
  page.gauge('kvs_buckets', 'Buckets of the cluster', status && view.rows.length);
  page.gauge(
    'kvs_buckets_under_replicated',
    'Buckets with fewer in-sync replicas than wanted',
    underReplicated,
  );
  page.gauge('kvs_buckets_unavailable', 'Buckets without a replica that serves them', unavailable);
  page.gauge(
    'kvs_replicas_without_space',
    'Replicas of buckets that should be copied, and that no disk has space for',
    status && status.space.lackingReplicas,
  );
  page.gauge(
    'kvs_server_loss_irreparable',
    '1 if the other disks have no space for the copies of the server',
    byServer(({ member }) => status!.space.irreparable.includes(member.ordinal)),
  );
  page.gauge(
    'kvs_server_fills_early',
    '1 if the disk of the server fills much sooner than the others',
    byServer(({ member }) => status!.space.fillingEarly.includes(member.ordinal)),
  );
  page.gauge('kvs_warnings', 'Warnings of kvs-client status', status && status.problems.length);
  page.gauge(
    'kvs_backup_age_seconds',
    'Time since the snapshot of the last successful backup; no series before the first one',
    status?.backupMs ? Math.max(0, Date.now() - status.backupMs) / 1000 : null,
  );
}

/** Names the namespaces that are nearest to their quotas if they use half, then the largest. */
export function addNamespaces(page: MetricsPage, all: LeaderStatus['namespaces']): void {
  type Size = (typeof all)[number];
  const urgencyOf = ({ bytes, maxBytes }: Size): number =>
    maxBytes > 0 && 2 * bytes >= maxBytes ? bytes / maxBytes : 0;
  const sorted = all.toSorted((a, b) => urgencyOf(b) - urgencyOf(a) || b.bytes - a.bytes);
  const sizes = (valueOf: (size: Size) => number): Series =>
    sorted.map((size, at) => {
      return [{ namespace: at < NAMED_NAMESPACES ? size.name : OTHER_NAMESPACES }, valueOf(size)];
    });
  page.gauge(
    'kvs_namespace_records',
    'Records of the namespace, each counted once',
    sizes(({ records }) => records),
  );
  page.gauge(
    'kvs_namespace_size_bytes',
    'Size of one copy of the namespace, as its quota counts it',
    sizes(({ bytes }) => bytes),
  );
  const limited = sorted.slice(0, NAMED_NAMESPACES).filter(({ maxBytes }) => maxBytes > 0);
  page.gauge(
    'kvs_namespace_max_size_bytes',
    'Quota of the namespace, if it has one',
    limited.map(({ name, maxBytes }) => [{ namespace: name }, maxBytes]),
  );
}

function addMove(page: MetricsPage, status: LeaderStatus | null): void {
  const move = status?.viewChange ?? null;
  const isActive = ['blocked', 'counting', 'moving'].includes(move?.phase ?? '');
  const left = (planned: number, done: number): number =>
    isActive ? Math.max(0, planned - done) : 0;
  page.gauge('kvs_move_active', '1 while replicas are to be copied', move && Number(isActive));
  page.gauge('kvs_move_paused', '1 while rebalancing is paused', move && Number(move.paused));
  page.gauge(
    'kvs_move_stalled_seconds',
    'Time since the present move last made progress',
    move && move.stalledMs / 1000,
  );
  page.gauge(
    'kvs_move_remaining_replicas',
    'Replicas of buckets that the present move has yet to copy',
    move && left(move.replicasPlanned, move.replicasMoved),
  );
  page.gauge(
    'kvs_move_remaining_bytes',
    'Bytes that the present move has yet to copy',
    move && left(move.bytesPlanned, move.bytesMoved),
  );
}
