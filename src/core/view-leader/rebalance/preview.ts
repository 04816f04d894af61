import { byDomain } from '../../view/failure-domains.js';
import type { Ordinal } from '../../common/ids.js';
import { problemText } from '../../reports/problem-texts.js';
import { type Census, type DiskBudget, shortageOf } from './disk-budget.js';
import type { Spaces } from '../../view/key-location.js';
import type { PlacementTable } from '../../placement/placement.js';
import { placePools } from '../../placement/place-pools.js';
import { shardFor, spreadShards } from '../../placement/shards.js';
import { filledUp, mayChangeShard } from './shard-assignment.js';
import {
  candidates,
  type LogRow,
  type Member,
  MemberState,
  targetsIn,
  type View,
} from '../../view/view.js';
import { cannot, type OperatorRefusal, unknownServer } from '../operator-refusal.js';

/** Most new servers in a preview. */
export const MOST_ADDED = 1000;

const NEW_SERVER = {
  address: '',
  weight: 1,
  state: MemberState.Up,
  incarnation: 1,
  drained: false,
  pinned: false,
  givenUp: 0,
  certificate: '',
};

const NO_LOAD = {
  replicasBefore: 0,
  replicasAfter: 0,
  primariesBefore: 0,
  primariesAfter: 0,
  bytesBefore: 0,
  bytesAfter: 0,
};

/** Hypothetical membership for a preview. */
export interface Supposition {
  /** Number of new servers, each of weight 1. */
  readonly added: number;
  /** Ids of servers that would hold nothing. */
  readonly without: readonly string[];
  /** Ids of the only servers that would hold data, drained ones too; null: all that may. */
  readonly only: readonly string[] | null;
}

const PRESENT: Supposition = { added: 0, without: [], only: null };

/** What one server would send to another. */
export interface PreviewMove {
  readonly from: Ordinal;
  /** Ordinal of a server; a new server has one above every ordinal of the view. */
  readonly to: Ordinal;
  readonly replicas: number;
  readonly records: number;
  readonly bytes: number;
}

export interface PreviewLoad {
  readonly server: Ordinal;
  readonly replicasBefore: number;
  readonly replicasAfter: number;
  readonly primariesBefore: number;
  readonly primariesAfter: number;
  /** Size of the keys and values of those replicas. */
  readonly bytesBefore: number;
  readonly bytesAfter: number;
}

/** What would move, and how even the loads would be. Nothing is changed. */
export interface Preview {
  readonly moves: readonly PreviewMove[];
  readonly loads: readonly PreviewLoad[];
  /** Fewest replicas that any way to the new loads moves. */
  readonly replicasLeast: number;
  /** Duration at the present rate; 0 without a fixed rate. */
  readonly seconds: number;
  /** Says which copies do not fit on the disks; '' if all do. `moves` leaves them out. */
  readonly shortage: string;
}

export type PreviewAnswer = { readonly ok: true; readonly preview: Preview } | OperatorRefusal;

/** What the placement policy would do, with the records and bytes that the primaries counted. */
export function previewOf(view: View, disks: DiskBudget, supposed = PRESENT): PreviewAnswer {
  const known = Array.from(view.members.values());
  const { added, without, only } = supposed;
  if (added > MOST_ADDED) {
    return cannot('INVALID', `at most ${MOST_ADDED} servers can be added in a preview`);
  }
  const named = [...without, ...(only ?? [])];
  const missing = named.find((id) => !known.some((member) => member.id === id));
  if (missing !== undefined) return unknownServer(missing);
  const servers: Member[] = [
    ...(only === null ? candidates(known) : known.filter(({ id }) => only.includes(id))).filter(
      ({ id }) => !without.includes(id),
    ),
    ...newServers(known, added, view.parameters.shardCount),
  ];
  if (servers.length === 0 || view.rows.length === 0) {
    return cannot('NO_SERVERS', 'no server would be left to hold the data');
  }
  const volumes = disks.volumes();
  const wanted = tableFor(servers, view, Array.from(view.logs.values()));
  const { table, lacking } = disks.fit(wanted, servers, volumes);
  const moves = movesTo(table, view, disks.census);
  const loads = loadsOf(table, view, disks);
  const problem = { kind: 'copies-do-not-fit', ...shortageOf(lacking, volumes) } as const;
  const shortage = lacking.replicas === 0 ? '' : problemText(problem);
  const replicasLeast = loads.reduce(
    (sum, load) => sum + Math.max(0, load.replicasAfter - load.replicasBefore),
    0,
  );
  const seconds = secondsFor(moves, view);
  return { ok: true, preview: { moves, loads, replicasLeast, seconds, shortage } };
}

/** Returns the table that a plan would make for these servers, regardless of their space. */
export function tableFor(
  servers: readonly Member[],
  spaces: Spaces,
  rows: readonly LogRow[],
): PlacementTable {
  const filled = filledUp(servers, spaces.parameters.shardCount, rows);
  const moved = spreadShards(filled, mayChangeShard);
  const spread = filled.map((one) => ({ ...one, shard: moved.get(one.ordinal) ?? one.shard }));
  return placePools(spread, spaces, targetsIn(rows));
}

/** Sums up all moves of a preview. */
export function totals({ moves }: Pick<Preview, 'moves'>): {
  replicas: number;
  records: number;
  bytes: number;
} {
  return moves.reduce(
    (sum, { replicas, records, bytes }) => ({
      replicas: sum.replicas + replicas,
      records: sum.records + records,
      bytes: sum.bytes + bytes,
    }),
    { replicas: 0, records: 0, bytes: 0 },
  );
}

/** Returns the load of the fullest server divided by the mean, without empty servers. */
export function evenness(loads: readonly number[]): number {
  const held = loads.filter((load) => load > 0);
  const mean = held.reduce((sum, load) => sum + load, 0) / Math.max(1, held.length);
  return mean === 0 ? 1 : Math.max(...held) / mean;
}

/**
 * Makes new servers. Each is in the zone with the fewest servers at that point, and on a machine of
 * its own, unless the whole cluster is on one machine.
 */
function newServers(known: readonly Member[], count: number, shardCount: number): Member[] {
  const servers = candidates(known);
  const highest = known.reduce((most, { ordinal }) => Math.max(most, ordinal), 0);
  const machines = Array.from(byDomain(servers, 'machine').keys());
  return Array.from({ length: count }, (_, at) => {
    const ordinal = highest + 1 + at;
    const id = `new server ${ordinal}`;
    const zones = Array.from(byDomain(servers, 'zone')).toSorted(
      ([, a], [, b]) => a.length - b.length,
    );
    const place = { zone: zones[0]?.[0] ?? '', machine: machines.length === 1 ? machines[0]! : id };
    const server = {
      ...NEW_SERVER,
      ...place,
      ordinal,
      id,
      shard: shardFor(place, servers, shardCount),
    };
    servers.push(server);
    return server;
  });
}

function movesTo(table: PlacementTable, view: View, census: Census): PreviewMove[] {
  const counts = new Map<string, { -readonly [Field in keyof PreviewMove]: number }>();
  for (const [bucket, target] of table.entries()) {
    const replicas = view.rows[bucket]?.replicas ?? [];
    const from = replicas[0] ?? 0;
    for (const to of target) {
      if (replicas.includes(to)) continue;
      const name = `${from}>${to}`;
      const count = counts.getOrInsert(name, { from, to, replicas: 0, records: 0, bytes: 0 });
      const { records = 0, bytes = 0 } = census.get(bucket) ?? {};
      count.replicas += 1;
      count.records += records;
      count.bytes += bytes;
    }
  }
  return Array.from(counts.values()).toSorted((a, b) => a.from - b.from || a.to - b.to);
}

function loadsOf(table: PlacementTable, view: View, { bytesOf }: DiskBudget): PreviewLoad[] {
  const loads = new Map<Ordinal, { -readonly [Field in keyof PreviewLoad]: number }>();
  const count = (sets: PlacementTable, when: 'Before' | 'After'): void => {
    for (const [bucket, set] of sets.entries()) {
      for (const server of set) {
        const load = loads.getOrInsertComputed(server, () => ({ ...NO_LOAD, server }));
        load[`replicas${when}`] += 1;
        load[`primaries${when}`] += Number(server === set[0]);
        load[`bytes${when}`] += bytesOf(bucket);
      }
    }
  };
  count(
    view.rows.map(({ replicas }) => replicas),
    'Before',
  );
  count(table, 'After');
  return Array.from(loads.values()).toSorted((a, b) => a.server - b.server);
}

/** Duration of the moves, with all servers sending at the same time, each at the rate. */
function secondsFor(moves: readonly PreviewMove[], { parameters }: View): number {
  const { rebalanceRateBytes } = parameters;
  if (rebalanceRateBytes === 0) return 0;
  const sent = new Map<Ordinal, number>();
  for (const { from, bytes } of moves) sent.set(from, (sent.get(from) ?? 0) + bytes);
  return Math.max(0, ...sent.values()) / rebalanceRateBytes;
}
