import { useMemo } from 'preact/hooks';

import { ringPositionOf, stretchOf } from '../../core/placement/hash-ring.js';
import { count, plural } from '../../runtime/units.js';
import type { BucketSet, ClusterReport, ServerRow } from '../protocol.js';
import { isLarge, useColors } from './colors.js';
import { isAnswering, isOut } from './format.js';
import { Note, Swatch } from './parts.js';

/** Radii in a picture of 200 by 200. Learners have the band outside the replicas. */
const RADIUS = { learners: 99, replicas: 91, hole: 48 } as const;
/** More slices would be thinner than a pixel, so each log is drawn as one slice. */
const MOST_SLICES = 512;
/** Space between slices, as a part of the circle, and between bands. */
const GAP = { slices: 0.0016, bands: 1 } as const;
/** Radii of the bars of a large cluster, and of their numbers. */
const BARS = { labels: 93, longest: 86, base: 44 } as const;
/** More numbers would overlap. */
const MOST_LABELS = 52;
/** More zones do not fit in the legend. */
const MOST_ZONES = 10;
const NOTES = {
  bars:
    'Each bar is a server, and its length is the number of its buckets. ' +
    'Pale parts are still to be copied.',
  slices:
    'Each slice is a group of buckets with its copies, the primary outermost. ' +
    'Marks outside the ring are copies being made.',
} as const;
/** Stands for a server in the paths of copies that are missing. */
const MISSING = 0;

interface Slice {
  readonly log: BucketSet;
  readonly buckets: number;
}

interface RingProps {
  readonly cluster: ClusterReport;
  /** Ordinal of the server whose buckets stand out; null: none. */
  readonly chosen: number | null;
  readonly onChoose: (server: number | null) => void;
}

/** Shows where the copies are: by bucket in a small cluster, and by server in a large one. */
export function Ring(props: RingProps) {
  const { logs, servers } = props.cluster;
  const all = logs.reduce((sum, log) => sum + log.buckets.length, 0);
  const server = servers.find(({ ordinal }) => ordinal === props.chosen);
  const label = `Ring of ${plural(all, 'bucket')}; the table of servers has its figures`;
  const hasBars = isLarge(servers);
  return (
    <>
      <svg class="ring" viewBox="-100 -100 200 200" role="img" aria-label={label}>
        {hasBars ? <Bars {...props} /> : <Slices {...props} />}
        <text class="figure" y={2}>
          {count(server?.buckets ?? all)}
        </text>
        <text y={15}>{server === undefined ? 'buckets' : `on server ${server.ordinal}`}</text>
      </svg>
      {hasBars && <Zones servers={servers} />}
      <Note>{NOTES[hasBars ? 'bars' : 'slices']} Missing copies are red.</Note>
    </>
  );
}

/** The buckets in their order on the hash ring, with a band for each copy, the primary outside. */
function Slices({ cluster: { logs, servers, policy }, chosen, onChoose }: RingProps) {
  const colorOf = useColors();
  const live = servers.filter(({ state }) => isAnswering(state)).map(({ ordinal }) => ordinal);
  const paths = useMemo(
    () => pathsOf(slicesOf(logs, policy), new Set(live)),
    [JSON.stringify(logs), live.join()],
  );
  return (
    <g>
      {Array.from(paths, ([name, { ordinal, isLearner, path }]) => (
        <path
          key={name}
          d={path}
          class={ordinal === MISSING ? 'missing' : isLearner ? 'learner' : 'copy'}
          fill={colorOf(ordinal)}
          opacity={chosen === null || chosen === ordinal ? 1 : 0.2}
          onClick={() => onChoose(ordinal === chosen || ordinal === MISSING ? null : ordinal)}
        >
          <title>{ordinal === MISSING ? 'Missing copies' : `Server ${ordinal}`}</title>
        </path>
      ))}
    </g>
  );
}

/** One bar for each server, ordered by zone. */
function Bars({ cluster: { logs, servers }, chosen, onChoose }: RingProps) {
  const colorOf = useColors();
  const due = new Map<number, number>();
  for (const { buckets, replicas, target } of logs) {
    for (const one of target) {
      if (!replicas.includes(one)) due.set(one, (due.get(one) ?? 0) + buckets.length);
    }
  }
  const bars = servers
    .filter(({ state, buckets }) => buckets > 0 || !isOut(state))
    .toSorted((one, other) => one.zone.localeCompare(other.zone))
    .map((server) => ({ ...server, planned: server.buckets + (due.get(server.ordinal) ?? 0) }));
  const scale = (BARS.longest - BARS.base) / Math.max(1, ...bars.map(({ planned }) => planned));
  return (
    <g>
      {bars.map(({ ordinal, state, buckets, planned }, at) => {
        const [from, to] = [(at + 0.08) / bars.length, (at + 0.92) / bars.length];
        const bar = (length: number): string => {
          // A server without buckets keeps a stub.
          const width = Math.max(1.5, length * scale);
          return arcOf(from, to, BARS.base + width, width);
        };
        const [x, y] = pointAt((from + to) / 2, BARS.labels).split(' ');
        const isLive = isAnswering(state);
        return (
          <g
            key={ordinal}
            fill={colorOf(ordinal)}
            opacity={chosen === null || chosen === ordinal ? 1 : 0.2}
            onClick={() => onChoose(ordinal === chosen ? null : ordinal)}
          >
            <title>{`Server ${ordinal}: ${state}, ${plural(buckets, 'bucket')}`}</title>
            {!isLive && <path class="missing" d={bar(planned)} />}
            {isLive && planned > buckets && (
              <path class="learner" opacity={0.35} d={bar(planned)} />
            )}
            {isLive && <path class="copy" d={bar(buckets)} />}
            {at % Math.ceil(bars.length / MOST_LABELS) === 0 && (
              <text class={isLive ? 'label' : 'label bad'} x={x} y={y}>
                {ordinal}
              </text>
            )}
          </g>
        );
      })}
    </g>
  );
}

function Zones({ servers }: { servers: readonly ServerRow[] }) {
  const colorOf = useColors();
  const zones = new Map(servers.map(({ zone, ordinal }) => [zone, ordinal]));
  if (zones.size < 2 || zones.size > MOST_ZONES) return null;
  return (
    <ul class="zones" aria-label="Zones">
      {Array.from(zones.keys())
        .toSorted()
        .map((zone) => (
          <li key={zone}>
            <Swatch color={colorOf(zones.get(zone)!)} />
            {zone || 'no zone'}
          </li>
        ))}
    </ul>
  );
}

function slicesOf(logs: readonly BucketSet[], policy: string): Slice[] {
  const all = logs.flatMap((log, index) => log.buckets.map((bucket) => ({ log, index, bucket })));
  const slices = new Map<string, Slice & { readonly at: number }>();
  for (const { log, index, bucket } of all) {
    const at = policy === 'ring' ? ringPositionOf(stretchOf(bucket, all.length)) : bucket;
    const name = `${index} ${at}`;
    slices.set(name, { log, at, buckets: (slices.get(name)?.buckets ?? 0) + 1 });
  }
  if (slices.size > MOST_SLICES) return logs.map((log) => ({ log, buckets: log.buckets.length }));
  return Array.from(slices.values()).toSorted((one, other) => one.at - other.at);
}

/** Returns one path for all slices of a server, so that the picture has few elements. */
function pathsOf(slices: readonly Slice[], live: ReadonlySet<number>) {
  const paths = new Map<string, { ordinal: number; isLearner: boolean; path: string }>();
  const add = (ordinal: number, isLearner: boolean, arc: string): void => {
    const name = `${ordinal} ${isLearner}`;
    paths.set(name, { ordinal, isLearner, path: (paths.get(name)?.path ?? '') + arc });
  };
  const all = slices.reduce((sum, { buckets }) => sum + buckets, 0);
  const bands = Math.max(...slices.map(({ log }) => copiesOf(log)));
  const width = (RADIUS.replicas - RADIUS.hole) / bands;
  let passed = 0;
  for (const { log, buckets } of slices) {
    const from = passed / all;
    const to = (passed + buckets) / all - Math.min(GAP.slices, (0.15 * buckets) / all);
    passed += buckets;
    for (let band = 0; band < copiesOf(log); band += 1) {
      const [server = MISSING, outer] = [log.replicas[band], RADIUS.replicas - band * width];
      add(live.has(server) ? server : MISSING, false, arcOf(from, to, outer, width - GAP.bands));
    }
    const learners = log.target.filter((one) => live.has(one) && !log.replicas.includes(one));
    const part = (to - from) / learners.length;
    for (const [at, server] of learners.entries()) {
      add(server, true, arcOf(from + at * part, from + (at + 1) * part, RADIUS.learners, 5));
    }
  }
  return paths;
}

function copiesOf({ replicas, target }: BucketSet): number {
  return Math.max(replicas.length, target.length);
}

/** `from` and `to`: parts of the circle, clockwise from the top. */
function arcOf(from: number, to: number, outer: number, width: number): string {
  const [inner, large] = [outer - width, to - from > 0.5 ? 1 : 0];
  return (
    `M${pointAt(from, outer)}A${outer} ${outer} 0 ${large} 1 ${pointAt(to, outer)}` +
    `L${pointAt(to, inner)}A${inner} ${inner} 0 ${large} 0 ${pointAt(from, inner)}Z`
  );
}

function pointAt(part: number, radius: number): string {
  const angle = 2 * Math.PI * part;
  return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`;
}
