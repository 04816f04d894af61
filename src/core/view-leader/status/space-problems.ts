// Finds where disk space is short, or will be (M4).
import type { BucketId, Ordinal } from '../../common/ids.js';
import type { Fitted, Shortfall } from '../../placement/fit.js';
import type { Problem } from '../../reports/problem.js';
import { orderedBuckets, poolsOf } from '../../view/key-location.js';
import { type Member, targetsIn } from '../../view/view.js';
import { type DiskBudget, shortageOf, type Volume } from '../rebalance/disk-budget.js';
import type { NextView } from '../next-view.js';

/** Most servers or buckets that are named. */
const NAMED = 3;
/** A disk fills early if it is this full, and this many times as full as the median of others. */
const EARLY = { share: 0.25, factor: 1.5 } as const;
/** A heavy bucket has at least these shares of the hashed data of its pool, and these sizes. */
const HEAVY = { ofAll: 0.1, timesMean: 4, bytes: 2 ** 20, records: 100 } as const;

/** The findings about space. */
export interface SpaceReport {
  /** Copies of buckets that should be made now, and that no server has space for. */
  readonly lackingReplicas: number;
  /** Why these are not made. */
  readonly obstacle: Problem | null;
  /** Servers whose copies the others could not all rebuild. Only the largest are examined. */
  readonly irreparable: readonly Ordinal[];
  /** Servers whose disks fill much sooner than the others. */
  readonly fillingEarly: readonly Ordinal[];
  readonly problems: readonly Problem[];
}

type EarlyDisk = Problem & { kind: 'disk-fills-early' | 'share-displaced' };
type Volumes = ReadonlyMap<Ordinal, Volume>;

/** `planned`: the part of the last plan that fits; null if all of it does. */
export function spaceReport(
  draft: NextView,
  disks: DiskBudget,
  planned: Fitted | null,
): SpaceReport {
  const volumes = disks.volumes();
  const lackingReplicas = planned?.lacking.replicas ?? 0;
  const shortage = planned && lackingReplicas > 0 ? shortageOf(planned.lacking, volumes) : null;
  const losses = shortage === null ? irreparableLosses(draft, disks, volumes) : [];
  // While copies are missing, space is short everywhere, and the shares say nothing.
  const early = earlyDisks(draft, volumes, planned && shortage === null ? planned.displaced : null);
  const problems: Problem[] = [
    ...(shortage === null ? [] : [{ kind: 'move-lacks-space', ...shortage } as const]),
    ...losses.slice(0, 1).map(([lost, lacking]): Problem => {
      return { kind: 'loss-irreparable', lost, ...shortageOf(lacking, volumes) };
    }),
    ...early.slice(0, NAMED),
    ...heavyBuckets(draft, disks).slice(0, NAMED),
  ];
  return {
    lackingReplicas,
    obstacle: shortage && { kind: 'copies-do-not-fit', ...shortage },
    irreparable: losses.map(([server]) => server),
    fillingEarly: early.map(({ server }) => server),
    problems,
  };
}

/** Returns the servers whose copies the others have no space for, the worst first. */
function irreparableLosses(
  draft: NextView,
  disks: DiskBudget,
  volumes: Map<Ordinal, Volume>,
): [Ordinal, Shortfall][] {
  const servers = draft.candidates();
  // A shard does not rebuild the copy of a lost server.
  if (draft.parameters.policy === 'shards' || volumes.size === 0 || servers.length < 2) return [];
  const targets = targetsIn(draft.rows());
  const loads = new Map<Ordinal, number>();
  for (const [bucket, set] of targets.entries()) {
    for (const one of set) loads.set(one, (loads.get(one) ?? 0) + disks.bytesOf(bucket));
  }
  const spaceOf = ({ ordinal }: Member): number => {
    const volume = volumes.get(ordinal);
    return volume === undefined ? Infinity : volume.limitBytes - volume.usedBytes;
  };
  const roomiest = servers.toSorted((a, b) => spaceOf(b) - spaceOf(a) || a.ordinal - b.ordinal);
  // Each bucket has a server outside of its set among this many.
  const enough = Math.max(...poolsOf(draft).map((pool) => pool.replicaCount));
  const ampleBytes = spaceOf(roomiest[enough] ?? roomiest.at(-1)!);
  const exposed = Array.from(loads).filter(([, bytes]) => bytes > Math.max(0, ampleBytes));
  const losses = exposed
    .toSorted(([a, ofA], [b, ofB]) => ofB - ofA || a - b)
    .slice(0, 2 * NAMED)
    .map(([lost]): [Ordinal, Shortfall] => {
      const others = roomiest.filter(({ ordinal }) => ordinal !== lost);
      const wanted = targets.map((set) => {
        if (!set.includes(lost)) return set;
        const successor = others.find(({ ordinal }) => !set.includes(ordinal));
        return set.flatMap((one) => (one === lost ? (successor?.ordinal ?? []) : one));
      });
      return [lost, disks.fit(wanted, others, volumes).lacking];
    });
  return losses.filter(([, one]) => one.bytes > 0).toSorted(([, a], [, b]) => b.bytes - a.bytes);
}

/** Returns the servers whose disks are too small for their weights. */
function earlyDisks(draft: NextView, volumes: Volumes, displaced: Shortfall | null): EarlyDisk[] {
  const servers = draft.candidates().filter(({ ordinal }) => draft.isUp(ordinal));
  const fullnessOf = (volume: Volume): number => {
    const dueBytes = volume.servers.reduce((sum, one) => {
      return sum + (displaced?.byServer.get(one) ?? 0);
    }, volume.usedBytes);
    return dueBytes / Math.max(1, volume.capacityBytes);
  };
  const all = Array.from(new Set(servers.flatMap(({ ordinal }) => volumes.get(ordinal) ?? [])))
    .map(fullnessOf)
    .filter((share) => share > 0)
    .toSorted((a, b) => a - b);
  const usual = all[(all.length - 1) >> 1] ?? 0;
  const { policy, replicaCount } = draft.parameters;
  return servers.flatMap(({ ordinal, weight }): EarlyDisk | [] => {
    const volume = volumes.get(ordinal);
    if (volume === undefined || volume.usedBytes + (displaced?.bytes ?? 0) === 0) return [];
    const fullness = fullnessOf(volume);
    const displacedBytes = displaced?.byServer.get(ordinal);
    const isEarly = fullness >= Math.max(EARLY.share, EARLY.factor * usual);
    if (!isEarly && displacedBytes === undefined) return [];
    // With no more servers than replicas, each holds everything, whatever its weight.
    const takesWeight = isEarly && policy === 'ring' && servers.length > replicaCount;
    const lower = Math.max(0.01, Number(((weight * usual) / fullness).toFixed(2)));
    const facts = { server: ordinal, weight: takesWeight ? lower : 0 };
    if (displacedBytes !== undefined)
      return { kind: 'share-displaced', bytes: displacedBytes, ...facts };
    const percents = { percent: percent(fullness), othersPercent: percent(usual) };
    return { kind: 'disk-fills-early', ...percents, ...facts };
  });
}

/** Finds buckets that a hash tag has made large. Ordered namespaces have a bucket by design. */
function heavyBuckets(draft: NextView, { census, bytesOf }: DiskBudget): Problem[] {
  const { bucketCount } = draft.parameters;
  const ordered = new Set(orderedBuckets(draft));
  return poolsOf(draft).flatMap(({ first }) => {
    const buckets = Array.from({ length: bucketCount }, (_, at): BucketId => first + at).filter(
      (bucket) => !ordered.has(bucket),
    );
    const allBytes = buckets.reduce((sum, bucket) => sum + bytesOf(bucket), 0);
    const share = Math.max(HEAVY.ofAll, HEAVY.timesMean / bucketCount);
    return buckets
      .filter((bucket) => bytesOf(bucket) >= Math.max(HEAVY.bytes, share * allBytes))
      .filter((bucket) => census.get(bucket)!.records >= HEAVY.records)
      .toSorted((a, b) => bytesOf(b) - bytesOf(a))
      .map((bucket): Problem => {
        const bytes = bytesOf(bucket);
        return { kind: 'bucket-heavy', bucket, bytes, percent: percent(bytes / allBytes) };
      });
  });
}

function percent(share: number): number {
  return Math.round(100 * Math.min(1, share));
}
