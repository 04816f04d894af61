// Reads at old revisions and watches beside a model, through compactions and restarts.
import { expect, test } from '@jest/globals';

import { Prng } from '../../../src/tools/checkers/prng.js';
import { Code } from '../../../src/core/common/codes.js';
import type { Key } from '../../../src/core/common/ids.js';
import { only, type Step } from '../../../src/core/common/ordered.js';
import type { Cluster } from '../cluster.js';
import { ALL, answerOf, asked, ordered, put, stateOf, transaction } from './namespace.js';
import { sweep } from '../../support/suite.js';

/** Names like those of other rows, and the longest ones. */
const KEYS = ['a', 'ab', 'a\0', '\0', '\0\0', '\0\0h', '\0\0s', '\0\x01', '\0\xff', '\xff', 'hot'];
const LONG = ['x'.repeat(4096), '\0'.repeat(4096)];

interface Known {
  readonly size: number;
  readonly modified: number;
  readonly created: number;
  readonly writes: number;
}

class Model {
  /** The keys after each transaction. */
  readonly states: ReadonlyMap<Key, Known>[] = [new Map(), new Map()];

  constructor(
    private readonly cluster: Cluster,
    private readonly random: Prng,
  ) {}

  /** Writes and deletes keys by one transaction. */
  change(keys: readonly Key[]): void {
    const { random, states } = this;
    const now = new Map(states.at(-1));
    const revision = states.length;
    let hasChanged = false;
    const steps = keys.map((key): Step => {
      if (random.chance(0.25)) {
        hasChanged = now.delete(key) || hasChanged;
        return { type: 'delete', range: only(key) };
      }
      const size = random.pick([0, 5, 1000, 1024, 1025, 4000]);
      const { created = revision, writes = 0 } = now.get(key) ?? {};
      now.set(key, { size, modified: revision, created, writes: writes + 1 });
      hasChanged = true;
      return put(key, 'x'.repeat(size));
    });
    const answer = answerOf(this.cluster, 1, asked(transaction(steps)));
    expect(answer?.ordered?.revision).toBe(hasChanged ? revision : revision - 1);
    if (hasChanged) states.push(now);
  }

  /** Reads a part of the keys as a former transaction left them. */
  readBack(): void {
    const { cluster, random, states } = this;
    const { revision: newest, compacted } = stateOf(cluster);
    const revision = random.whole(Math.max(1, compacted), newest);
    const isReverse = random.chance(0.5);
    const limit = random.pick([1, 2, 3, 1000]);
    const [start, end] = [random.pick(KEYS), random.pick(KEYS)].toSorted() as [Key, Key];
    const options = { revision, limit, isReverse, keysOnly: false, countOnly: false };
    const request = { type: 'read', range: { start, end }, options } as const;
    const result = answerOf(cluster, 1, asked(request));
    if (result?.code === Code.Compacted) return;
    const wanted = Array.from(states[revision]!, ([key, known]) => ({ key, ...known }))
      .filter(({ key }) => key >= start && key < end)
      .toSorted((one, other) => (one.key < other.key !== isReverse ? -1 : 1));
    const found = result?.ordered?.results[0]?.versions.map(
      ({ key, value, modified, created, writes }) => {
        return { key, size: value!.length, modified, created, writes };
      },
    );
    expect([revision, found]).toEqual([revision, wanted.slice(0, limit)]);
  }

  /** Watches from a former transaction on. */
  watch(): void {
    const { cluster, random, states } = this;
    const { revision, compacted } = stateOf(cluster);
    let after = random.whole(Math.max(1, compacted - 1), revision);
    while (after < revision) {
      const watch = { type: 'changes', range: ALL, after, waitMs: 50, previous: true } as const;
      const result = answerOf(cluster, 1, asked(watch));
      if (result?.code === Code.Compacted) return;
      expect(result?.code).toBe(Code.Ok);
      for (const { revision: next, versions, previous } of result!.ordered!.changes) {
        after += 1;
        expect(next).toBe(after);
        const [before, now] = [states[after - 1]!, states[after]!];
        for (const { key, value } of versions) expect(value?.length).toBe(now.get(key)?.size);
        const replaced = versions.flatMap(({ key }) => before.get(key)?.modified ?? []);
        // Of the compacted transaction, the answer only names the keys.
        const isBare = after <= stateOf(cluster).compacted && previous?.[0]?.value === null;
        const wanted = isBare ? replaced.map(() => 0) : replaced;
        expect(previous?.map(({ modified }) => modified)).toEqual(wanted);
      }
    }
  }
}

test.each([1, 2, 3, 4, 5, 6].slice(0, sweep(6)))(
  'the history is that of the model, seed %i',
  (seed) => {
    const random = new Prng(seed);
    const limits = { ms: random.pick([2000, 1e12]), bytes: random.pick([1e5, 1e12]) };
    const cluster = ordered(limits);
    const model = new Model(cluster, random);
    let incarnation = 1;
    for (let step = 0; step < 200; step += 1) {
      const what = random.whole(0, 100);
      if (what < 50) model.change(['hot']);
      else if (what < 80) {
        const keys = [...KEYS, ...LONG].filter(() => random.chance(0.25));
        if (keys.length > 0) model.change(keys);
      } else if (what < 84) cluster.pass(random.pick([100, 1500]));
      else if (what < 86) {
        const { revision, compacted } = stateOf(cluster);
        const request = { type: 'compact', revision: Math.max(compacted, revision - 20) } as const;
        answerOf(cluster, 1, asked(request));
      } else if (what < 87) {
        incarnation += 1;
        cluster.restart(1, incarnation);
        cluster.register();
        cluster.pass(3000);
      } else if (what < 95) model.readBack();
      else model.watch();
    }
    // Long enough for the last removal from the history to reach all replicas.
    cluster.pass(20_000);
    expect(stateOf(cluster).revision).toBe(model.states.length - 1);
    const [one, other] = [1, 2].map((at) => cluster.node(at).store.page(0, '', 1e6).records);
    expect(one?.map(({ key, version }) => [key, version])).toEqual(
      other?.map(({ key, version }) => [key, version]),
    );
  },
);
