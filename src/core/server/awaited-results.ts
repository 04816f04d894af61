import type { Result } from '../common/operation.js';
import type { Damage, OnCompleted } from '../protocol/integrity.js';
import type { Completion } from '../protocol/outbox.js';

/** Asynchronous work and operations that a server machine has begun, until their results arrive. */
export class AwaitedResults {
  private readonly completions = new Map<number, OnCompleted>();
  private readonly results = new Map<number, (result: Result) => void>();
  /** Tokens rise, so work with a higher one has begun later. */
  lastToken = 0;
  private lastRequest = 0;

  /** Returns a number that was not used before. */
  nextToken(): number {
    this.lastToken += 1;
    return this.lastToken;
  }

  /** See `ServerContext.expect`. */
  expect(done: OnCompleted): number {
    const token = this.nextToken();
    this.completions.set(token, done);
    return token;
  }

  /** See `ServerContext.expectResult`. */
  expectResult(done: (result: Result) => void): number {
    this.lastRequest -= 1;
    this.results.set(this.lastRequest, done);
    return this.lastRequest;
  }

  complete(completion: Completion, damage: Damage): void {
    const done = this.completions.get(completion.token);
    this.completions.delete(completion.token);
    done?.(completion, damage);
  }

  answer(request: number, result: Result): void {
    const done = this.results.get(request);
    this.results.delete(request);
    done?.(result);
  }
}
