import { execFileSync } from 'node:child_process';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { expect, test } from '@jest/globals';

const SCRIPT = fileURLToPath(new URL('../../scripts/docs/generated.ts', import.meta.url));

test('`make lists` has written the present options, error codes and field ranges into docs', () => {
  const outdated = execFileSync(process.execPath, [SCRIPT, '--check'], { encoding: 'utf8' });
  expect(outdated).toBe('');
});
