// R1: no sequence of an operator's commands fails an assertion of the view leader.
import { expect, test } from '@jest/globals';

import { Mode, USUAL_HISTORY } from '../../../src/core/view/namespace.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

const RUNS = 60;
const STEPS = 60;

/** Returns commands with any arguments, and the events that may come between them. */
function stepsOf(harness: LeaderHarness, random: Prng): (() => unknown)[] {
  const { operator, shards, namespaces, clusterSettings } = harness.leader;
  const server = (): number => random.whole(1, 7);
  const id = (): string => `id ${server()}`;
  const count = (): number => random.pick([1, 1, 2, 2, 3, 4, 16]);
  const flag = (): boolean => random.chance(0.5);
  const name = (): string => random.pick(['one', 'two', 'default']);
  let incarnation = 1;
  return [
    () => operator.drain(id(), flag()),
    () => operator.remove(id(), flag(), random.chance(0.2)),
    () => operator.change(Array.from({ length: count() }, id)),
    () => operator.steer({ paused: flag(), cancel: flag() }),
    () => shards.addMember(count(), id()),
    () => shards.reshard(count()),
    () => shards.remove(count()),
    () => namespaces.create(name(), Mode.Strong, 0, count(), flag() ? USUAL_HISTORY : null),
    () => namespaces.delete(name()),
    () => clusterSettings.change({ replicas: count(), minInSync: count() }, false),
    () => harness.register(server(), { incarnation: ++incarnation }),
    () => harness.kill(server()),
    () => harness.admitAll(),
    () => harness.pass(50),
    () => harness.pass(random.pick([600, 1500])),
  ];
}

test.each(['ring', 'modulo', 'shards'])('any commands with the policy %s', (policy) => {
  const failures: string[] = [];
  for (let seed = 1; seed <= RUNS; seed += 1) {
    const random = new Prng(seed);
    const harness = founded(5, { policy, bucketCount: 8, shardCount: policy === 'shards' ? 2 : 0 });
    const steps = stepsOf(harness, random);
    try {
      for (let step = 0; step < STEPS; step += 1) random.pick(steps)();
    } catch (error) {
      failures.push(`seed ${seed}: ${error}`);
    }
  }
  expect(failures).toEqual([]);
});
