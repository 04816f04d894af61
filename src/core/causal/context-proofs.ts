import type { Epoch, Ordinal } from '../common/ids.js';
import { type HashKey, keyedHash } from '../common/keyed-hash.js';
import type { Context, Proof } from '../common/session-context.js';
import { ABSORBED, raise, serverOf, type Vector } from '../common/version-vector.js';
import { type CausalChange, SKIPPED } from '../protocol/causal-change.js';
import type { Environment } from '../protocol/server-context.js';
import { shortened } from '../view/absorption.js';
import { dropForgotten, isGivenUp } from '../view/view.js';
import type { CausalClock } from './clock.js';

/** Marks a context that this server has verified. The answer replaces it with a real proof. */
const VERIFIED: Proof = { server: 0, epoch: 0, tag: 0 };

/**
 * Verifies the contexts that clients send (S2). A write stores its context, and every reader of the
 * record then waits for what that names. So a context is accepted only if this server has evidence
 * of all that it names, or if a server signed it. The signature lets a replica that is cut off
 * accept writes of sessions that have seen more than it has (D5).
 */
export class ContextProofs {
  /** For each server, the highest number that it is known to have used. */
  private readonly used = new Map<Ordinal, number>();
  /** Key of the running process of each server. */
  private readonly keys = new Map<Ordinal, HashKey>();

  constructor(
    private readonly host: Pick<Environment, 'self' | 'view'>,
    private readonly clock: CausalClock,
    private readonly secret: HashKey,
    /** True if this server has used the number, and has not lost the write. */
    private readonly hasUsed: (number: number) => boolean,
  ) {
    this.keys.set(host.self, secret);
  }

  usedBy(server: Ordinal): number {
    // A session that named a later epoch would make others wait for the absorption (S2).
    if (server === ABSORBED) return this.host.view.parameters.absorbedEpoch ?? 0;
    // A drained server may be gone, and then sends no mark to a process that starts later.
    const last = this.host.view.members.get(server)?.emptied?.lastWrite ?? 0;
    return Math.max(last, this.used.get(server) ?? 0);
  }

  onKey(server: Ordinal, key: HashKey): void {
    this.keys.set(server, key);
  }

  forgetServers(): void {
    dropForgotten(this.host.view, this.used, this.keys);
  }

  onNumber(server: Ordinal, number: number): void {
    raise(this.used, server, number);
  }

  /** Call with vectors of servers, never with those of clients. */
  onVector(vector: Vector): void {
    for (const [entry, number] of vector) {
      if (entry !== SKIPPED) this.onNumber(serverOf(entry), number);
    }
  }

  onChange({ known, records }: CausalChange): void {
    this.onVector(known);
    for (const { past } of records) this.onVector(past);
  }

  /** Returns the context as it may be stored and signed, or null if it cannot be verified here. */
  verified(context: Context): Context | null {
    const { clock, seen, proof } = context;
    const ended = this.clock.soundEnd(context.ended);
    let { epoch } = this.host.view;
    if (proof !== undefined && this.isSigned(context, proof)) {
      epoch = Math.max(epoch, proof.epoch);
      this.clock.see(clock);
    } else if (!this.hasEvidence(context) || ended > this.clock.time) return null;
    return { clock, epoch, seen: shortened(this.host.view, seen), ended, proof: VERIFIED };
  }

  /** Returns the context of an answer. It is signed if that of the request was verified. */
  signed({ clock, epoch: seenEpoch, seen: all, ended, proof }: Context): Context {
    const seen = shortened(this.host.view, all);
    const epoch = Math.max(seenEpoch, this.host.view.epoch);
    const context = { clock, epoch, seen, ended };
    if (proof !== VERIFIED) return context;
    const tag = tagOf(this.secret, context, epoch);
    return { clock, epoch, seen, ended, proof: { server: this.host.self, epoch, tag } };
  }

  private isSigned(context: Context, { server, epoch, tag }: Proof): boolean {
    const key = this.keys.get(server);
    return key !== undefined && tagOf(key, context, epoch) === tag;
  }

  private hasEvidence({ clock, epoch, seen }: Context): boolean {
    const { self, view } = this.host;
    // The epoch only tells where the writes in `seen` may be.
    if (!this.clock.takes(clock) || (epoch > view.epoch && seen.size > 0)) return false;
    for (const [server, number] of seen) {
      const isUsed = server === self ? this.hasUsed(number) : number <= this.usedBy(server);
      // No read waits for more than what is left of a server that was given up.
      if (!isUsed && !isGivenUp(view, server)) return false;
    }
    return true;
  }
}

function tagOf(key: HashKey, { clock, ended, seen }: Context, epoch: Epoch): number {
  const words: number[] = [];
  for (const number of [clock, ended, epoch]) words.push(number, number / 2 ** 32);
  for (const server of Array.from(seen.keys()).toSorted((left, right) => left - right)) {
    const number = seen.get(server)!;
    words.push(server, number, number / 2 ** 32);
  }
  return keyedHash(key, words);
}
