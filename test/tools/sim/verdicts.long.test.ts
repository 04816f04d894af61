// A seed fails only for a broken promise that is not listed.
import { expect, test } from '@jest/globals';

import { CausalHistory, LONG_TTL_MS } from '../../../src/tools/checkers/causal.js';
import { knownFailures } from '../../../src/tools/checkers/known-failures.js';
import { OrderedHistory } from '../../../src/tools/checkers/ordered.js';
import { stepWall } from '../../../src/tools/sim/faults/faults.js';
import type { Injector } from '../../../src/tools/sim/faults/injector.js';
import { run } from '../../../src/tools/sim/run.js';
import { wrap } from '../../../src/tools/sim/sabotage/patch.js';
import { HONEST, stormy } from '../../../src/tools/sim/sabotage/sabotage.js';

/** Runs causal clients beside one kind of fault, and returns what happened. */
async function besideCausalClients(fault: Injector): Promise<Record<string, boolean>> {
  let valuesExpire = false;
  const install = (): (() => void) =>
    wrap(CausalHistory.prototype, 'begin', (begin, _, [session, key, value, ttlMs = 0]) => {
      valuesExpire ||= ttlMs > 0 && ttlMs < LONG_TTL_MS;
      return begin(session, key, value, ttlMs);
    });
  const setting = { ...HONEST, settings: stormy(), faults: [fault], install };
  const { faults } = await run(1, setting, { causal: 2, clients: 1, chaosMs: 4000 });
  return { valuesExpire, isSetBack: faults.some(({ what }) => what.includes('set by -')) };
}

test('the simulator either sets clocks back or lets causal values expire', async () => {
  expect(await besideCausalClients(stepWall)).toEqual({ valuesExpire: false, isSetBack: true });
  // Only a run that names `stepWall` itself chooses clocks that are set back.
  const unnamed: Injector = (...args) => stepWall(...args);
  expect(await besideCausalClients(unnamed)).toEqual({ valuesExpire: true, isSetBack: false });
});

test('a known failure does not hide another violation of its promise in the same seed', async () => {
  const listed = knownFailures().flatMap(({ promises, check }) =>
    promises.map((promise) => ({ promise, what: check.sign, keys: [] })),
  );
  const other = { promise: listed[0]?.promise ?? 'W1', what: 'something new', keys: [] };
  const undo = wrap(OrderedHistory.prototype, 'judge', (_, history) => {
    history.violations.push(...listed, other);
  });
  const limits = { ordered: 1, clients: 1, faults: [], chaosMs: 500 };
  const { violations, known } = await run(1, HONEST, limits).finally(undo);
  expect(known).toEqual(listed);
  expect(violations).toEqual([other]);
});
