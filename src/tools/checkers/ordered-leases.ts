import {
  type Change,
  type LeaseId,
  type OrderedRequest,
  type Revision,
  type Step,
  stepsIn,
} from '../../core/common/ordered.js';
import type { OrderedCall, State } from './ordered-model.js';

/** What clients know of a lease. */
interface Known {
  readonly ttlMs: number;
  /** Begin of the last call that granted or renewed it. */
  renewedMs: number;
  isRevoked: boolean;
  /** The transaction that ended it; 0: none. */
  endedAt: Revision;
}

/** The leases of an ordered namespace, as their clients see them (L1). */
export class OrderedLeases {
  /** Leases that a client was told to have ended. */
  readonly gone = new Set<LeaseId>();
  /** Leases whose grant was answered. */
  readonly granted: LeaseId[] = [];
  /** Leases that `LeaseProber` judges, because it grants them again after their end. */
  readonly probed = new Set<LeaseId>();
  /** Most that the time to live of a key may end early or late, because wall clocks differ. */
  expiryErrorMs = (): number => 0;
  /** Leases that are the time to live of a key. */
  private readonly ofKeys = new Set<LeaseId>();
  private readonly known = new Map<LeaseId, Known>();
  /** When each revision was first seen. */
  private readonly seen: { readonly revision: Revision; readonly atMs: number }[] = [];
  private readonly ends: { readonly lease: LeaseId; readonly atMs: number }[] = [];

  constructor(
    private readonly drift: number,
    private readonly violated: (what: string) => void,
  ) {}

  begin({ request, begunMs }: OrderedCall): void {
    for (const step of stepsOf(request)) {
      if (step.type !== 'add' || step.ifNew === undefined) continue;
      const { lease, ttlMs } = step.ifNew;
      this.ofKeys.add(lease);
      this.known.set(lease, { ttlMs, renewedMs: begunMs, isRevoked: false, endedAt: 0 });
    }
    if (request.type === 'grant') {
      const { lease, ttlMs } = request;
      this.known.set(lease, { ttlMs, renewedMs: -Infinity, isRevoked: false, endedAt: 0 });
    }
    const lease = request.type === 'revoke' ? this.known.get(request.lease) : undefined;
    if (lease !== undefined) lease.isRevoked = true;
  }

  answered({ client, request, answer, begunMs, endedMs, gone }: OrderedCall): void {
    if (request.type === 'revoke') this.gone.add(request.lease);
    if (request.type === 'grant') this.granted.push(request.lease);
    // An add reports the time left of a lease, and does not renew it.
    if (request.type === 'transact') return;
    for (const { lease, ttlMs } of answer?.leases ?? []) {
      if (this.probed.has(lease)) continue;
      const known = this.known.get(lease);
      if (ttlMs === 0) this.sawEnd(lease, endedMs);
      else if (known === undefined || known.ttlMs !== ttlMs || gone.has(lease)) {
        this.violated(`${client} saw lease ${lease} of ${ttlMs} ms, which had ended`);
      } else if (request.type === 'grant' || request.type === 'renew') {
        known.renewedMs = Math.max(known.renewedMs, begunMs);
      }
    }
  }

  /** A request was refused because its lease has ended. */
  refused({ request, endedMs }: OrderedCall): void {
    if (request.type === 'revoke') this.gone.add(request.lease);
    const steps = stepsOf(request);
    const used = steps.flatMap((step) =>
      step.type === 'put' && step.lease !== 0 ? step.lease : [],
    );
    // One of several leases has ended.
    if (new Set(used).size === 1) this.sawEnd(used[0]!, endedMs);
  }

  private sawEnd(lease: LeaseId, atMs: number): void {
    this.gone.add(lease);
    this.ends.push({ lease, atMs });
  }

  sawRevision(revision: Revision, atMs: number): void {
    this.seen.push({ revision, atMs });
  }

  /** A transaction that only deletes ends one lease, or the times to live of several keys. */
  ended(change: Change, state: State): void {
    const leases = change.versions.map(({ key }) => state.get(key)?.lease ?? 0);
    if (!leases.every((lease) => this.ofKeys.has(lease))) this.endedOne(leases[0]!, change, state);
    else {
      for (const lease of new Set(leases)) {
        const versions = change.versions.filter((_, at) => leases[at] === lease);
        this.endedOne(lease, { ...change, versions }, state);
      }
    }
  }

  private endedOne(lease: LeaseId, { revision, versions }: Change, state: State): void {
    const keys = Array.from(state.values()).filter((one) => lease !== 0 && one.lease === lease);
    const known = this.known.get(lease);
    const got = versions.map(({ key }) => JSON.stringify(key)).toSorted();
    const wanted = keys.map(({ key }) => JSON.stringify(key)).toSorted();
    if (known === undefined || got.join() !== wanted.join()) {
      const what = `deletes ${got.join()} and not ${wanted.join()}, the keys of lease ${lease}`;
      this.violated(`transaction ${revision} ${what}`);
      return;
    }
    known.endedAt = revision;
    const atMs = this.seen.find((one) => one.revision >= revision)?.atMs ?? Infinity;
    this.checkEnd(lease, atMs);
  }

  /** A transaction has put keys under a lease. */
  used({ revision, versions }: Change): void {
    for (const { lease, value } of versions) {
      const { endedAt = 0 } = this.known.get(lease) ?? {};
      if (value === null || endedAt === 0) continue;
      this.violated(`transaction ${revision} uses lease ${lease}, which ended as ${endedAt}`);
    }
  }

  /** `state`: the last one, when all leases must have ended; null if it is unknown. */
  judge(state: State | null): void {
    for (const { lease, atMs } of this.ends) this.checkEnd(lease, atMs);
    for (const { key, lease } of state?.values() ?? []) {
      if (lease !== 0 && !(this.ofKeys.has(lease) && this.expiryErrorMs() === Infinity))
        this.violated(`lease ${lease} never ended, and holds ${JSON.stringify(key)}`);
    }
  }

  /** Checks that a lease which had ended at this time was not renewed within its time to live. */
  private checkEnd(lease: LeaseId, atMs: number): void {
    const { ttlMs = 0, renewedMs = 0, isRevoked = true } = this.known.get(lease) ?? {};
    const leastMs = this.ofKeys.has(lease) ? ttlMs - this.expiryErrorMs() : ttlMs / this.drift;
    const earlyMs = renewedMs + leastMs - atMs;
    if (isRevoked || earlyMs <= 0) return;
    this.violated(`lease ${lease} of ${ttlMs} ms ended ${earlyMs.toFixed(0)} ms too early`);
  }
}

function stepsOf(request: OrderedRequest): Step[] {
  return request.type === 'transact' ? stepsIn(request) : [];
}
