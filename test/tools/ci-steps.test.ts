// The step runner decides whether CI passes.
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';

import { expect, test } from '@jest/globals';

const cwd = fileURLToPath(new URL('../..', import.meta.url));
const onLinux = process.platform === 'linux' ? test : test.skip;

onLinux.each([
  ['step a 1 true; background b 1 true; finish 5 0', 0, '7 passed, 0 failed'],
  ['step a 1 false; step b 1 true; finish', 1, '1 passed, 1 failed'],
  ['background a 1 false; step b 1 true; finish', 1, '1 passed, 1 failed'],
  ['step a 1 no-such-program; has_passed a || finish; echo', 1, '0 passed, 1 failed'],
  ['step a 0.001 sleep 600; finish', 1, '0 passed, 1 failed'],
])('%s exits with %d', (steps, code, lastLine) => {
  const args = ['-euo', 'pipefail', '-c', `source .ci/steps; ${steps}`];
  const { status, stdout } = spawnSync('bash', args, { cwd, encoding: 'utf8' });
  expect([status, stdout.trimEnd().split('\n').at(-1)]).toEqual([code, lastLine]);
});
