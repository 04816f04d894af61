import type { NextView } from '../next-view.js';
import type { BucketId, Ordinal } from '../../common/ids.js';
import { place } from '../../placement/place.js';
import { holdsSame, type PlacementTable } from '../../placement/placement.js';
import { isRoughlyEven, withStandIns } from '../../placement/stand-ins.js';
import { type Pool, poolsOf } from '../../view/key-location.js';
import { isSuccessor, type Member, MemberState, targetsIn } from '../../view/view.js';

/** The table that the policy has made for a pool, and the servers that it was made for. */
interface Home {
  readonly table: PlacementTable;
  readonly servers: readonly Member[];
}

/**
 * Places the buckets so that a failure moves only the missing copies (V5). The policy `ring` would
 * form new teams without a replaced server, and again when it returns. So its last table stays the
 * home of each copy, and stand-ins hold those of replaced servers.
 *
 * The homes are not stored. Without them the policy decides, which only moves more.
 */
export class HomeTables {
  /** By the first bucket of the pool. */
  private readonly homes = new Map<BucketId, Home>();

  constructor(private readonly draft: NextView) {
    const holders = draft.holders();
    const servers = draft.candidates().filter(({ ordinal }) => holders.has(ordinal));
    this.recall(targetsIn(draft.rows()), servers);
  }

  /**
   * Makes a table the home of the pools for which a plan with these servers could have made it.
   * Returns false if that is so for none.
   */
  recall(whole: PlacementTable, servers: readonly Member[]): boolean {
    const { draft, homes } = this;
    homes.clear();
    if (draft.parameters.policy !== 'ring' || servers.length === 0) return false;
    const hasStandIns = draft.members().some(({ state }) => state === MemberState.Replaced);
    for (const { first, replicaCount } of poolsOf(draft)) {
      const table = whole.slice(first, first + draft.parameters.bucketCount);
      // The stand-ins stay in place.
      const isHome = hasStandIns
        ? isRoughlyEven(servers, table, replicaCount)
        : table.length > 0 &&
          holdsSame(place(servers, { ...draft.parameters, replicaCount }, table), table);
      if (isHome) homes.set(first, { table, servers });
    }
    return homes.size > 0;
  }

  /** Lets the policy decide the next table. */
  forget(): void {
    this.homes.clear();
  }

  /** Makes a table with exchanged buckets the home. Returns false while there are stand-ins. */
  replace(table: PlacementTable): boolean {
    const { homes, draft } = this;
    const isAtHome = (pool: Pool): boolean =>
      holdsSame(homes.get(pool.first)?.table ?? [], this.targetsOf(pool));
    if (!poolsOf(draft).every(isAtHome)) return false;
    for (const [first, home] of homes) {
      homes.set(first, { ...home, table: table.slice(first, first + home.table.length) });
    }
    return true;
  }

  /**
   * Returns the servers of each bucket. The caller adopts those from bucket `adoptedFrom` on.
   * `previous`: the table from which as little as possible is to differ.
   */
  place(
    adoptedFrom: BucketId,
    previous: PlacementTable = targetsIn(this.draft.rows()),
  ): Ordinal[][] {
    const { draft } = this;
    const servers = draft.candidates().map((server) => {
      return { ...server, isBusy: draft.isBusy(server.ordinal), isUp: draft.isUp(server.ordinal) };
    });
    return poolsOf(draft).flatMap((pool) => {
      const parameters = { ...draft.parameters, replicaCount: pool.replicaCount };
      const present = previous.slice(pool.first, pool.first + parameters.bucketCount);
      const home = this.homeOf(pool, servers);
      let table = place(servers, parameters, home ?? (present.length > 0 ? present : null));
      if (home !== null && !holdsSame(table, home)) {
        const repaired = withStandIns(servers, home, present, parameters);
        if (repaired !== null) return repaired;
        table = place(servers, parameters, present);
      }
      if (pool.first >= adoptedFrom) this.homes.set(pool.first, { table, servers });
      return table;
    });
  }

  /**
   * Returns the home table, with successors in the places of replaced servers. Returns null if the
   * servers have changed in any other way than by being replaced.
   */
  private homeOf({ first }: Pool, servers: readonly Member[]): PlacementTable | null {
    const home = this.homes.get(first);
    if (home === undefined || this.draft.parameters.policy !== 'ring') return null;
    const unplaced = new Map(servers.map((server) => [server.ordinal, server]));
    const successors = new Map<Ordinal, Ordinal>();
    for (const { ordinal, weight, zone } of home.servers) {
      const member = this.draft.member(ordinal)!;
      const isReplaced = member.state === MemberState.Replaced;
      const server = isReplaced
        ? Array.from(unplaced.values()).find((one) => isSuccessor(one, member))
        : unplaced.get(ordinal);
      if (isReplaced && server === undefined) continue;
      if (server?.weight !== weight || server.zone !== zone) return null;
      unplaced.delete(server.ordinal);
      successors.set(ordinal, server.ordinal);
    }
    if (unplaced.size > 0) return null;
    return home.table.map((set) => set.map((one) => successors.get(one) ?? one));
  }

  private targetsOf({ first }: Pool): PlacementTable {
    return targetsIn(this.draft.rows()).slice(first, first + this.draft.parameters.bucketCount);
  }
}
