import { describe, expect, jest, test } from '@jest/globals';

import type { ViewParameters } from '../../../src/core/view/view.js';
import { Carts, Session, viewOfCarts } from './carts.js';

const MiB = 2 ** 20;
/** 20 MiB. */
const KEYS = 160;
const VALUE = 'v'.repeat(MiB / 8);

/** Servers 1 and 2 hold the records, and only a comparison can bring them to server 3. */
class Copy {
  private readonly carts = new Carts([1, 2], [3]);
  readonly cluster = this.carts.cluster;
  readonly learner = this.cluster.node(3);
  private epoch = 1;

  constructor() {
    const anna = new Session(this.carts, 'anna');
    for (let key = 0; key < KEYS; key += 1) anna.set(1, `${key}`, VALUE);
    this.cluster.pass(1000);
    for (const server of [1, 2]) this.cluster.restart(server, 2);
    this.cluster.pass(1100);
  }

  /** A move replaces server 2 with server 3. A repair adds a missing third copy. */
  adopt(kind: 'move' | 'repair', parameters: Partial<ViewParameters> = {}): void {
    const view = viewOfCarts(++this.epoch, [1, 2], kind === 'move' ? [1, 3] : [1, 2, 3], [1, 2, 3]);
    this.cluster.adopt({ ...view, parameters: { ...view.parameters, ...parameters } });
  }

  /** Returns the MiB on the learner after that time. */
  after(ms: number): number {
    this.cluster.pass(ms);
    const buckets = Array.from(this.learner.store.buckets.values());
    return (buckets.reduce((sum, records) => sum + records.size, 0) * VALUE.length) / MiB;
  }
}

describe('the copy of a causal namespace', () => {
  test('waits while the rebalance is paused, and continues afterwards', () => {
    const copy = new Copy();
    copy.adopt('move', { rebalancePaused: true });
    expect(copy.after(10_000)).toBe(0);
    copy.adopt('move');
    expect(copy.after(3000)).toBe(20);
  });

  test('keeps to the rate limit of a move', () => {
    const copy = new Copy();
    copy.adopt('move', { rebalanceRateBytes: MiB });
    expect(copy.after(10_000)).toBeLessThanOrEqual(11);
    expect(copy.after(15_000)).toBe(20);
  });

  test('ignores the pause and the rate limit if it replaces a lost replica', () => {
    const copy = new Copy();
    copy.adopt('repair', { rebalancePaused: true, rebalanceRateBytes: MiB });
    expect(copy.after(3000)).toBe(20);
  });

  test('waits for the storage engine, so that copied records do not fill the memory (U3)', () => {
    const copy = new Copy();
    const writeBack = jest.spyOn(copy.learner, 'writeBack').mockImplementation(() => undefined);
    copy.adopt('repair');
    expect(copy.after(10_000)).toBeLessThanOrEqual(9);
    const tokens = writeBack.mock.calls.flat();
    writeBack.mockRestore();
    for (const token of tokens) copy.learner.writeBack(token);
    expect(copy.after(3000)).toBe(20);
  });
});
