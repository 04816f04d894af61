import { randomBytes } from 'node:crypto';

import type { ClientId } from '../core/common/ids.js';
import { afterDoubt, type Operation, readdressed, type Result } from '../core/common/operation.js';
import { CODES } from '../core/common/codes.js';
import { type Identity, timeLeftOf } from '../transport/security/identity.js';
import type { OperationSink } from '../transport/streams/operation-sink.js';
import { clientIdOf } from '../wire/client-id.js';
import { monotonicMs } from './driver.js';

const RETRY_MS = 50;

/**
 * Does for unary calls what the library does for its users. It numbers writes without a number, and
 * retries with the same number until the deadline (D4).
 */
export class UnaryRetries {
  private readonly id: ClientId = randomBytes(16).toString('latin1');
  private last = 0;
  private readonly open = new Set<number>();

  constructor(private readonly sink: OperationSink) {}

  /** Returns client id, number and resolved mark for a user's write without them. */
  number(user: string): { client: ClientId; clientSequence: number; resolvedBelow: number } {
    const clientSequence = ++this.last;
    this.open.add(clientSequence);
    // Insertion order is number order, so the first open number is the lowest.
    const resolvedBelow = this.open.values().next().value ?? clientSequence;
    return { client: clientIdOf(user, this.id), clientSequence, resolvedBelow };
  }

  submit(operation: Operation, sender: Identity, answer: (result: Result) => void): void {
    const deadlineMs = monotonicMs() + Math.min(operation.timeoutMs, timeLeftOf(sender));
    this.attempt({ operation, sender, deadlineMs }, false, (result) => {
      const { client, clientSequence, identity } = operation;
      if (clientSequence > 0 && client === clientIdOf(identity, this.id)) {
        this.open.delete(clientSequence);
      }
      answer(result);
    });
  }

  private attempt(
    call: { readonly operation: Operation; readonly sender: Identity; readonly deadlineMs: number },
    uncertain: boolean,
    answer: (result: Result) => void,
  ): void {
    const { operation, sender, deadlineMs } = call;
    const left = Math.max(1, Math.round(deadlineMs - monotonicMs()));
    const onAnswer = (_: number, result: Result): void => {
      const { retryable, noEffect } = CODES[result.code];
      const unsure = uncertain || !noEffect;
      if (retryable && monotonicMs() + RETRY_MS < deadlineMs && !sender.isOver()) {
        setTimeout(() => this.attempt(call, unsure, answer), RETRY_MS);
      } else answer(uncertain ? afterDoubt(operation, result) : result);
    };
    this.sink.submit([readdressed(operation, 0, left, 0)], [0], { answer: onAnswer });
  }
}
