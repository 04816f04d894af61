// Makes the programs of a later release from dist, which has no switch for that. They differ only
// in the version numbers that they state.
//
//   node test/e2e/upgrade/test-build.js DIRECTORY NAME OLDEST_PROTOCOL NEWEST_PROTOCOL
import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import process from 'node:process';

import { build } from 'esbuild';

const ROOT = resolve(import.meta.dirname, '../../..');
const [directory, name, oldest, newest] = process.argv.slice(2);
const stated = { name, oldestProtocol: Number(oldest), newestProtocol: Number(newest) };

const later = {
  name: 'later-release',
  setup({ onLoad }) {
    onLoad({ filter: /\/core\/common\/build\.js$/ }, ({ path }) => ({
      contents: `${readFileSync(path, 'utf8')}\nObject.assign(BUILD, ${JSON.stringify(stated)});`,
    }));
  },
};

await build({
  entryPoints: ['client', 'server', 'viewleader', 'backup'].map(
    (one) => `${ROOT}/dist/cli/${one}-main.js`,
  ),
  entryNames: '[name]',
  outdir: join(directory, 'dist/programs'),
  bundle: true,
  splitting: true,
  format: 'esm',
  platform: 'node',
  packages: 'external',
  logLevel: 'warning',
  plugins: [later],
});
cpSync(join(ROOT, 'bin'), join(directory, 'bin'), { recursive: true });
symlinkSync(join(ROOT, 'dist/leveldb'), join(directory, 'dist/leveldb'));
symlinkSync(join(ROOT, 'node_modules'), join(directory, 'node_modules'));
writeFileSync(join(directory, 'package.json'), JSON.stringify({ version: name, type: 'module' }));
