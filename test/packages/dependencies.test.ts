import { readFileSync } from 'node:fs';

import { expect, test } from '@jest/globals';

test('no dependency that users install has an install script, which pnpm would refuse', () => {
  const lock = readFileSync(new URL('../../package-lock.json', import.meta.url), 'utf8');
  const packages: Record<string, { dev?: true; hasInstallScript?: true }> =
    JSON.parse(lock).packages;
  const installed = Object.entries(packages).filter(([, { dev }]) => dev !== true);
  expect(installed.map(([path]) => path)).toContain('node_modules/pino');
  expect(installed.filter(([, one]) => one.hasInstallScript).map(([path]) => path)).toEqual([]);
});
