import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { keepsValue, sizeOf } from '../common/operation.js';
import { ownerOf } from '../common/shares.js';
import type { Environment } from '../protocol/server-context.js';
import type { Group, Transaction } from './group.js';
import { MOST_RESENDS } from './resend-pause.js';

/** Most bytes of a group of several members. */
const GROUP_BYTES = 1024 * 1024;
/** Full groups begin until this number is under way. More would only meet each other's locks. */
const MOST_UNDER_WAY = 4;
/** A transaction that has left this number of groups waits in the queues of its keys (T1). */
const MOST_DEPARTURES = 2;

/** The transactions of one user between the same logs. */
class Lane {
  gathered: Transaction[] = [];
  /** Sum of their `weightOf`. */
  weight = 0;
  /** Groups that the gathered ones wait for, and since when. None of them waits for a key. */
  readonly underWay = new Map<Group, number>();
  /** The last undecided group that has asked for each key. */
  readonly askers = new Map<Key, Group>();
  /** Blind transactions that would have to wait for one of `awaited` anyway. */
  followers: Transaction[] = [];
  readonly awaited = new Set<Group>();
  followedMs = 0;

  gather(transaction: Transaction): void {
    this.gathered.push(transaction);
    this.weight += weightOf(transaction);
  }

  gatherFollowers(): void {
    for (const follower of this.followers) this.gather(follower);
    this.followers = [];
    this.awaited.clear();
  }

  get isDue(): boolean {
    const most = this.weight >= GROUP_BYTES ? MOST_UNDER_WAY : 1;
    return this.gathered.length > 0 && this.underWay.size < most;
  }

  /** Removes the oldest transactions that fit into a group. */
  take(now: number): Transaction[] {
    const taken: Transaction[] = [];
    let [count, sum] = [0, 0];
    this.gathered.sort((one, other) => one.number - other.number);
    for (const transaction of this.gathered) {
      const weight = weightOf(transaction);
      if (sum > 0 && sum + weight > GROUP_BYTES) break;
      count += 1;
      this.weight -= weight;
      // With a group, it was refused meanwhile.
      if (transaction.group !== null || this.follows(transaction, now)) continue;
      sum += weight;
      taken.push(transaction);
    }
    this.gathered = this.gathered.slice(count);
    return taken;
  }

  private follows(transaction: Transaction, now: number): boolean {
    if (!transaction.isBlind || transaction.hasFollowed || this.askers.size === 0) return false;
    const key = transaction.keys.find((one) => this.askers.has(one));
    if (key === undefined) return false;
    transaction.hasFollowed = true;
    this.awaited.add(this.askers.get(key)!);
    if (this.followers.push(transaction) === 1) this.followedMs = now;
    return true;
  }
}

/**
 * Forms the groups of a coordinator. A group is what gathered while the previous one was under way,
 * so a single caller waits for no timer (compare COCO: Lu et al., VLDB 2021). Each transaction here
 * is an open operation of the server, which bounds them.
 *
 * Members share a key only if all their writes are blind. A group waits for keys only if shared
 * keys connect all its members, so that it holds up no unrelated transaction.
 */
export class Lanes {
  private readonly lanes = new Map<string, Lane>();
  private readonly ofGroups = new Map<Group, Lane>();
  private readonly due = new Set<Lane>();

  /** `begin` requests the votes for a new group. `onDue` has `flush` called after this batch. */
  constructor(
    private readonly host: Environment,
    private readonly begin: (members: readonly Transaction[], mayWait: boolean) => Group,
    private readonly onDue: () => void,
  ) {}

  add(transaction: Transaction): void {
    let name = ownerOf(transaction.operation.client);
    for (const { log } of transaction.parts) name += ` ${log}`;
    let lane = this.lanes.get(name);
    if (lane === undefined) this.lanes.set(name, (lane = new Lane()));
    lane.gather(transaction);
    this.review(lane);
  }

  /** Lets later groups pass one that waits at a participant. */
  onWaiting(group: Group): void {
    const lane = this.ofGroups.get(group);
    if (lane?.underWay.delete(group) === true) this.review(lane);
  }

  onDecided(group: Group): void {
    const lane = this.ofGroups.get(group);
    if (lane === undefined) return;
    this.ofGroups.delete(group);
    lane.underWay.delete(group);
    for (const { keys } of group.members) {
      for (const key of keys) if (lane.askers.get(key) === group) lane.askers.delete(key);
    }
    if (lane.awaited.has(group)) lane.gatherFollowers();
    this.review(lane);
  }

  /** Stops long waits, because the awaited group may be stuck for a reason of its own. */
  tick(): void {
    const oldMs = this.host.now - MOST_RESENDS * this.host.settings.resendMs;
    for (const [name, lane] of this.lanes) {
      for (const [group, ms] of lane.underWay) if (ms <= oldMs) lane.underWay.delete(group);
      if (lane.followedMs <= oldMs) lane.gatherFollowers();
      const used = lane.askers.size + lane.gathered.length + lane.followers.length;
      if (used === 0) this.lanes.delete(name);
      else this.review(lane);
    }
  }

  flush(): void {
    for (const lane of this.due) while (lane.isDue) this.divide(lane, lane.take(this.host.now));
    this.due.clear();
  }

  clear(): void {
    for (const all of [this.lanes, this.ofGroups, this.due]) all.clear();
  }

  private review(lane: Lane): void {
    if (!lane.isDue) return;
    this.due.add(lane);
    this.onDue();
  }

  /** Begins one group for the transactions, apart from those that have to wait for keys. */
  private divide(lane: Lane, taken: readonly Transaction[]): void {
    const { roots, alone } = connect(taken);
    for (const [at, { departures }] of taken.entries()) {
      if (departures >= MOST_DEPARTURES) alone.add(roots[at]!);
    }
    const groups = new Map<number, { members: Transaction[]; root: number; mayWait: boolean }>();
    for (const [at, root] of roots.entries()) {
      const id = alone.has(root) ? root : -1;
      let group = groups.get(id);
      if (group === undefined) groups.set(id, (group = { members: [], root, mayWait: true }));
      group.members.push(taken[at]!);
      group.mayWait &&= root === group.root;
    }
    for (const { members, mayWait } of groups.values()) {
      const group = this.begin(members, mayWait);
      this.ofGroups.set(group, lane);
      lane.underWay.set(group, this.host.now);
      for (const { keys } of members) for (const key of keys) lane.askers.set(key, group);
    }
  }
}

/** Bytes that a transaction counts for, so that a group also keeps to `LIMITS.groupWrites`. */
function weightOf({ operation, keys }: Transaction): number {
  // The entry has the stored value, whose size is not known here.
  if (keepsValue(operation)) return GROUP_BYTES;
  return Math.max(sizeOf(operation.writes!), (keys.length * GROUP_BYTES) / LIMITS.groupWrites);
}

/**
 * Gives blind transactions that shared keys connect the same root, which is the index of one of
 * them (union-find). `alone`: the other transactions that share a key. Each is its own root.
 */
function connect(all: readonly Transaction[]): { roots: number[]; alone: Set<number> } {
  const parents = all.map((_, at) => at);
  const rootOf = (from: number): number => {
    let at = from;
    while (parents[at] !== at) at = parents[at] = parents[parents[at]!]!;
    return at;
  };
  const alone = new Set<number>();
  const writers = new Map<Key, number>();
  for (const [at, { keys, isBlind }] of all.entries()) {
    for (const key of keys) {
      const other = writers.get(key);
      if (other === undefined) writers.set(key, at);
      else if (!isBlind) alone.add(at);
      else if (all[other]!.isBlind) parents[rootOf(at)] = rootOf(other);
      else {
        alone.add(other);
        writers.set(key, at);
      }
    }
  }
  return { roots: parents.map(rootOf), alone };
}
