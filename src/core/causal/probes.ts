import type { Ordinal } from '../common/ids.js';
import type { CausalProbe } from '../protocol/causal-messages.js';
import type { Environment } from '../protocol/server-context.js';
import { dropForgotten, hasLeft, isGivenUp } from '../view/view.js';
import type { PeerStarts } from './peer-starts.js';

/** A probe that is not answered yet. */
interface Probe {
  readonly number: number;
  readonly sinceMs: number;
  sentMs: number;
}

/**
 * Distinguishes lost messages from late ones (as RACK-TLP, RFC 8985). A link keeps the order, so a
 * server that answers a probe has handled all earlier messages that will ever arrive. Only probes
 * are repeated on a timer alone: a busy or dead server gets one message, not one for each bucket.
 */
export class Probes {
  private readonly open = new Map<Ordinal, Probe>();
  /** `sinceMs` of the last probe that each server has answered. */
  private readonly answeredMs = new Map<Ordinal, number>();
  private lastNumber = 0;

  constructor(
    private readonly host: Pick<Environment, 'now' | 'view' | 'settings' | 'outbox'>,
    private readonly starts: PeerStarts,
  ) {}

  /** True if no message sent until `sentMs` still waits at the server. If false, probes it. */
  hasPassed(server: Ordinal, sentMs: number): boolean {
    if (sentMs <= (this.answeredMs.get(server) ?? -Infinity)) return true;
    this.probe(server);
    return false;
  }

  probe(server: Ordinal): void {
    if (this.open.has(server)) return;
    this.lastNumber += 1;
    this.open.set(server, { number: this.lastNumber, sinceMs: this.host.now, sentMs: -Infinity });
  }

  forgetServers(): void {
    dropForgotten(this.host.view, this.answeredMs);
  }

  onProbe(from: Ordinal, { number, isAnswer, starts }: CausalProbe): void {
    const probe = this.open.get(from);
    if (!isAnswer) this.send(from, number, true);
    else if (probe?.number === number && starts.receiver === this.starts.own) {
      this.answeredMs.set(from, probe.sinceMs);
      this.open.delete(from);
    }
  }

  /** Call at the end of a batch of inputs, after all other messages. */
  flush(): void {
    const { now, view, settings } = this.host;
    for (const [server, probe] of this.open) {
      if (now - probe.sentMs < settings.resendMs) continue;
      probe.sentMs = now;
      const member = view.members.get(server);
      if (member === undefined || isGivenUp(view, server)) this.open.delete(server);
      // The probe stays open, because a drained server may return.
      else if (!hasLeft(member)) this.send(server, probe.number, false);
    }
  }

  /** Waits for the disk, so that it does not overtake an acknowledgement. */
  private send(to: Ordinal, number: number, isAnswer: boolean): void {
    const starts = this.starts.to(to);
    this.host.outbox.sendAfter(to, { type: 'causalProbe', number, isAnswer, starts });
  }
}
