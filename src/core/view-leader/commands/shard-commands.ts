import { crowding } from '../../view/failure-domains.js';
import type { NextView } from '../next-view.js';
import type { Ordinal } from '../../common/ids.js';
import { cannot, type OperatorRefusal, type Planning } from '../operator-refusal.js';
import {
  evenSplit,
  seededSplit,
  shardFor,
  type ShardTable,
  spreadShards,
  WANTED_MEMBERS,
} from '../../placement/shards.js';
import type { PlacementTable } from '../../placement/placement.js';
import { candidates, type LogRow, type Member, MemberState, type View } from '../../view/view.js';

export type ShardSpread = 'even' | 'seeded';
export const SPREADS: readonly ShardSpread[] = ['even', 'seeded'];

export type ShardAnswer = { readonly ok: true } | OperatorRefusal;

/** Assigns servers to shards (policy `shards`). The members of the view have the result. */
export class ShardCommands {
  constructor(
    private readonly draft: NextView,
    private readonly planner: Planning,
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
      const kept = `only ${left - 1} of the ${least} servers that it needs; add a server first`;
      const why = `shard ${member.shard} would keep ${kept}`;
      return cannot('TOO_FEW_SERVERS', `server ${member.ordinal} cannot leave its shard: ${why}`);
    }
    const what = `server ${member.ordinal} joins shard ${shard}`;
    return this.change([{ ...member, shard, pinned: true }], null, what);
  }

  /** Changes the number of shards, and spreads the present servers over them again. */
  reshard(shardCount: number): ShardAnswer {
    const split = this.splitInto(shardCount);
    if (typeof split === 'string') return cannot('TOO_FEW_SERVERS', split);
    const what = `resharded from ${this.draft.parameters.shardCount} to ${shardCount}`;
    return this.change(this.membersIn(split), shardCount, what);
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
    if (shardCount === 1)
      return cannot('LAST_SHARD', 'the only shard cannot be removed: it has all the data');
    const changed = draft.members().flatMap((member) => {
      if (member.shard === shard) return { ...member, shard: 0, pinned: false, drained: true };
      // The last shard takes the number that is free, so that the others keep theirs.
      return member.shard === shardCount ? { ...member, shard } : [];
    });
    return this.change(changed, shardCount - 1, `shard ${shard} is removed`);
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

  /** Changes members and the number of shards, unless the disks have no space for the result. */
  private change(changed: readonly Member[], count: number | null, reason: string): ShardAnswer {
    const { draft, planner } = this;
    const parameters = { ...draft.parameters, shardCount: count ?? draft.parameters.shardCount };
    const members = new Map([...draft.members(), ...changed].map((one) => [one.ordinal, one]));
    const refusal = planner.spaceObjection(candidates(Array.from(members.values())), parameters);
    if (refusal !== null) return refusal;
    if (count !== null) draft.setParameters(parameters, reason);
    for (const member of changed) draft.setMember(member, reason);
    planner.plan();
    return { ok: true };
  }

  private objection(shard: number): OperatorRefusal | null {
    const { policy, shardCount } = this.draft.parameters;
    if (policy !== 'shards') {
      return cannot('NO_SHARDS', `the placement policy is ${policy}, which has no shards`);
    }
    if (Number.isInteger(shard) && shard >= 1 && shard <= shardCount) return null;
    return cannot(
      'UNKNOWN_SHARD',
      `there is no shard ${shard}; the number of shards is ${shardCount}`,
    );
  }

  /** Exchanges servers between shards to spread copies, except those that an operator placed. */
  private spread(): void {
    const moved = spreadShards(candidates(this.draft.members()), mayChangeShard);
    this.assign(moved);
    if (moved.size > 0) this.draft.because('servers change shards to spread copies');
  }

  private assign(split: ShardTable): void {
    for (const member of this.membersIn(split)) this.draft.setMember(member, '');
  }

  private membersIn(split: ShardTable): Member[] {
    return Array.from(split).flatMap(([ordinal, shard]) => {
      const member = this.draft.member(ordinal);
      return member === undefined ? [] : { ...member, shard, pinned: false };
    });
  }

  private fillUp(): void {
    const { draft } = this;
    for (const member of filledUp(draft.members(), draft.parameters.shardCount, draft.rows())) {
      if (member === draft.member(member.ordinal)) continue;
      draft.setMember(member, `server ${member.ordinal} joins shard ${member.shard}`);
    }
  }

  private get wanted(): number {
    return wantedMembers(this.draft.rows());
  }

  private sizes(): number[] {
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
  return (
    split ??
    `--shard-spread seeded cannot give each of ${shardCount} shards enough servers; use ` +
      'fewer shards, or add servers'
  );
}
