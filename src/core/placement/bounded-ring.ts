import type { BucketId, Ordinal } from '../common/ids.js';
import type { PlacementCandidate, PlacementParameters, PlacementTable } from './placement.js';
import { stretchOf, HashRing } from './hash-ring.js';
import { withLeadersFirst } from './overlaps.js';
import { hasFewPrimaries, placePrimaries } from './primaries.js';
import { separate, type SeparateTeam } from './separate-teams.js';
import { isSettled } from './settled.js';
import { isUniform } from './spread.js';
import { type Team, teamsOf } from './teams.js';

/** Most times that a table is placed again until it stays the same. */
const REPEATS = 4;
/** Most servers for which several choices of former leaders are tried, to move the least. */
const FEW = 24;

/**
 * Consistent hashing with bounded load (Mirrokni, Thorup, Zadimoghaddam 2018) over teams of
 * servers: a bucket belongs to the team of the first server with room that its walk on the ring
 * meets. Buckets stay where they were unless their team has to give some away, so a join moves the
 * newcomer's share and what its partners lack of it.
 */
export function placeByRing(
  servers: readonly PlacementCandidate[],
  parameters: PlacementParameters,
  previous: PlacementTable | null,
): Ordinal[][] {
  // The ring would take a tenth of the first start of an embedded store.
  if (servers.length === 1) {
    return Array.from({ length: parameters.bucketCount }, () => [servers[0]!.ordinal]);
  }
  if (!hasFewPrimaries(parameters)) return placeTeams(servers, parameters, previous);
  const table =
    previous === null ? placeTeams(servers, parameters, null) : move(servers, parameters, previous);
  placePrimaries(servers, table, previous);
  return table;
}

/** Places the copies by the members of the previous sets alone, whichever are their primaries. */
function move(
  servers: readonly PlacementCandidate[],
  parameters: PlacementParameters,
  previous: PlacementTable,
): Ordinal[][] {
  const { replicaCount, bucketCount } = parameters;
  const separation = separate(servers, replicaCount, bucketCount, previous);
  if (isSettled(previous, separation, replicaCount)) return previous.map((set) => [...set]);
  const { length: overlapping } = separation.others;
  const variants = overlapping > 0 && servers.length <= FEW ? replicaCount : 1;
  const tables = Array.from({ length: variants }, (_, variant) => {
    const table = placeTeams(servers, parameters, withLeadersFirst(previous, variant));
    const copies = table.flatMap((set, at) => set.filter((one) => !previous[at]?.includes(one)));
    return { table, moved: copies.length };
  });
  return tables.reduce((best, one) => (one.moved < best.moved ? one : best)).table;
}

/** Places the copies. Overlapping teams have their leader first, here and in `previous`. */
function placeTeams(
  servers: readonly PlacementCandidate[],
  parameters: PlacementParameters,
  previous: PlacementTable | null,
): Ordinal[][] {
  let table = placeOnce(servers, parameters, previous);
  // Teams that had to overlap to be spread may turn out to be separable. The next plan would then
  // move data without a cause.
  for (let repeat = isUniform(servers) ? REPEATS : 0; repeat < REPEATS; repeat += 1) {
    const again = placeOnce(servers, parameters, table);
    if (again.join(';') === table.join(';')) break;
    table = again;
  }
  return table;
}

function placeOnce(
  servers: readonly PlacementCandidate[],
  { bucketCount, replicaCount }: PlacementParameters,
  previous: PlacementTable | null,
): Ordinal[][] {
  const separation = separate(servers, replicaCount, bucketCount, previous ?? []);
  const { others, othersSize } = separation;
  const overlapping = teamsOf(others, replicaCount, othersSize, previous);
  const distribution = new Distribution(separation.teams, overlapping, previous, bucketCount);
  distribution.placeAll(new HashRing(servers));
  return distribution.sets;
}

interface Place {
  readonly members: readonly Ordinal[];
  /** The buckets that the team has got. */
  readonly buckets: BucketId[];
  /** Number of buckets that it can still take. */
  vacancies: number;
}

/** Gives each bucket a team. */
class Distribution {
  readonly sets: Ordinal[][];
  /** The team of each server; of several, the one that it leads. */
  private readonly places = new Map<Ordinal, Place>();

  constructor(
    private readonly apart: readonly SeparateTeam[],
    overlapping: readonly Team[],
    private readonly previous: PlacementTable | null,
    bucketCount: number,
  ) {
    this.sets = Array.from({ length: bucketCount }, () => []);
    for (const { members, size } of apart) {
      const place = {
        members: members.map(({ ordinal }) => ordinal),
        buckets: [],
        vacancies: size,
      };
      for (const member of place.members) this.places.set(member, place);
    }
    for (const { members, size } of overlapping) {
      this.places.set(members[0]!, { members, buckets: [], vacancies: size });
    }
  }

  placeAll(ring: HashRing): void {
    const { places, previous, sets } = this;
    const take = (bucket: BucketId, place: Place): void => {
      place.buckets.push(bucket);
      sets[bucket] = [...place.members];
      place.vacancies -= 1;
      if (place.vacancies === 0) this.close(place, ring);
    };
    for (const place of places.values()) if (place.vacancies === 0) this.close(place, ring);
    for (const [bucket, before] of (previous ?? []).entries()) {
      const place = places.get(before[0] ?? 0);
      if (place === undefined || place.vacancies === 0) continue;
      if (copiesIn(place, before) >= Math.min(before.length, place.members.length) - 1) {
        take(bucket, place);
      }
    }
    for (const [bucket, set] of sets.entries()) {
      if (set.length === 0) take(bucket, this.placeFor(bucket, ring));
    }
    for (const { members } of this.apart) {
      const own = places.get(members[0]!.ordinal)!.buckets.toSorted((a, b) => a - b);
      const before = previous === null ? null : own.map((bucket) => previous[bucket] ?? []);
      placePrimaries(
        members,
        own.map((bucket) => sets[bucket]!),
        before,
      );
    }
  }

  private close(place: Place, ring: HashRing): void {
    for (const member of place.members) if (this.places.get(member) === place) ring.leave(member);
  }

  /** The team of the first server on the walk that lacks the fewest copies of the bucket. */
  private placeFor(bucket: BucketId, ring: HashRing): Place {
    const before = this.previous?.[bucket] ?? [];
    let best: Place | null = null;
    let most = -1;
    for (const server of ring.walkOpen(stretchOf(bucket, this.sets.length))) {
      const place = this.places.get(server)!;
      const copies = copiesIn(place, before);
      if (copies > most) [best, most] = [place, copies];
      if (copies >= Math.min(before.length, place.members.length)) break;
    }
    return best!;
  }
}

function copiesIn({ members }: Place, before: readonly Ordinal[]): number {
  return members.filter((member) => before.includes(member)).length;
}
