// Random transactions and reads beside the naive model, from memory and from the store.
import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import {
  type Branches,
  type Comparison,
  Field,
  type KeyRange,
  only,
  type ReadOptions,
  Relation,
  type Revision,
  type Step,
} from '../../../src/core/common/ordered.js';
import { toBytes } from '../../../src/tools/checkers/history.js';
import {
  after,
  carriedOut,
  readOf,
  type State,
  textOfResults,
} from '../../../src/tools/checkers/ordered-model.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { asked, ordered, settled, stateOf } from './namespace.js';

const KEYS = ['\0', 'a', 'a\0', 'a\xff', 'b', 'c', 'd', 'e'];

class Requests {
  /** The newest committed revision. */
  revision: Revision = 0;

  constructor(
    private readonly random: Prng,
    private readonly valueBytes: readonly number[],
  ) {}

  range(): KeyRange {
    const { random } = this;
    if (random.chance(0.3)) return only(random.pick(KEYS));
    return { start: random.pick(['', '', ...KEYS]), end: random.pick(['', '', '', ...KEYS]) };
  }

  options(): ReadOptions {
    const { random } = this;
    const past = (chance: number): Revision =>
      random.chance(chance) ? random.whole(Math.max(0, this.revision - 9), this.revision) : 0;
    const [minCreated, maxCreated] = [past(0.3), past(0.3)];
    const filter = { minCreated, maxCreated, minModified: past(0.3), maxModified: past(0.3) };
    return {
      revision: past(0.15),
      limit: random.whole(0, 3),
      isReverse: random.chance(0.4),
      keysOnly: random.chance(0.2),
      countOnly: random.chance(0.15),
      withTotal: random.chance(0.6),
      ...(random.chance(0.5) && { sortBy: random.pick(Object.values(Field)) }),
      ...(random.chance(0.3) && { filter }),
    };
  }

  /** `free`: the keys that no other step writes. */
  branches(free = new Set(KEYS), depth = 0): Branches {
    const { random } = this;
    const steps = (): Step[] =>
      Array.from({ length: random.whole(0, 5 - 2 * depth) }, () => this.step(free, depth));
    const conditions = Array.from({ length: random.pick([0, 0, 1, 2]) }, () => this.comparison());
    return { conditions, success: steps(), failure: steps() };
  }

  private step(free: Set<string>, depth: number): Step {
    const { random } = this;
    const [key, countOnly] = [random.pick(KEYS), random.chance(0.3)];
    if (random.chance(0.5) && free.delete(key)) {
      const [keepsValue, keepsLease] = [random.chance(0.1), random.chance(0.1)];
      const value = keepsValue ? new Uint8Array(0) : this.value();
      return { type: 'put', key, value, lease: 0, keepsValue, keepsLease, countOnly };
    }
    if (depth < 2 && random.chance(0.2)) {
      return { type: 'transact', ...this.branches(free, depth + 1) };
    }
    if (random.chance(0.15)) return { type: 'delete', range: this.range(), countOnly };
    return { type: 'read', range: this.range(), options: this.options() };
  }

  private comparison(): Comparison {
    const { random } = this;
    const field = random.pick(Object.values(Field));
    const relation = random.pick(Object.values(Relation));
    const number = random.pick([0, 1, 2, this.revision]);
    return { range: this.range(), field, relation, number, value: this.value() };
  }

  private value(): Uint8Array {
    const { random } = this;
    return toBytes(String(random.whole(0, 3)).padStart(random.pick(this.valueBytes)));
  }
}

test.each([
  ['small values, which stay in memory', [1]],
  ['values with rows of their own', [1, 1500]],
])('transactions and reads are answered as by the model, with %s', (_, valueBytes) => {
  const random = new Prng(1);
  const requests = new Requests(random, valueBytes);
  const cluster = ordered();
  let { revision } = stateOf(cluster);
  const states = new Map<Revision, State>([[revision, new Map()]]);
  for (let round = 0; round < 400; round += 1) {
    requests.revision = revision;
    const state = states.get(revision)!;
    const transaction = { type: 'transact', ...requests.branches() } as const;
    const expected = carriedOut(transaction, state, revision + 1, states);
    const operation = asked(transaction);
    const result = settled(cluster, operation);
    expect(result?.code).toBe(expected.lacksKey ? Code.KeyNotFound : Code.Ok);
    if (expected.lacksKey) continue;
    if (expected.changed.length > 0) {
      revision += 1;
      states.set(revision, after(state, { revision, versions: expected.changed }));
    }
    // A write is answered again from the history (D4).
    for (const { ordered: answer } of [result!, settled(cluster, operation)!]) {
      expect(answer).toMatchObject({ revision, succeeded: expected.succeeded });
      expect(textOfResults(answer!.results)).toBe(textOfResults(expected.results));
    }
    const range = requests.range();
    for (let options = requests.options(); ;) {
      const { ordered: answer, more } = settled(cluster, asked({ type: 'read', range, options }))!;
      const { versions, count } = answer!.results[0]!;
      const page = { versions, count, hasMore: more };
      const wanted = readOf(states.get(options.revision || revision)!, range, options);
      expect(textOfResults([page])).toBe(textOfResults([wanted]));
      expect(answer!.newest ?? answer!.revision).toBe(revision);
      if (!more) break;
      options = { ...options, revision: answer!.revision, after: page.versions.at(-1)!.key };
    }
  }
  expect(revision).toBeGreaterThan(150);
});
