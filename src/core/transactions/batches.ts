import type { Key, LogId } from '../common/ids.js';
import { type ConditionalWrite, ConditionKind, KEPT_TTL } from '../common/operation.js';

/** Most transactions of a batch, because all others wait for the whole of it. */
const MOST = 256;

/** True if neither the stored value nor the result of the write depends on the former record. */
export function isBlind({ value, condition, ttlMs }: ConditionalWrite): boolean {
  return value !== null && condition === ConditionKind.None && ttlMs !== KEPT_TTL;
}

interface Member {
  /** Keys of a transaction whose writes are all blind; otherwise empty. */
  readonly blindKeys: readonly Key[];
  /** Monotonic ms. */
  readonly beganMs: number;
}

/**
 * Gathers the transactions of a coordinator that contend with their blind writes. A batch takes one
 * turn in the queue of each key, and shares the lock (compare the writer-shared locks of Spanner).
 * Its order is that of its decisions, which are all in the coordinator's log (T1).
 */
export class Batches<T extends Member> {
  /** The last undecided transaction that has asked for each key. */
  private readonly askers = new Map<Key, T>();
  private readonly gathered = new Set<T>();
  /** Transactions for which the gathered ones would have to wait anyway. */
  private readonly awaited = new Set<T>();
  private number = 0;

  /** `begin` asks for the votes of transactions. `batch`: see `VoteRequest.batch`. */
  constructor(
    private readonly log: LogId,
    private readonly begin: (members: readonly T[], batch: string) => void,
  ) {}

  add(member: T): void {
    const key = member.blindKeys.find((one) => this.askers.has(one));
    if (key === undefined) {
      this.ask([member], '');
      return;
    }
    this.awaited.add(this.askers.get(key)!);
    if (this.gathered.add(member).size === MOST) this.askGathered();
  }

  onDecided(member: T): void {
    this.gathered.delete(member);
    for (const key of member.blindKeys)
      if (this.askers.get(key) === member) this.askers.delete(key);
    if (this.awaited.has(member)) this.askGathered();
  }

  /** Ends a wait that began before `ms`, because an awaited transaction may be stuck elsewhere. */
  askIfOlder(ms: number): void {
    const [oldest] = this.gathered;
    if (oldest !== undefined && oldest.beganMs <= ms) this.askGathered();
  }

  clear(): void {
    for (const all of [this.askers, this.gathered, this.awaited]) all.clear();
  }

  private askGathered(): void {
    const members = Array.from(this.gathered);
    this.gathered.clear();
    this.awaited.clear();
    this.ask(members, members.length > 1 ? `${this.log}/${++this.number}` : '');
  }

  private ask(members: readonly T[], batch: string): void {
    for (const member of members) for (const key of member.blindKeys) this.askers.set(key, member);
    this.begin(members, batch);
  }
}
