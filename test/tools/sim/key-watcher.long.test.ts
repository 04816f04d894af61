import { expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { answerAt } from '../../../src/core/common/ordered.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { WatchHistory } from '../../../src/tools/checkers/watches.js';
import { KeyWatcher } from '../../../src/tools/sim/clients/key-watcher.js';
import { HONEST } from '../../../src/tools/sim/sabotage/sabotage.js';
import { drawSettings } from '../../../src/tools/sim/settings.js';
import { World } from '../../../src/tools/sim/world.js';

const [OVER_MS, RESOLVED_MS] = [4000, 9000];

test('a watch is judged only when it has reached the late outcome of a setr', async () => {
  const random = new Prng(1);
  const world = new World(drawSettings(random), random, HONEST);
  const { clock, hosts } = world;
  for (const host of hosts) host.start();
  while (world.view.rows.length === 0) clock.run(clock.now + 100);
  const buckets = [0, world.view.rows.length];
  const isOver = (): boolean => clock.now > OVER_MS;
  // Entry 2 is the outcome. Like a server, this one answers no scan while it waits for that.
  world.submit = (_from, _process, { kind }, answer) => {
    const isResolved = clock.now >= RESOLVED_MS;
    if (kind === OperationKind.ScanLog && isOver() && !isResolved) return;
    const ordered = answerAt(isResolved ? 2 : 1, { buckets });
    clock.after(20, () => answer(Result.of({ code: Code.Ok, epoch: 1, ordered })));
  };
  const history = new WatchHistory();
  const watcher = new KeyWatcher(world, history, 1, random, {
    range: { start: '', end: '' },
    isOver,
  });
  await clock.pass(2 * RESOLVED_MS);
  expect(watcher.idle).toBe(true);
  expect(history.violations).toEqual([]);
  expect(history.stretches[0]!.to.get(0)).toBe(2);
});
