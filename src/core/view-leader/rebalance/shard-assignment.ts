import type { Ordinal } from '../../common/ids.js';
import type { PlacementTable } from '../../placement/placement.js';
import {
  evenSplit,
  seededSplit,
  shardFor,
  type ShardTable,
  spreadShards,
  WANTED_MEMBERS,
} from '../../placement/shards.js';
import type { NoPlacement } from '../../reports/problem.js';
import { crowding } from '../../view/failure-domains.js';
import { candidates, type LogRow, type Member, MemberState } from '../../view/view.js';
import type { NextView } from '../next-view.js';

/** Assigns servers to shards (policy `shards`). The members of the view have the result. */
export class ShardAssignment {
  constructor(private readonly draft: NextView) {}

  /**
   * Gives every server a shard: all at once when the cluster is founded; later each new server
   * joins the one that it crowds least. Returns why that is impossible, or null.
   */
  settle(): NoPlacement | null {
    const { draft } = this;
    const { shardCount, shardSpread } = draft.parameters;
    const servers = candidates(draft.members());
    if (!draft.isFounded) {
      const split = splitOf(servers, shardCount, shardSpread, 1);
      if ('kind' in split) return split;
      this.assign(split);
      this.fillUp();
      this.spread();
      return null;
    }
    for (const server of servers.filter(({ shard }) => shard === 0)) {
      const shard = shardFor(server, candidates(draft.members()), shardCount);
      draft.setMember({ ...server, shard });
    }
    this.fillUp();
    this.spread();
    const empty = this.sizes().indexOf(0);
    return empty < 0 ? null : { kind: 'shard-empty', shard: empty + 1 };
  }

  /**
   * Servers that could hold a copy in the place of `server`: those of its shard, and all others if
   * one of them would be moved there.
   */
  substitutesOf(server: Ordinal): Member[] {
    const all = candidates(this.draft.members());
    const { shard = 0 } = this.draft.member(server) ?? {};
    const sizes = this.sizes();
    const isShort = (sizes[shard - 1] ?? 0) <= this.wanted;
    const isSpared = isShort && Math.max(...sizes) > this.wanted;
    return isSpared ? all : all.filter((other) => other.shard === shard);
  }

  /** Puts the servers that no operator has placed back into their shards in this table. */
  restore(former: PlacementTable): void {
    const { draft } = this;
    const { shardCount, bucketCount } = draft.parameters;
    const sets = Array.from({ length: shardCount }, (_, at) => {
      return former[Math.ceil((at * bucketCount) / shardCount)] ?? [];
    });
    const split = new Map(sets.flatMap((set, at) => set.map((one) => [one, at + 1] as const)));
    const servers = candidates(draft.members());
    const isSame = ({ ordinal, shard, pinned }: Member): boolean =>
      pinned ? split.get(ordinal) === shard : split.has(ordinal);
    // The table may be of other servers, or of another number of shards.
    if (sets.flat().length !== servers.length || !servers.every(isSame)) return;
    for (const { ordinal, shard } of servers)
      if (split.get(ordinal) === shard) split.delete(ordinal);
    this.assign(split);
  }

  /** Exchanges servers between shards to spread copies, except those that an operator placed. */
  private spread(): void {
    const moved = spreadShards(candidates(this.draft.members()), mayChangeShard);
    this.assign(moved);
    if (moved.size > 0) this.draft.because({ kind: 'shards-spread' });
  }

  private assign(split: ShardTable): void {
    for (const member of this.membersIn(split)) this.draft.setMember(member);
  }

  membersIn(split: ShardTable): Member[] {
    return Array.from(split).flatMap(([ordinal, shard]) => {
      const member = this.draft.member(ordinal);
      return member === undefined ? [] : { ...member, shard, pinned: false };
    });
  }

  private fillUp(): void {
    const { draft } = this;
    for (const member of filledUp(draft.members(), draft.parameters.shardCount, draft.rows())) {
      if (member === draft.member(member.ordinal)) continue;
      draft.setMember(member, {
        kind: 'shard-joined',
        server: member.ordinal,
        shard: member.shard,
      });
    }
  }

  private get wanted(): number {
    return wantedMembers(this.draft.rows());
  }

  sizes(): number[] {
    const sizes = Array.from({ length: this.draft.parameters.shardCount }, () => 0);
    for (const { shard } of candidates(this.draft.members())) {
      if (shard > 0 && shard <= sizes.length) sizes[shard - 1]! += 1;
    }
    return sizes;
  }
}

/** Servers that each shard should have, if there are enough: writes may need more than two. */
function wantedMembers(rows: readonly LogRow[]): number {
  return rows.reduce((most, { floor }) => Math.max(most, floor), WANTED_MEMBERS);
}

/** Returns the members after shards with too few servers have got those that others can spare. */
export function filledUp(
  before: readonly Member[],
  shardCount: number,
  rows: readonly LogRow[],
): readonly Member[] {
  const wanted = wantedMembers(rows);
  for (let all = before; ;) {
    const members = shardMembers(all, shardCount);
    const short = members.findIndex(({ length }) => length < wanted);
    if (short < 0) return all;
    const cost = (server: Member): number =>
      crowding(server, members[short]!) - crowding(server, members[server.shard - 1]!);
    const [spare] = members
      .flatMap((shard) => (shard.length > wanted ? shard.toReversed() : []))
      .filter(({ state }) => state === MemberState.Up)
      .toSorted((a, b) => Number(a.pinned) - Number(b.pinned) || cost(a) - cost(b));
    if (spare === undefined) return all;
    all = all.map((one) => (one === spare ? { ...one, shard: short + 1, pinned: false } : one));
  }
}

/** True if the server may be moved to another shard to spread copies. */
export function mayChangeShard({ state, pinned }: Pick<Member, 'state' | 'pinned'>): boolean {
  return state === MemberState.Up && !pinned;
}

/** The members of a view by shard, from shard 1 on. */
export function shardMembers(members: Iterable<Member>, shardCount: number): Member[][] {
  const shards = Array.from({ length: shardCount }, (): Member[] => []);
  for (const member of candidates(Array.from(members))) shards[member.shard - 1]?.push(member);
  return shards;
}

/**
 * Servers that a shard needs for its writes (D2), at least one. No planned change leaves a shard
 * with fewer.
 */
export function serversForWrites(draft: NextView): number {
  return draft.rows().reduce((most, { floor }) => Math.max(most, floor), 1);
}

/** Spreads the servers over the shards, with at least `least` in each. */
export function splitOf(
  servers: readonly Member[],
  shardCount: number,
  spread: string,
  least: number,
): ShardTable | NoPlacement {
  if (servers.length < shardCount * least) {
    return { kind: 'shards-lack-servers', shards: shardCount, least, present: servers.length };
  }
  const ordered = servers.toSorted((a, b): Ordinal => a.ordinal - b.ordinal);
  if (spread !== 'seeded') return evenSplit(ordered, shardCount);
  return seededSplit(ordered, shardCount) ?? { kind: 'shards-not-seeded', shards: shardCount };
}
