// The first start on another platform, with a real installation and the real compiler.
import { execFileSync } from 'node:child_process';
import { readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { expect, test } from '@jest/globals';

import { start } from '../e2e/embedded/support.js';
import { afterTest, temporaryDirectory } from '../e2e/support.js';
import { installProject } from '../support/packages.js';

/** Root could write to a read-only installation. */
const UNPRIVILEGED =
  process.geteuid?.() === 0 ? ['setpriv', '--reuid=65534', '--regid=65534', '--clear-groups'] : [];

test('a read-only installation without its binary compiles the engine, and keeps it', async () => {
  const [template, project, HOME] = [0, 1, 2].map(temporaryDirectory) as [string, string, string];
  writeFileSync(join(template, 'package.json'), '{}');
  installProject(template, project);
  const folder = join(project, 'node_modules/@kvsdb/server/dist/leveldb');
  const binary = readdirSync(folder).find((name) => name.endsWith('.node'))!;
  rmSync(join(folder, binary));
  const main = `import { open } from '@kvsdb/server';
    const kvs = await open({ dataDir: '${HOME}/state' });
    console.log(String((await kvs.add('starts')).value));
    await kvs.close();`;
  writeFileSync(join(project, 'main.mjs'), main);
  execFileSync('chmod', ['-R', 'a=rX', project]);
  afterTest(() => execFileSync('chmod', ['-R', 'u+w', project]));
  execFileSync('chmod', ['a+rwx', HOME]);

  const command = [...UNPRIVILEGED, process.execPath, join(project, 'main.mjs')];
  const env = { HOME, XDG_CACHE_HOME: '', TMPDIR: HOME };
  expect(await start(command, env).ended).toMatchObject({ code: 0, stdout: '1\n' });
  expect(readdirSync(join(HOME, '.cache/kvs'))).toEqual([binary]);
  const again = start(command, { ...env, CXX: 'no-compiler' });
  expect(await again.ended).toMatchObject({ code: 0, stdout: '2\n' });
}, 1_200_000);
