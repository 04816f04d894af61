import type { Ordinal } from '../../common/ids.js';
import { headedBy, learns, type RowChange } from '../../view/replica-set-changes.js';
import type { LogRow } from '../../view/view.js';

/**
 * Pairs of servers that receive nothing from each other, although both send heartbeats to the view
 * leader. The link between them is cut, in one direction at least.
 */
export class BrokenLinks {
  private readonly links = new Map<Ordinal, Set<Ordinal>>();

  /** `refuses`: the view leader cannot connect to this server either. */
  constructor(private readonly refuses: (server: Ordinal) => boolean) {}

  add(one: Ordinal, other: Ordinal): void {
    this.links.getOrInsert(one, new Set()).add(other);
    this.links.getOrInsert(other, new Set()).add(one);
  }

  get any(): boolean {
    return this.links.size > 0;
  }

  has(one: Ordinal, other: Ordinal): boolean {
    return this.links.get(one)?.has(other) === true;
  }

  /** Every pair once. */
  pairs(): (readonly [Ordinal, Ordinal])[] {
    return Array.from(this.links).flatMap(([one, others]) =>
      Array.from(others).flatMap((other) => (one < other ? [[one, other] as const] : [])),
    );
  }

  /**
   * Takes servers out of a replica set until the primary has a link to all others; secondaries need
   * no links to each other. Of the primary and the servers that it has no link to, the first to
   * leave is the one with the most broken links within the set, then one that the view leader
   * cannot connect to, then the one with the most broken links anywhere, then the last in the row,
   * so that the primary stays where it can. They stay in the target as learners, and return when
   * they can be reached.
   */
  without(row: LogRow): RowChange | null {
    const left = [...row.replicas];
    for (;;) {
      const [primary] = left;
      if (primary === undefined || !left.some((other) => this.has(primary, other))) break;
      const within = (one: Ordinal): number => left.filter((other) => this.has(one, other)).length;
      const worst = left
        .filter((one) => one === primary || this.has(primary, one))
        .toReversed()
        .toSorted((a, b) => within(b) - within(a) || this.compare(a, b))[0];
      left.splice(left.indexOf(worst ?? primary), 1);
    }
    if (left.length === row.replicas.length) return null;
    return { replicas: left, target: row.target, floor: row.floor, sets: true };
  }

  /**
   * Returns one end of each link, which should lead no log, because a transaction needs a link
   * between the primaries of its keys. The other end leads a log with it as a learner. Without
   * such a log the two might exchange no beacons, and the link would seem to be back.
   */
  followers(rows: readonly LogRow[]): Set<Ordinal> {
    const leads = (one: Ordinal, other: Ordinal): boolean =>
      rows.some((row) => row.replicas[0] === one && learns(row, other));
    return new Set(
      this.pairs().flatMap(([one, other]) => {
        const [better, worse] = this.compare(other, one) <= 0 ? [one, other] : [other, one];
        return leads(better, worse) ? [worse] : leads(worse, better) ? [better] : [];
      }),
    );
  }

  /** Makes a secondary primary that may lead and has a link to the whole set, if there is one. */
  handedOver(row: LogRow, mayLead: (server: Ordinal) => boolean): RowChange | null {
    const { replicas, target, floor } = row;
    const next = replicas.find(
      (one) => mayLead(one) && !replicas.some((other) => this.has(one, other)),
    );
    if (next === undefined || row.ending !== null) return null;
    return { replicas: headedBy(replicas, next), target, floor, sets: true };
  }

  /** Sorts the server first that is more likely to be at fault. */
  private compare(a: Ordinal, b: Ordinal): number {
    const everywhere = (one: Ordinal): number => this.links.get(one)?.size ?? 0;
    return Number(this.refuses(b)) - Number(this.refuses(a)) || everywhere(b) - everywhere(a);
  }
}
