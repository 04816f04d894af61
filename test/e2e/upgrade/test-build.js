// Makes the programs of a later release from dist, which has no switch for that. In such a build,
// each file of protocol-2/ takes the place of the module with its name.
//
//   node test/e2e/upgrade/test-build.js DIRECTORY NAME OLDEST_PROTOCOL NEWEST_PROTOCOL
import { cpSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';
import process from 'node:process';

import { build } from 'esbuild';

const ROOT = resolve(import.meta.dirname, '../../..');
const CHANGES = join(import.meta.dirname, 'protocol-2');
const [directory, name, oldest, newest] = process.argv.slice(2);
const stated = { name, oldestProtocol: Number(oldest), newestProtocol: Number(newest) };
const changed = readdirSync(CHANGES);

const later = {
  name: 'later-release',
  setup({ onLoad, onResolve }) {
    onLoad({ filter: /\/core\/common\/build\.js$/ }, ({ path }) => ({
      contents: `${readFileSync(path, 'utf8')}\nObject.assign(BUILD, ${JSON.stringify(stated)});`,
    }));
    onResolve({ filter: /^\./ }, ({ path, resolveDir }) => {
      const isReplaced = changed.includes(basename(path)) && resolveDir !== CHANGES;
      return isReplaced ? { path: join(CHANGES, basename(path)) } : undefined;
    });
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
