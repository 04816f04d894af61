// Writes the patched classic-level to dist/leveldb (docs/decisions/0015), after tsc has run:
//
//   sources.json              its C++ code, from which any platform can compile the binary
//   classic-level.cjs         its JavaScript, which loads no binary by itself
//   leveldb-PLATFORM-KEY.node the binary for this machine; KEY is a hash of the sources
import { Buffer } from 'node:buffer';
import { createHash } from 'node:crypto';
import fs from 'node:fs';
import { basename, join, resolve } from 'node:path';
import process from 'node:process';

import { build, type PluginBuild } from 'esbuild';

import { checkBundled, IN_LEVELDB } from '../pack/bundled.ts';

const ROOT = resolve(import.meta.dirname, '../..');
const TARGET = join(ROOT, 'dist/leveldb');
const PACKAGE = 'node_modules/classic-level';

/** Path → text. */
type Files = Record<string, string>;

const read = (path: string): string => fs.readFileSync(join(ROOT, path), 'utf8');

/** Returns pairs of a path below `folder` and its text. They are sorted, for the key. */
function filesIn(folder: string, pattern: RegExp, prefix = ''): [string, string][] {
  const names = fs.readdirSync(join(ROOT, folder), { recursive: true, encoding: 'utf8' });
  const chosen = names.filter((name) => pattern.test(name)).toSorted();
  return chosen.map((name) => [prefix + name, read(`${folder}/${name}`)]);
}

/** Needs no `patch` program. The old text of each hunk must occur exactly once in its file. */
function applyPatch(files: Files): void {
  const [, ...changes] = read('scripts/leveldb/classic-level.patch').split(/^--- .*\n\+\+\+ b\//m);
  for (const change of changes) {
    const [head = '', ...hunks] = change.split(/^@@.*\n/m);
    const name = head.trim();
    for (const hunk of hunks) {
      const parts = files[name]?.split(hunk.replace(/^\+.*\n|^[- ]/gm, ''));
      if (parts?.length !== 2) throw new Error(`the patch does not fit ${name}`);
      files[name] = parts.join(hunk.replace(/^-.*\n|^[+ ]/gm, ''));
    }
  }
}

/** Sources are joined into units, so that headers are compiled less often. The slowest is first. */
function sourcesOf(files: Files): string {
  const listed = read(`${PACKAGE}/deps/leveldb/leveldb.gyp`).match(/(?<=ldbversion\)\/)\S+\.cc/g)!;
  const units = {
    'db.cc': listed.filter((name) => name.startsWith('db/')),
    'addon.cc': ['binding.cc'],
    'tables.cc': listed.filter((name) => /^(table|util)\/(?!env_posix)/.test(name)),
    'posix.cc': ['util/env_posix.cc', 'port/port_posix.cc'],
    'compression.cc': ['snappy.cc', 'snappy-sinksource.cc', 'snappy-stubs-internal.cc'],
    'crc.cc': ['port/port_posix_sse.cc'],
  };
  const included = Object.values(units).flat();
  const isNeeded = (path: string): boolean =>
    path.endsWith('.h') || included.some((name) => `/${path}`.endsWith(`/${name}`));
  const all = [
    ...Object.entries(files).filter(([path]) => isNeeded(path)),
    ...filesIn('node_modules/node-api-headers/include', /\.h$/, 'include/'),
    ...filesIn('node_modules/napi-macros', /^napi-macros\.h$/, 'include/'),
    ...Object.entries(units).map(([unit, names]) => [
      unit,
      names.map((name) => `#include "${name}"\n`).join(''),
    ]),
  ];
  return JSON.stringify({ files: Object.fromEntries(all), units: Object.keys(units) });
}

/** The package's `binding.js` would load its own binary, so an empty object takes its place. */
async function scriptOf(files: Files, key: string): Promise<string> {
  const setup = (bundler: PluginBuild): void =>
    bundler.onLoad({ filter: /\/classic-level\/[\w-]+\.js$/ }, ({ path }) => ({
      contents: basename(path) === 'binding.js' ? 'module.exports = {};' : files[basename(path)]!,
    }));
  const contents = `exports.ClassicLevel = require('classic-level').ClassicLevel;
    exports.binding = require('classic-level/binding.js');
    exports.key = '${key}';`;
  const { outputFiles, metafile } = await build({
    stdin: { contents, resolveDir: ROOT },
    absWorkingDir: ROOT,
    bundle: true,
    platform: 'node',
    target: 'node26',
    banner: { js: "'use strict';" },
    plugins: [{ name: 'patched', setup }],
    logLevel: 'warning',
    metafile: true,
    write: false,
  });
  checkBundled(metafile, IN_LEVELDB);
  return outputFiles[0]!.text;
}

/** Replaces the file in one step, because a running server may have it mapped. */
function install(name: string, content: string | Buffer): string {
  const path = join(TARGET, name);
  if (fs.existsSync(path) && fs.readFileSync(path).equals(Buffer.from(content))) return name;
  fs.writeFileSync(`${path}.${process.pid}`, content);
  fs.renameSync(`${path}.${process.pid}`, path);
  return name;
}

const files = Object.fromEntries(filesIn(PACKAGE, /^[\w-]+\.js$|^(?!node_modules).*\.(cc|h)$/));
applyPatch(files);
const sources = sourcesOf(files);
const hash = createHash('sha256').update(sources + read('src/storage/leveldb-compiler.ts'));
const key = hash.digest('hex').slice(0, 16);
fs.mkdirSync(TARGET, { recursive: true });
const made = [
  install('sources.json', sources),
  install('classic-level.cjs', await scriptOf(files, key)),
];
// The programs would do the same at their first start.
const { loadEngine } = await import('../../dist/storage/leveldb.js');
try {
  const binary = await loadEngine((line) => process.stdout.write(`${line}\n`));
  made.push(install(basename(binary), fs.readFileSync(binary)));
} catch (error) {
  process.stderr.write(`${(error as Error).message}\n`);
  process.exitCode = 1;
}
for (const name of fs.readdirSync(TARGET)) if (!made.includes(name)) fs.rmSync(join(TARGET, name));
