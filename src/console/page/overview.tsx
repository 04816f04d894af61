import type { Explanation } from '../../core/reports/problem-texts.js';
import { agoText, count, plural, size } from '../../runtime/units.js';
import { CHART_MS, type ClusterReport, type LoadPoint } from '../protocol.js';
import { call, usePolling } from './api.js';
import { Chart, type ChartLine } from './chart.js';
import { EventList, useEpochs } from './epochs.js';
import { capitalized, compact, duration } from './format.js';
import { isMoving, MoveCard } from './move.js';
import { Advice, Badge, Card, Facts, Refused } from './parts.js';
import { linkTo, type PageProps } from './route.js';

const THROUGHPUT: readonly ChartLine[] = [
  { name: 'Reads', field: 'reads', color: '--reads' },
  { name: 'Writes', field: 'writes', color: '--writes' },
  { name: 'Failed', field: 'failures', color: '--critical', ifNone: 'No failures' },
];
const LATENCY: readonly ChartLine[] = [
  { name: 'Read p50', field: 'readP50Ms', color: '--reads' },
  { name: 'p99', field: 'readP99Ms', color: '--reads', isDashed: true },
  { name: 'Write p50', field: 'writeP50Ms', color: '--writes' },
  { name: 'p99', field: 'writeP99Ms', color: '--writes', isDashed: true },
];
const NO_POINTS: readonly LoadPoint[] = [];
/** The newest points are read again, because their intervals had not finished. */
const OVERLAP_MS = 15_000;
const SHOWN_EVENTS = 6;
const HIDDEN = 'not shown to this user';

export function OverviewPage({ cluster, reload }: PageProps) {
  const load = usePolling('load', 2000, readPoints);
  const { epochs, events } = useEpochs(cluster);
  const recent = events.filter(({ isRoutine }) => !isRoutine).slice(-SHOWN_EVENTS);
  const points = load.data?.points ?? NO_POINTS;
  return (
    <>
      <Health cluster={cluster} />
      <Tiles cluster={cluster} />
      {isMoving(cluster) && <MoveCard cluster={cluster} epochs={epochs} reload={reload} isBrief />}
      {load.refusal?.code !== 'NO_ANSWER' && <Refused refusal={load.refusal} />}
      <div class="halves">
        <Card title="Throughput" actions={<span class="muted">operations per second</span>}>
          <Chart points={points} lines={THROUGHPUT} format={compact} />
        </Card>
        <Card title="Latency" actions={<span class="muted">measured on the servers</span>}>
          <Chart points={points} lines={LATENCY} format={duration} isLogarithmic />
        </Card>
      </div>
      <div class="halves">
        <Card title="Recent events" actions={<a href={linkTo('servers')}>All epochs</a>}>
          <EventList cluster={cluster} events={recent} />
        </Card>
        <About cluster={cluster} />
      </div>
    </>
  );
}

/** Reads the time since the former answer, and keeps the older points of that. */
async function readPoints(
  signal: AbortSignal,
  former?: { points: readonly LoadPoint[]; readMs: number },
) {
  const readMs = Date.now();
  const sinceMs = Math.max(0, readMs - (former?.readMs ?? 0));
  const windowMs = Math.min(CHART_MS, sinceMs + OVERLAP_MS);
  const { points } = await call('load', { windowMs }, signal);
  const older = (former?.points ?? []).filter(({ atMs }) => atMs < (points[0]?.atMs ?? Infinity));
  const all = [...older, ...points];
  return { points: all.filter(({ atMs }) => atMs >= all.at(-1)!.atMs - CHART_MS), readMs };
}

function Health({ cluster }: { cluster: ClusterReport }) {
  const { health, problems, up } = cluster;
  const isGood = health.level === 'good';
  return (
    <section class={`health ${health.level}`} aria-label="Health">
      <span class="mark" aria-hidden="true">
        {isGood ? '✓' : '!'}
      </span>
      <div>
        <h2>{isGood ? 'The cluster is healthy' : capitalized(health.text)}</h2>
        {isGood && (
          <p>
            {up === 1 ? 'The server is' : `All ${up} servers are`} up, and every bucket has all its
            copies.
          </p>
        )}
        {problems.length > 0 && (
          <ul>
            {problems.map((problem, at) => (
              <Warning {...problem} isOpen={at === 0} />
            ))}
          </ul>
        )}
      </div>
    </section>
  );
}

/** A warning names the problem first, and then its effect and what to do, which can be closed. */
function Warning({ summary, detail, isOpen, ...rest }: Explanation & { isOpen: boolean }) {
  const steps = [detail, ...rest.steps].filter((step) => step !== '');
  return (
    <li>
      {steps.length === 0 ? (
        <strong>{capitalized(summary)}</strong>
      ) : (
        <details open={isOpen}>
          <summary>{capitalized(summary)}</summary>
          {steps.map((step) => (
            <Advice text={step} />
          ))}
        </details>
      )}
    </li>
  );
}

function Tiles({ cluster }: { cluster: ClusterReport }) {
  const { up, down, records, underReplicated, unavailable, servers, logs, isPartial } = cluster;
  const counted = cluster.namespaces.filter((space) => !isPartial || space.size !== null).length;
  const buckets = logs.reduce((sum, log) => sum + log.buckets.length, 0);
  const stored = servers.reduce((sum, { held }) => sum + (held?.bytes ?? 0), 0);
  const free = servers.flatMap(({ freeBytes }) => freeBytes ?? []);
  const lacking = `${count(underReplicated)} under-replicated`;
  const tiles = [
    [
      'Servers up',
      <Share part={up} whole={up + down} />,
      down > 0 ? `${down} down` : 'none down',
      down > 0,
    ],
    [
      'Buckets fully available',
      <Share part={Math.max(0, buckets - unavailable)} whole={buckets} />,
      underReplicated > 0 ? lacking : 'none under-replicated',
      underReplicated + unavailable > 0,
    ],
    [
      'Records',
      records === null ? '–' : count(records),
      counted === 0 ? HIDDEN : `in ${plural(counted, 'namespace')}`,
      false,
    ],
    [
      'Size of all copies',
      records === null || isPartial ? '–' : size(stored),
      isPartial
        ? HIDDEN
        : free.length === 0
          ? ''
          : `${size(Math.min(...free))} free on the fullest disk`,
      false,
    ],
  ] as const;
  return (
    <dl class="tiles">
      {tiles.map(([name, value, detail, isBad]) => (
        <div class="card">
          <dt>{name}</dt>
          <dd class="figure">{value}</dd>
          <dd class={isBad ? 'bad' : 'muted'}>{detail}</dd>
        </div>
      ))}
    </dl>
  );
}

function Share({ part, whole }: { part: number; whole: number }) {
  return (
    <>
      {count(part)} <small>of {count(whole)}</small>
    </>
  );
}

function About({ cluster }: { cluster: ClusterReport }) {
  const { clusterId, epoch, policy, copies, leaders, servers, backupMs } = cluster;
  const zones = new Set(servers.map(({ zone }) => zone).filter(Boolean));
  const leaderList = leaders.map(({ address, role, isLive }) => (
    <div>
      {address} <Badge level={isLive ? 'plain' : 'warning'}>{isLive ? role : 'silent'}</Badge>
    </div>
  ));
  return (
    <Card title="Cluster">
      <Facts
        facts={[
          ['Epoch', count(epoch)],
          ['Placement', policy || '–'],
          ['Copies', copies],
          ['Zones', zones.size || 'none'],
        ]}
      />
      <Facts
        facts={[
          ['View leaders', leaders.length === 0 ? 'none reachable' : leaderList],
          ['Last backup', backupMs > 0 ? agoText(Date.now() - backupMs) : 'none'],
          ['ID', <code>{clusterId}</code>],
        ]}
      />
    </Card>
  );
}
