// Every test file runs either before a change lands or in a part of the soak.
import { execFile, spawnSync } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import { join, relative } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { expect, test } from '@jest/globals';

const cwd = fileURLToPath(new URL('../..', import.meta.url));
const onLinux = process.platform === 'linux' ? test : test.skip;

async function filesOf(SUITE: string): Promise<string[]> {
  const args = ['node_modules/jest/bin/jest.js', '--listTests', '--json'];
  const env = { ...process.env, SUITE };
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd, env });
  return (JSON.parse(stdout) as string[]).map((path) => relative(cwd, path));
}

function partsOf(...asked: string[]): { name: string; folders: string[]; command: string }[] {
  const { stdout } = spawnSync('.ci/soak', ['list', ...asked], { cwd, encoding: 'utf8' });
  return Array.from(
    stdout.matchAll(/^(\S+) +\d+ +(\S+) +(.+)$/gm),
    ([, name, folders, command]) => {
      return { name: name!, folders: folders!.split(','), command: command! };
    },
  );
}

onLinux('each test file runs in .ci/run or in one part of the soak', async () => {
  const [landing, soak] = await Promise.all([filesOf('landing'), filesOf('soak')]);
  const patterns = partsOf().flatMap(({ command }) => {
    const pattern = /test SOAK=1 .*TEST='?([^' ]+)/.exec(command)?.[1];
    return pattern === undefined ? [] : [new RegExp(pattern)];
  });
  const runs = [...landing, ...patterns.flatMap((one) => soak.filter((path) => one.test(path)))];
  const all = readdirSync(join(cwd, 'test'), { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith('.test.ts') && !path.includes('node_modules'))
    .map((path) => `test/${path}`);
  expect(runs.toSorted()).toEqual(all.toSorted());
});

onLinux('each part of the soak names folders that exist, and each folder of src has a part', () => {
  const named = partsOf().flatMap(({ folders }) => folders);
  expect(named.filter((path) => !existsSync(join(cwd, path)))).toEqual([]);
  const folders = readdirSync(join(cwd, 'src'), { withFileTypes: true })
    .filter((entry) => entry.isDirectory())
    .map(({ name }) => `src/${name}`);
  expect(folders.filter((folder) => !named.includes(folder))).toEqual([]);
});

onLinux.each([
  ['src/core/causal/clock.ts', 'sim-causal', 'sim-ordered'],
  ['src/core/', 'sim-causal', 'tests-cli'],
  ['chaos', 'chaos-kill', 'mixed'],
])('the soak chooses for %s the part %s, and not %s', (asked, chosen, other) => {
  const names = partsOf(asked).map(({ name }) => name);
  expect([names.includes(chosen), names.includes(other)]).toEqual([true, false]);
});
