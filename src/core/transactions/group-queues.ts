import type { Key } from '../common/ids.js';
import { LIMITS } from '../common/limits.js';
import { keepsValue, sizeOf } from '../common/operation.js';
import { ownerOf } from '../common/shares.js';
import type { Environment } from '../protocol/server-context.js';
import type { Group, Transaction, Use } from './group.js';
import { MOST_RESENDS } from './resend-pause.js';

/** Most bytes of a group of several members. */
const GROUP_BYTES = 1024 * 1024;
/** Full groups begin until this number is under way. More would only meet each other's locks. */
const MOST_UNDER_WAY = 4;
/** A transaction that has left this number of groups waits in the queues of its keys (T1). */
const MOST_DEPARTURES = 2;

/** The transactions of one user between the same logs. */
class GroupQueue {
  gathered: Transaction[] = [];
  /** Sum of their `weightOf`. */
  weight = 0;
  /** Groups that the gathered ones wait for, and since when. None of them waits for a key. */
  readonly underWay = new Map<Group, number>();
  /** The last undecided group that has asked for each key. */
  readonly askers = new Map<Key, Group>();
  /** Transactions that may share keys, and would have to wait for one of `awaited` anyway. */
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
    if (this.askers.size === 0 || transaction.hasFollowed || !transaction.mayShare) return false;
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
 * Members share a key only in the same `Use`. A group waits for keys only if shared keys connect
 * all its members, so that it holds up no unrelated transaction.
 */
export class GroupQueues {
  private readonly queues = new Map<string, GroupQueue>();
  private readonly ofGroups = new Map<Group, GroupQueue>();
  private readonly due = new Set<GroupQueue>();

  /** `begin` requests the votes for a new group. `onDue` has `flush` called after this batch. */
  constructor(
    private readonly host: Environment,
    private readonly begin: (members: readonly Transaction[], mayWait: boolean) => Group,
    private readonly onDue: () => void,
  ) {}

  add(transaction: Transaction): void {
    let name = ownerOf(transaction.operation.client);
    for (const { log } of transaction.parts) name += ` ${log}`;
    let queue = this.queues.get(name);
    if (queue === undefined) this.queues.set(name, (queue = new GroupQueue()));
    queue.gather(transaction);
    this.review(queue);
  }

  /** Lets later groups pass one that waits at a participant. */
  onWaiting(group: Group): void {
    const queue = this.ofGroups.get(group);
    if (queue?.underWay.delete(group) === true) this.review(queue);
  }

  onDecided(group: Group): void {
    const queue = this.ofGroups.get(group);
    if (queue === undefined) return;
    this.ofGroups.delete(group);
    queue.underWay.delete(group);
    for (const { keys } of group.members) {
      for (const key of keys) if (queue.askers.get(key) === group) queue.askers.delete(key);
    }
    if (queue.awaited.has(group)) queue.gatherFollowers();
    this.review(queue);
  }

  /** Stops long waits, because the awaited group may be stuck for a reason of its own. */
  tick(): void {
    const oldMs = this.host.now - MOST_RESENDS * this.host.settings.resendMs;
    for (const [name, queue] of this.queues) {
      for (const [group, ms] of queue.underWay) if (ms <= oldMs) queue.underWay.delete(group);
      if (queue.followedMs <= oldMs) queue.gatherFollowers();
      const used = queue.askers.size + queue.gathered.length + queue.followers.length;
      if (used === 0) this.queues.delete(name);
      else this.review(queue);
    }
  }

  flush(): void {
    for (const queue of this.due) while (queue.isDue) this.divide(queue, queue.take(this.host.now));
    this.due.clear();
  }

  clear(): void {
    for (const all of [this.queues, this.ofGroups, this.due]) all.clear();
  }

  private review(queue: GroupQueue): void {
    if (!queue.isDue) return;
    this.due.add(queue);
    this.onDue();
  }

  /** Begins one group for the transactions, apart from those that have to wait for keys. */
  private divide(queue: GroupQueue, taken: readonly Transaction[]): void {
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
      this.ofGroups.set(group, queue);
      queue.underWay.set(group, this.host.now);
      for (const { keys } of members) for (const key of keys) queue.askers.set(key, group);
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
 * Gives transactions that shared keys connect the same root, which is the index of one of them
 * (union-find). `alone`: those that cannot share a key that another one has. Each is its own root.
 */
function connect(all: readonly Transaction[]): { roots: number[]; alone: Set<number> } {
  const parents = all.map((_, at) => at);
  const rootOf = (from: number): number => {
    let at = from;
    while (parents[at] !== at) at = parents[at] = parents[parents[at]!]!;
    return at;
  };
  const alone = new Set<number>();
  const users = new Map<Key, { readonly at: number; readonly use: Use }>();
  // Those that may share keys get them first, so that one other writer does not separate them all.
  for (const isSharing of [true, false]) {
    for (const [at, { keys, uses, mayShare }] of all.entries()) {
      if (mayShare !== isSharing) continue;
      const fits = (key: Key, place: number): boolean => {
        const other = users.get(key);
        return other === undefined || (other.use !== 'own' && other.use === uses[place]);
      };
      if (!keys.every(fits)) alone.add(at);
      if (isSharing && alone.has(at)) continue;
      for (const [place, key] of keys.entries()) {
        const other = users.get(key);
        if (other === undefined) users.set(key, { at, use: uses[place]! });
        else if (isSharing) parents[rootOf(at)] = rootOf(other.at);
      }
    }
  }
  return { roots: parents.map(rootOf), alone };
}
