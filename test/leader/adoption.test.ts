import { expect, jest, test } from '@jest/globals';

import { Mode } from '../../src/core/view/namespace.js';
import { afterAdoption } from '../../src/leader/adoption.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { founded } from '../core/leader-harness.js';

test('a change of namespaces is acknowledged when all live servers have its view', async () => {
  // The wait must not end by its bound.
  const clock = jest.spyOn(performance, 'now').mockReturnValue(0);
  const harness = founded(3);
  const { leader: machine } = harness;
  const looks = jest.spyOn(machine.liveness, 'isAdopted');
  const handlers = {
    createNamespace: (_call: unknown, done: (error: null) => void) => {
      machine.namespaces.create('one', Mode.Causal, 0, 0);
      harness.pass(500);
      done(null);
    },
  };
  const service = afterAdoption(handlers, () => ({ machine, view: machine.view }));
  const done = jest.fn();
  harness.behind.add(3);
  (service as typeof handlers).createNamespace(null, done);
  await waitFor('a second look', 10_000, () => looks.mock.calls.length > 1);
  expect(done).not.toHaveBeenCalled();
  harness.behind.clear();
  harness.pass(500);
  await waitFor('the answer', 10_000, () => done.mock.calls.length > 0);
  clock.mockRestore();
});
