import { expect, test } from '@jest/globals';

import { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { Coverage } from '../../../src/tools/checkers/coverage.js';
import { run } from '../../../src/tools/sim/run.js';
import { wrap } from '../../../src/tools/sim/sabotage/patch.js';
import { HONEST } from '../../../src/tools/sim/sabotage/sabotage.js';
import { ServerProcess } from '../../../src/tools/sim/server-process.js';

test('a kind is a problem until one of the added runs has counted it', () => {
  const [all, one] = [new Coverage(), new Coverage()];
  all.expect('get');
  one.expect('fault kill');
  one.count('get', 2);
  all.add(structuredClone(one));
  expect(all.problems).toEqual(['fault kill stayed at zero']);
  expect(all.table()).toMatch(/2 {2}get +0 {2}fault kill/);
});

test('a run fails if its scans have a part that servers refuse', async () => {
  const undo = wrap(ServerProcess.prototype, 'submit', (submit, _, [operation, done]) => {
    const reads =
      operation.kind === OperationKind.ScanLog ? { keys: [], holdMs: 0 } : operation.reads;
    submit(Operation.of({ ...operation, reads }), done);
  });
  const { violations, coverage } = await run(1, HONEST, { faults: [], chaosMs: 1000 }).finally(
    undo,
  );
  expect(violations.map(({ what }) => what).join()).toContain('ScanLog was refused as invalid');
  expect(coverage.missing).toContain('operation ScanLog');
  expect(coverage.missing).toContain('fault crashOne');
  expect(coverage.missing).not.toContain('operation Get');
});
