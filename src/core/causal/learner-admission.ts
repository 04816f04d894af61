import { hasAll } from '../view/absorption.js';
import type { CausalBucket } from './bucket.js';
import type { CausalGossip } from './gossip.js';
import type { Probes } from './probes.js';
import type { HostWith } from '../protocol/server-context.js';
import type { BucketId, Ordinal } from '../common/ids.js';
import type { Vector } from '../common/version-vector.js';
import { isUp, type LogRow } from '../view/view.js';

/** Pause before `CausalBehind` is repeated, and before the first one if gossip may suffice. */
const GOSSIP_MS = 1000;

/** The writes that a learner must have before it is admitted: those of the primary when it came. */
interface Need {
  readonly known: Vector;
  /** Time of its arrival, or of the last request to compare records. */
  toldMs: number;
  isTold: boolean;
}

/** Tracks which learners have the causal store of their bucket, on its primary. */
export class LearnerAdmission {
  private readonly needs = new Map<BucketId, Map<Ordinal, Need>>();

  constructor(
    private readonly host: HostWith<'peers'>,
    private readonly gossip: CausalGossip,
    private readonly probes: Probes,
  ) {}

  /** True if the learner has what this primary had when it came. If not, requests a comparison. */
  isReady(bucket: CausalBucket, learner: Ordinal): boolean {
    const { now } = this.host;
    const { id } = bucket;
    const needs = this.needs.getOrInsertComputed(id, () => new Map());
    const need = needs.get(learner) ?? { known: new Map(bucket.known), toldMs: now, isTold: false };
    needs.set(learner, need);
    const known = this.gossip.knownBy(id, learner);
    if (hasAll(this.host.view, known, need.known)) return true;
    const isHeard = this.gossip.reportedEpoch(id, learner) > 0;
    const isCopied = isHeard && !need.isTold && !this.isGossiped(id, known, need.known);
    if (now - need.toldMs < (isCopied ? this.host.settings.resendMs : GOSSIP_MS)) return false;
    if (!this.probes.hasPassed(learner, need.toldMs)) return false;
    need.isTold = true;
    need.toldMs = now;
    this.host.peers.send(learner, { type: 'causalBehind', bucket: id });
    return false;
  }

  /** Forgets learners that left or were admitted. If one returns, the writes of that time count. */
  adopt(bucket: BucketId, { replicas }: LogRow, stayed: ReadonlySet<Ordinal>): void {
    const needs = this.needs.get(bucket);
    for (const learner of needs?.keys() ?? []) {
      if (!stayed.has(learner) || replicas.includes(learner)) needs?.delete(learner);
    }
  }

  /** True when all missing writes come from holders of the bucket, which send them themselves. */
  private isGossiped(id: BucketId, known: Vector, need: Vector): boolean {
    const { view } = this.host;
    const replicas = view.rows[id]?.replicas ?? [];
    return need
      .entries()
      .every(
        ([writer, number]) =>
          number <= (known.get(writer) ?? 0) || (replicas.includes(writer) && isUp(view, writer)),
      );
  }
}
