import type { BucketId, Ordinal } from '../common/ids.js';
import { isProvisional, lastOf, provisional, type Vector } from '../common/version-vector.js';
import type { CausalAck } from '../protocol/causal-messages.js';
import type { HostWith } from '../protocol/server-context.js';
import { hasAll } from '../view/absorption.js';
import { isUp } from '../view/view.js';
import type { CausalBucket } from './bucket.js';
import { holdersOf, otherHolders } from './gossip.js';

/** Operations wait for the confirmation of their bucket at most this long after the start. */
const WAIT_MS = 1000;
/** After that, holders that have not answered are asked at this interval. */
const ASK_AGAIN_MS = 1000;

/** A bucket that is not confirmed yet. */
interface Open {
  readonly sinceMs: number;
  /** First vector that each holder has sent to this process. */
  readonly answers: Map<Ordinal, Vector>;
  /** Holders whose records were compared with ours. */
  readonly compared: Set<Ordinal>;
}

interface Callbacks {
  /** Requests the vector of a holder. */
  ask(bucket: CausalBucket, holder: Ordinal): void;
  compare(bucket: CausalBucket, holder: Ordinal): void;
  /** Makes the provisional writes of this server in the bucket ordinary ones. */
  promote(bucket: CausalBucket): void;
}

/**
 * Confirms after each start that this server has all its own earlier writes that other holders
 * have, because its disk may be an old copy (D5). Until a bucket is confirmed, new writes to it are
 * provisional: they are replicated as usual, but their numbers do not stand for the lower ones.
 */
export class Confirmation {
  private readonly open = new Map<BucketId, Open>();
  private readonly confirmed = new Set<BucketId>();
  /** Open buckets in which a holder that is up has not answered, or has writes that we lack. */
  private readonly behind = new Set<BucketId>();
  /** Open buckets in which a holder that is up has writes of this server that it has lost. */
  private readonly lost = new Set<BucketId>();
  /** True when all buckets were confirmed in a view that is newer than the start. */
  private isOver = false;
  private beganMs = Infinity;
  private askedMs = -Infinity;

  constructor(
    private readonly host: HostWith<'parking'>,
    private readonly buckets: ReadonlyMap<BucketId, CausalBucket>,
    private readonly callbacks: Callbacks,
  ) {}

  /** True if no bucket of this server waits for its confirmation. */
  get isComplete(): boolean {
    return this.open.size === 0;
  }

  /** True while other holders may be about to return writes that the disk has lost. */
  get expectsLostWrites(): boolean {
    return this.lost.size > 0 || (this.isEarly && this.behind.size > 0);
  }

  private get isEarly(): boolean {
    return this.host.now - this.beganMs < WAIT_MS;
  }

  /** True if the number of a new write to the bucket may stand for all lower ones. */
  isConfirmed({ id, known }: CausalBucket): boolean {
    return (this.isOver || this.confirmed.has(id)) && !isProvisional(known, this.host.self);
  }

  /** True if operations should wait, because the bucket will probably be confirmed soon. */
  isAwaited(id: BucketId): boolean {
    return this.isEarly && this.behind.has(id);
  }

  /** Call when the holders of the bucket have changed, and about once a second. */
  consider(bucket: CausalBucket, hasChanged: boolean): void {
    const { now, view, self } = this.host;
    const { id } = bucket;
    if (this.open.has(id) ? !hasChanged : this.isConfirmed(bucket)) return;
    this.close(id);
    const row = view.rows[id];
    if (row === undefined || !holdersOf(row).has(self)) return;
    this.beganMs = Math.min(this.beganMs, now);
    this.open.set(id, { sinceMs: now, answers: new Map(), compared: new Set() });
    this.askedMs = now;
    this.ask(id);
    this.check(id);
  }

  /** Call with an acknowledgement that the holder has sent to this process. */
  onAck(from: Ordinal, id: BucketId, { known, epoch, bucketEpoch, former }: CausalAck): void {
    const open = this.open.get(id);
    const { view } = this.host;
    if (open === undefined || epoch > view.epoch || bucketEpoch !== view.rows[id]?.epoch) return;
    // A server that left may still hand lost writes to this holder.
    if (former.length === 0 && !open.answers.has(from)) open.answers.set(from, known);
    this.check(id);
  }

  /** `isBlank`: the holder showed no vector, as during a repair. Only a tick asks it again. */
  onCompared(id: BucketId, holder: Ordinal, isBlank: boolean): void {
    this.open.get(id)?.compared.add(holder);
    this.check(id, isBlank ? holder : undefined);
  }

  tick(): void {
    const { now, settings, isKnown } = this.host;
    if (this.isComplete && isKnown && this.beganMs <= now) this.isOver = true;
    if (now - this.askedMs < (this.isEarly ? settings.resendMs : ASK_AGAIN_MS)) return;
    this.askedMs = now;
    for (const id of Array.from(this.open.keys())) {
      this.ask(id);
      this.check(id);
    }
  }

  /** Confirms the bucket if possible, or fetches what is missing. Call when it has changed. */
  check(id: BucketId, resting?: Ordinal): void {
    const open = this.open.get(id);
    const bucket = this.buckets.get(id);
    if (open === undefined || bucket === undefined) return;
    const { self, view, now, isKnown, parking } = this.host;
    const { known } = bucket;
    const { answers, compared } = open;
    const others = otherHolders(this.host, id);
    // Equal vectors do not prove that two holders have the same provisional writes.
    const mustCompare = [known, ...answers.values()].some((one) => isProvisional(one, self));
    const isDone = (holder: Ordinal): boolean => {
      const answer = answers.get(holder);
      return (
        answer !== undefined &&
        hasAll(this.host.view, known, answer) &&
        (!mustCompare || compared.has(holder))
      );
    };
    const left = others.filter((holder) => !isDone(holder));
    const awaited = left.filter((holder) => isUp(view, holder));
    const hasLost = (holder: Ordinal): boolean => lacks(known, answers.get(holder), self, Infinity);
    // A view from an old disk may lack the servers that hold the bucket now.
    if (left.length === 0 && bucket.former.size === 0 && (others.length > 0 || isKnown)) {
      this.close(id);
      this.confirmed.add(id);
      if (mustCompare) this.callbacks.promote(bucket);
    } else {
      include(this.behind, id, awaited.length > 0);
      include(this.lost, id, awaited.some(hasLost));
      // Gossip usually brings the writes of other servers.
      const isDue = mustCompare || now - open.sinceMs >= WAIT_MS;
      const next = awaited.find((holder) => answers.has(holder) && (isDue || hasLost(holder)));
      if (next !== undefined && next !== resting) this.callbacks.compare(bucket, next);
    }
    if (!this.isAwaited(id)) parking.retry(id);
  }

  private ask(id: BucketId): void {
    const bucket = this.buckets.get(id);
    if (bucket === undefined) return;
    for (const holder of otherHolders(this.host, id)) {
      if (this.open.get(id)?.answers.has(holder) !== true) this.callbacks.ask(bucket, holder);
    }
  }

  private close(id: BucketId): void {
    this.open.delete(id);
    this.behind.delete(id);
    this.lost.delete(id);
  }
}

/** True if `other` has writes of the server, up to the number `most`, that `known` lacks. */
export function lacks(
  known: Vector,
  other: Vector | undefined,
  server: Ordinal,
  most: number,
): boolean {
  const has = (entry: Ordinal): number => Math.min(other?.get(entry) ?? 0, most);
  return has(server) > (known.get(server) ?? 0) || has(provisional(server)) > lastOf(known, server);
}

function include(set: Set<BucketId>, id: BucketId, isMember: boolean): void {
  if (isMember) set.add(id);
  else set.delete(id);
}
