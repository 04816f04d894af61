import type { HostWith, PlaceId } from '../protocol/server-context.js';
import type { Key } from '../common/ids.js';
import { isWrite, type Operation } from '../common/operation.js';
import type { Code } from '../common/codes.js';

/** A waiting operation, and the refusal that it gets at its deadline. */
interface Parked {
  readonly request: number;
  readonly operation: Operation;
  readonly at: PlaceId;
  readonly deadlineMs: number;
  readonly code: Code;
  readonly why: string;
}

/** Operations by their reason for waiting, oldest first. */
type Groups = Map<string, Parked[]>;

/**
 * Operations that must wait, for example for a new primary, a lease renewal, a locked key or a
 * newer view. None of them has taken effect. `OpenOperations` limits their memory.
 *
 * Operations that wait in one log for the same reason form a group. While the oldest has to wait,
 * so do the others. Only the oldest is retried, because retrying all that wait for one key would
 * take quadratic time.
 */
export class ParkedOperations {
  /** Log or bucket → awaited key (undefined if there is none) → groups by reason. */
  private readonly byPlace = new Map<PlaceId, Map<Key | undefined, Groups>>();
  /** When each request was first parked, monotonic ms. Parking it again keeps this time. */
  private readonly since = new Map<number, number>();

  constructor(
    private readonly host: HostWith<'requests'>,
    /**
     * Called when a parked request is removed, because the client's retry has replaced it in the
     * queue.
     */
    private readonly onRemoved: (at: PlaceId) => void = () => undefined,
  ) {}

  /**
   * Parks an operation until `retry`, or refuses it with `code` at its deadline. `key` is set if it
   * waits for a key.
   */
  add(
    request: number,
    operation: Operation,
    at: PlaceId,
    code: Code,
    why: string,
    key?: Key,
  ): void {
    const sinceMs = this.sinceMs(request);
    this.since.set(request, sinceMs);
    const deadlineMs = sinceMs + operation.timeoutMs;
    const byKey = this.byPlace.getOrInsertComputed(at, () => new Map<Key | undefined, Groups>());
    const groups = byKey.getOrInsertComputed(key, () => new Map());
    const parked = { request, operation, at, deadlineMs, code, why };
    groups.getOrInsert(`${code} ${why}`, []).push(parked);
  }

  remove(request: number, at: PlaceId, keys: readonly Key[]): boolean {
    for (const key of keys) {
      for (const group of this.byPlace.get(at)?.get(key)?.values() ?? []) {
        const index = group.findIndex((parked) => parked.request === request);
        if (index < 0) continue;
        group.splice(index, 1);
        this.onRemoved(at);
        return true;
      }
    }
    return false;
  }

  /** Returns when the request first waited on this server; the present time if it has not. */
  sinceMs(request: number): number {
    return this.since.get(request) ?? this.host.now;
  }

  has(request: number): boolean {
    return this.since.has(request);
  }

  /** Returns how long the oldest write has waited in a log, ms; 0 if none waits. */
  oldestWriteMs(at: PlaceId): number {
    let ms = 0;
    for (const groups of this.byPlace.get(at)?.values() ?? []) {
      for (const group of groups.values()) {
        const write = group.find(({ operation }) => isWrite(operation));
        if (write !== undefined) ms = Math.max(ms, this.host.now - this.sinceMs(write.request));
      }
    }
    return ms;
  }

  /**
   * Retries the operations that wait in a log, oldest first. In each group, stops at the first
   * operation that has to wait again. If `keys` is set, skips the operations that wait for other
   * keys.
   */
  retry(at: PlaceId, keys: readonly Key[] | null = null): void {
    const byKey = this.byPlace.get(at);
    if (byKey === undefined) return;
    for (const key of keys === null ? Array.from(byKey.keys()) : [undefined, ...keys]) {
      const groups = byKey.get(key);
      if (groups === undefined) continue;
      for (const name of Array.from(groups.keys())) this.retryGroup(groups, name);
      // A retry may have parked operations again, and may have replaced `groups` by a new map. So
      // the entry is deleted only if it is still `groups`, and is empty.
      if (groups.size === 0 && byKey.get(key) === groups) byKey.delete(key);
    }
    if (byKey.size === 0 && this.byPlace.get(at) === byKey) this.byPlace.delete(at);
  }

  private retryGroup(groups: Groups, name: string): void {
    const group = groups.get(name) ?? [];
    groups.delete(name);
    for (const [at, parked] of group.entries()) {
      this.host.requests.slices.route(parked.request, parked.operation);
      const again = groups.get(name);
      if (again?.at(-1)?.request !== parked.request) continue;
      // The oldest operation had to wait again, so the others that wait for the same reason are not
      // retried.
      const left = at === 0 ? group : group.slice(at);
      groups.set(name, again.length === 1 ? left : [...again.slice(0, -1), ...left]);
      return;
    }
  }

  /** Returns why the requests wait, for those that are parked. */
  reasonsOf(requests: Pick<ReadonlySet<number>, 'has'>): Map<number, string> {
    const reasons = new Map<number, string>();
    for (const byKey of this.byPlace.values()) {
      for (const groups of byKey.values()) {
        for (const group of groups.values()) {
          for (const { request, why } of group)
            if (requests.has(request)) reasons.set(request, why);
        }
      }
    }
    return reasons;
  }

  retryAll(): void {
    for (const { request, operation } of this.takeAll())
      this.host.requests.slices.route(request, operation);
  }

  takeAll(): Parked[] {
    return this.take(() => true);
  }

  /** Removes and returns the operations whose deadline has passed. */
  expired(now: number): Parked[] {
    return this.take(({ deadlineMs }) => deadlineMs <= now);
  }

  private take(isWanted: (parked: Parked) => boolean): Parked[] {
    const taken: Parked[] = [];
    for (const [at, byKey] of this.byPlace) {
      for (const [key, groups] of byKey) {
        for (const [name, group] of groups) {
          const wanted = group.filter(isWanted);
          if (wanted.length === 0 && group.length > 0) continue;
          for (const parked of wanted) taken.push(parked);
          if (wanted.length === group.length) groups.delete(name);
          else
            groups.set(
              name,
              group.filter((parked) => !isWanted(parked)),
            );
        }
        if (groups.size === 0) byKey.delete(key);
      }
      if (byKey.size === 0) this.byPlace.delete(at);
    }
    return taken;
  }

  /** Drops the time since which the request has waited. Call when it was answered or forwarded. */
  forget(request: number): void {
    if (this.since.size > 0) this.since.delete(request);
  }
}
