import type { CausalBucket } from './bucket.js';
import type { CausalGossip } from './gossip.js';
import type { ServerContext } from '../protocol/server-context.js';
import type { BucketId, Ordinal } from '../common/ids.js';
import { covers, type Vector } from '../common/version-vector.js';
import { isUp } from '../view/view.js';

/** If gossip brings what a learner lacks, `CausalBehind` is sent only after this time. */
const GOSSIP_MS = 1000;

/** The writes that a learner must have before it is admitted: those of the primary when it came. */
interface Need {
  readonly known: Vector;
  /** Time of its arrival, or of the last request to compare records. */
  toldMs: number;
}

/** Tracks which learners have the causal half of their bucket, on its primary. */
export class LearnerAdmission {
  private readonly needs = new Map<BucketId, Map<Ordinal, Need>>();

  constructor(
    private readonly host: Pick<ServerContext, 'self' | 'view' | 'now' | 'settings' | 'send'>,
    private readonly gossip: CausalGossip,
  ) {}

  /** True if the learner has what this primary had when it came. If not, requests a comparison. */
  isReady(bucket: CausalBucket, learner: Ordinal): boolean {
    const { now } = this.host;
    const { id } = bucket;
    const needs = this.needs.get(id) ?? new Map<Ordinal, Need>();
    this.needs.set(id, needs);
    const need = needs.get(learner) ?? { known: new Map(bucket.known), toldMs: now };
    needs.set(learner, need);
    const known = this.gossip.knownBy(id, learner);
    if (covers(known, need.known)) return true;
    const isHeard = this.gossip.toldIn(id, learner) > 0;
    const isCopied = isHeard && !this.isGossiped(id, known, need.known);
    if (now - need.toldMs < (isCopied ? this.host.settings.resendMs : GOSSIP_MS)) return false;
    need.toldMs = now;
    this.host.send(learner, { type: 'causalBehind', bucket: id });
    return false;
  }

  /** Call when a learner left or was admitted. If it returns, the writes of that time count. */
  forget(bucket: BucketId, learner: Ordinal): void {
    this.needs.get(bucket)?.delete(learner);
  }

  /** True when all missing writes come from holders of the bucket, which send them themselves. */
  private isGossiped(id: BucketId, known: Vector, need: Vector): boolean {
    const { view } = this.host;
    const replicas = view.rows[id]?.replicas ?? [];
    return Array.from(need).every(
      ([writer, number]) =>
        number <= (known.get(writer) ?? 0) || (replicas.includes(writer) && isUp(view, writer)),
    );
  }
}
