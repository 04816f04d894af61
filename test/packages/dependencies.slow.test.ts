import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import process from 'node:process';

import { expect, test } from '@jest/globals';

test('no dependency that users install has an install script, which pnpm would refuse', () => {
  const lock = readFileSync(new URL('../../package-lock.json', import.meta.url), 'utf8');
  const packages: Record<string, { dev?: true; hasInstallScript?: true }> =
    JSON.parse(lock).packages;
  const installed = Object.entries(packages).filter(([, { dev }]) => dev !== true);
  expect(installed.map(([path]) => path)).toContain('node_modules/pino');
  expect(installed.filter(([, one]) => one.hasInstallScript).map(([path]) => path)).toEqual([]);
});

test('a release can list the licences of these dependencies', () => {
  const code = `import { billOfMaterials, licenseList } from './scripts/release/checks.ts';
    console.log(licenseList(billOfMaterials('.')));`;
  const options = { cwd: new URL('../..', import.meta.url), encoding: 'utf8' } as const;
  const list = execFileSync(process.execPath, ['--input-type=module', '-e', code], options);
  expect(list).toMatch(/^pino@\S+ +MIT$/m);
});
