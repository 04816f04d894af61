import type { Key } from '../../common/ids.js';
import { isInRange, type KeyRange, type LeaseId } from '../../common/ordered.js';
import type { Shares } from '../../common/shares.js';

/** A section is split above this size. Two neighbours are joined at a quarter of it. */
const SECTION_KEYS = 256;
/** A deadline holds its key in memory, so it counts as one more lease for each of these bytes. */
export const LEASE_BYTES = 256;

/** The expiry time of a lease by the wall clock, or in `OverdueLeases` by the monotonic one. */
export interface Deadline {
  readonly lease: LeaseId;
  readonly endMs: number;
  readonly owner: string;
  /** All keys of the lease begin with this; null if it has none. */
  readonly start: Key | null;
  /**
   * True if the lease holds the key `start` alone. In `KeyExpiry` it also is removed with that key.
   */
  readonly isSingle: boolean;
}

/** The deadlines of the keys from `start` up to the next section. */
interface Section {
  readonly start: Key;
  readonly members: Set<Deadline>;
  /** No member expires earlier. */
  dueMs: number;
}

/**
 * The deadlines of one namespace, in the order of their keys. So a request finds the expired keys
 * of its range without a look at the others, however many those are.
 */
export class Deadlines {
  private readonly byLease = new Map<LeaseId, Deadline>();
  private readonly sections = [sectionOf('', [])];
  /** The deadlines that are not single. */
  private readonly others = sectionOf('', []);

  constructor(private readonly shares: Shares) {}

  get any(): boolean {
    return this.byLease.size > 0;
  }

  get(lease: LeaseId): Deadline | undefined {
    return this.byLease.get(lease);
  }

  set(deadline: Deadline): void {
    this.delete(deadline.lease);
    this.byLease.set(deadline.lease, deadline);
    this.shares.add(deadline.owner, weightOf(deadline));
    const at = deadline.isSingle ? this.indexOf(deadline.start!) : null;
    const section = at === null ? this.others : this.sections[at]!;
    section.members.add(deadline);
    section.dueMs = Math.min(section.dueMs, deadline.endMs);
    if (at !== null && section.members.size > SECTION_KEYS) this.split(at);
  }

  delete(lease: LeaseId): void {
    const deadline = this.byLease.get(lease);
    if (deadline === undefined) return;
    this.byLease.delete(lease);
    this.shares.add(deadline.owner, -weightOf(deadline));
    if (this.others.members.delete(deadline)) return;
    const at = this.indexOf(deadline.start!);
    this.sections[at]!.members.delete(deadline);
    this.joinWithNext(at);
    if (at > 0) this.joinWithNext(at - 1);
  }

  /** Gives the shares back. Call when the deadlines are not used any more. */
  release(): void {
    for (const one of this.byLease.values()) this.shares.add(one.owner, -weightOf(one));
    this.byLease.clear();
  }

  /**
   * Yields the deadlines that have passed at `wallMs`, and may expire a key of the range; with
   * null, all that have passed. None may be set or deleted meanwhile.
   */
  *due(range: KeyRange | null, wallMs: number): Generator<Deadline> {
    const { sections, others } = this;
    const { start = '', end = '' } = range ?? {};
    const last = end === '' ? sections.length - 1 : this.indexOf(end);
    if (others.dueMs <= wallMs) yield* dueIn(others, range, wallMs);
    for (let at = this.indexOf(start); at <= last; at += 1) {
      if (sections[at]!.dueMs <= wallMs) yield* dueIn(sections[at]!, range, wallMs);
    }
  }

  private indexOf(key: Key): number {
    let [low, high] = [0, this.sections.length - 1];
    while (low < high) {
      const middle = (low + high + 1) >>> 1;
      if (this.sections[middle]!.start <= key) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  private split(at: number): void {
    const { start, members } = this.sections[at]!;
    const all = Array.from(members);
    const middle = all.map((one) => one.start!).toSorted()[all.length >> 1]!;
    const lower = all.filter((one) => one.start! < middle);
    const upper = all.filter((one) => one.start! >= middle);
    this.sections.splice(at, 1, sectionOf(start, lower), sectionOf(middle, upper));
  }

  private joinWithNext(at: number): void {
    const [{ start, members }, next] = [this.sections[at]!, this.sections[at + 1]];
    if (next === undefined || members.size + next.members.size > SECTION_KEYS / 4) return;
    this.sections.splice(at, 2, sectionOf(start, [...members, ...next.members]));
  }
}

/** True if the lease may hold a key of the range. */
export function touches({ start, isSingle }: Deadline, range: KeyRange): boolean {
  if (start === null) return false;
  return isInRange(start, range) || (!isSingle && range.start.startsWith(start));
}

function* dueIn(section: Section, range: KeyRange | null, wallMs: number): Generator<Deadline> {
  let firstMs = Infinity;
  for (const one of section.members) {
    firstMs = Math.min(firstMs, one.endMs);
    if (one.endMs <= wallMs && (range === null || touches(one, range))) yield one;
  }
  section.dueMs = firstMs;
}

function sectionOf(start: Key, members: readonly Deadline[]): Section {
  return { start, members: new Set(members), dueMs: -Infinity };
}

function weightOf({ start }: Deadline): number {
  return 1 + Math.floor((start?.length ?? 0) / LEASE_BYTES);
}
