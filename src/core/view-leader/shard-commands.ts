import { crowding } from '../view/failure-domains.js';
import type { NextView } from './next-view.js';
import type { Ordinal } from '../common/ids.js';
import { cannot, type OperatorRefusal } from './operator-refusal.js';
import {
  evenSplit,
  seededSplit,
  shardFor,
  type ShardTable,
  spreadShards,
  WANTED_MEMBERS,
} from '../placement/shards.js';
import { candidates, type Member, MemberState, type View } from '../view/view.js';

export type ShardSpread = 'even' | 'seeded';
export const SPREADS: readonly ShardSpread[] = ['even', 'seeded'];

export type ShardAnswer = { readonly ok: true } | OperatorRefusal;

/** Assigns servers to shards (policy `shards`). The members of the view have the result. */
export class ShardCommands {
  constructor(
    private readonly draft: NextView,
    private readonly plan: () => void,
  ) {}

  /**
   * Gives every server a shard: all at once when the cluster is founded; later each new server
   * joins the one that it crowds least. Returns why that is impossible, or ''.
   */
  settle(): string {
    const { draft } = this;
    const { shardCount, shardSpread } = draft.parameters;
    const servers = candidates(draft.members());
    if (!draft.isFounded) {
      const split = splitOf(servers, shardCount, shardSpread, 1);
      if (typeof split === 'string') return split;
      this.assign(split);
      this.fillUp();
      this.spread();
      return '';
    }
    for (const server of servers.filter(({ shard }) => shard === 0)) {
      const shard = shardFor(server, candidates(draft.members()), shardCount);
      draft.setMember({ ...server, shard }, '');
    }
    this.fillUp();
    this.spread();
    const empty = this.sizes().indexOf(0);
    return empty < 0 ? '' : `shard ${empty + 1} has no server left: add one`;
  }

  /** Moves the server to a shard, whose identity, table and data it takes over. */
  addMember(shard: number, id: string): ShardAnswer {
    const refusal = this.objection(shard);
    if (refusal !== null) return refusal;
    const member = this.draft.memberById(id);
    if (member === undefined) return cannot('UNKNOWN_SERVER', `there is no server ${id}`);
    if (member.shard === shard) {
      if (!member.pinned)
        this.draft.setMember(
          { ...member, pinned: true },
          `server ${member.ordinal} stays in shard ${shard}`,
        );
      return { ok: true };
    }
    const left = this.sizes()[member.shard - 1] ?? Infinity;
    const least = serversForWrites(this.draft);
    if (left <= least) {
      const kept = `${left - 1} of at least ${least} servers`;
      const why = `shard ${member.shard} would keep ${kept}`;
      return cannot('TOO_FEW_SERVERS', `server ${member.ordinal} cannot leave: ${why}`);
    }
    const what = `server ${member.ordinal} joins shard ${shard}`;
    this.draft.setMember({ ...member, shard, pinned: true }, what);
    this.plan();
    return { ok: true };
  }

  /** Changes the number of shards, and spreads the present servers over them again. */
  reshard(shardCount: number): ShardAnswer {
    const split = this.splitInto(shardCount);
    if (typeof split === 'string') return cannot('TOO_FEW_SERVERS', split);
    const { draft } = this;
    const what = `resharded from ${draft.parameters.shardCount} to ${shardCount}`;
    draft.setParameters({ ...draft.parameters, shardCount }, what);
    this.assign(split);
    this.plan();
    return { ok: true };
  }

  /** The view with another number of shards, or why there cannot be as many. */
  resharded(shardCount: number): View | string {
    const split = this.splitInto(shardCount);
    if (typeof split === 'string') return split;
    const { view } = this.draft;
    const members = Array.from(view.members.values(), (member) => {
      return { ...member, shard: split.get(member.ordinal) ?? 0, pinned: false };
    });
    return {
      ...view,
      members: new Map(members.map((member) => [member.ordinal, member])),
      parameters: { ...view.parameters, shardCount },
    };
  }

  /** Returns how servers would be spread over `shardCount` shards, or why they cannot be. */
  splitInto(shardCount: number): ShardTable | string {
    const { policy, shardSpread } = this.draft.parameters;
    if (policy !== 'shards') return `the placement policy is ${policy}, which has no shards`;
    const servers = candidates(this.draft.members());
    return splitOf(servers, shardCount, shardSpread, serversForWrites(this.draft));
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

  /** Drains the servers of a shard, so that its data goes to the others. */
  remove(shard: number): ShardAnswer {
    const refusal = this.objection(shard);
    if (refusal !== null) return refusal;
    const { draft } = this;
    const { shardCount } = draft.parameters;
    if (shardCount === 1) return cannot('LAST_SHARD', 'it is the only shard: it has all the data');
    for (const member of draft.members()) {
      if (member.shard === shard)
        draft.setMember({ ...member, shard: 0, pinned: false, drained: true }, '');
      // The last shard takes the number that is free, so that the others keep theirs.
      else if (member.shard === shardCount) draft.setMember({ ...member, shard }, '');
    }
    const parameters = { ...draft.parameters, shardCount: shardCount - 1 };
    draft.setParameters(parameters, `shard ${shard} is removed`);
    this.plan();
    return { ok: true };
  }

  private objection(shard: number): OperatorRefusal | null {
    const { policy, shardCount } = this.draft.parameters;
    if (policy !== 'shards') {
      return cannot('NO_SHARDS', `the placement policy is ${policy}, which has no shards`);
    }
    if (Number.isInteger(shard) && shard >= 1 && shard <= shardCount) return null;
    return cannot('UNKNOWN_SHARD', `there is no shard ${shard}: there are ${shardCount}`);
  }

  /** Exchanges servers between shards to spread copies, except those that an operator placed. */
  private spread(): void {
    const moved = spreadShards(candidates(this.draft.members()), mayChangeShard);
    this.assign(moved);
    if (moved.size > 0) this.draft.because('servers change shards to spread copies');
  }

  private assign(split: ShardTable): void {
    for (const [ordinal, shard] of split) {
      const member = this.draft.member(ordinal);
      if (member !== undefined) this.draft.setMember({ ...member, shard, pinned: false }, '');
    }
  }

  /** Gives shards with fewer than two servers one that another shard can spare. */
  private fillUp(): void {
    const wanted = this.wanted;
    for (;;) {
      const sizes = this.sizes();
      const short = sizes.findIndex((size) => size < wanted);
      if (short < 0) return;
      const members = shardMembers(this.draft.members(), sizes.length);
      const cost = (server: Member): number =>
        crowding(server, members[short]!) - crowding(server, members[server.shard - 1]!);
      const [spare] = members
        .flatMap((shard) => (shard.length > wanted ? shard.toReversed() : []))
        .filter(({ state }) => state === MemberState.Up)
        .toSorted((a, b) => Number(a.pinned) - Number(b.pinned) || cost(a) - cost(b));
      if (spare === undefined) return;
      const what = `server ${spare.ordinal} joins shard ${short + 1}`;
      this.draft.setMember({ ...spare, shard: short + 1, pinned: false }, what);
    }
  }

  /** Servers that each shard should have, if there are enough: writes may need more than two. */
  private get wanted(): number {
    return Math.max(WANTED_MEMBERS, serversForWrites(this.draft));
  }

  private sizes(): number[] {
    const sizes = Array.from({ length: this.draft.parameters.shardCount }, () => 0);
    for (const { shard } of candidates(this.draft.members())) {
      if (shard > 0 && shard <= sizes.length) sizes[shard - 1]! += 1;
    }
    return sizes;
  }
}

/** True if the server may be moved to another shard to spread copies. */
export function mayChangeShard({ state, pinned }: Pick<Member, 'state' | 'pinned'>): boolean {
  return state === MemberState.Up && !pinned;
}

/** The members of a view by shard, from shard 1 on. */
export function shardMembers(members: Iterable<Member>, shardCount: number): Member[][] {
  const all = Array.from(members);
  return Array.from({ length: shardCount }, (_, at) =>
    candidates(all).filter(({ shard }) => shard === at + 1),
  );
}

/**
 * Servers that a shard needs for its writes (D2), at least one. No planned change leaves a shard
 * with fewer.
 */
export function serversForWrites(draft: NextView): number {
  return draft.rows().reduce((most, { floor }) => Math.max(most, floor), 1);
}

function splitOf(
  servers: readonly Member[],
  shardCount: number,
  spread: string,
  least: number,
): ShardTable | string {
  const needed = shardCount * least;
  if (servers.length < needed) {
    const what = `${shardCount} shards need ${needed} servers, ${least} each`;
    return `${what}; there are ${servers.length}`;
  }
  const ordered = servers.toSorted((a, b): Ordinal => a.ordinal - b.ordinal);
  if (spread !== 'seeded') return evenSplit(ordered, shardCount);
  const split = seededSplit(ordered, shardCount);
  return split ?? `no seed gives each of ${shardCount} shards enough servers; spread them evenly`;
}
