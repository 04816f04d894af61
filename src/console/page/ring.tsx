import { useMemo } from 'preact/hooks';

import { ringPositionOf, stretchOf } from '../../core/placement/hash-ring.js';
import { count, plural } from '../../runtime/units.js';
import type { BucketSet, ClusterReport } from '../protocol.js';
import { colorOf } from './format.js';

/** Radii in a picture of 200 by 200. Learners have the band outside the replicas. */
const RADIUS = { learners: 99, replicas: 91, hole: 48 } as const;
/** More slices would be thinner than a pixel, so each log is drawn as one slice. */
const MOST_SLICES = 512;
/** Space between slices, as a part of the circle, and between bands. */
const GAP = { slices: 0.0016, bands: 1 } as const;
/** The colours of more servers could not be told apart, so only the chosen one has its own. */
const MOST_COLORS = 12;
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

/** The buckets in their order on the hash ring, with a band for each copy, the primary outside. */
export function Ring({ cluster, chosen, onChoose }: RingProps) {
  const { logs, servers, policy } = cluster;
  const live = servers.filter(({ state }) => isAnswering(state)).map(({ ordinal }) => ordinal);
  const paths = useMemo(
    () => pathsOf(slicesOf(logs, policy), new Set(live)),
    [JSON.stringify(logs), live.join()],
  );
  const all = logs.reduce((sum, log) => sum + log.buckets.length, 0);
  const server = servers.find(({ ordinal }) => ordinal === chosen);
  const isPlain = (ordinal: number): boolean => live.length > MOST_COLORS && ordinal !== chosen;
  const label = `Ring of ${plural(all, 'bucket')}; the table of servers has its figures`;
  return (
    <svg class="ring" viewBox="-100 -100 200 200" role="img" aria-label={label}>
      {Array.from(paths, ([name, { ordinal, isLearner, path }]) => (
        <path
          key={name}
          d={path}
          class={ordinal === MISSING ? 'missing' : isLearner ? 'learner' : 'copy'}
          data-plain={isPlain(ordinal) || undefined}
          fill={colorOf(ordinal)}
          opacity={chosen === null || chosen === ordinal ? 1 : 0.2}
          onClick={() => onChoose(ordinal === chosen || ordinal === MISSING ? null : ordinal)}
        >
          <title>{ordinal === MISSING ? 'Missing copies' : `Server ${ordinal}`}</title>
        </path>
      ))}
      <text class="figure" y={2}>
        {count(server?.buckets ?? all)}
      </text>
      <text y={15}>{server === undefined ? 'buckets' : `on server ${server.ordinal}`}</text>
    </svg>
  );
}

export function isAnswering(state: string): boolean {
  return ['up', 'slow', 'draining', 'drained'].includes(state);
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

/** True if the server has no share of the data, and is not expected back. */
export function isOut(state: string): boolean {
  return ['replaced', 'retired', 'removed'].includes(state);
}
