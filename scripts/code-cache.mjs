// Compiles the three programs in dist/programs to V8's bytecode, which bin/launch.mjs loads. That
// saves half of the CPU time of a client's start, and a third of a daemon's. The bytecode fits only
// the Node.js that made it, so the packages do not contain it.
import { createHash } from 'node:crypto';
import { mkdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { isBuiltin } from 'node:module';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { setFlagsFromString } from 'node:v8';
import { Script } from 'node:vm';

import { build } from 'esbuild';

const root = fileURLToPath(new URL('../', import.meta.url));
const directory = `${root}dist/code-cache`;
const PROGRAMS = ['client', 'server', 'viewleader'].map((name) => `${name}-main.js`);
/** Every daemon loads these packages and their dependencies, so they are compiled, too. */
const AT_START = /^(?:commander|pino|@grpc\/grpc-js)(?:$|\/)/;

const packages = {
  name: 'packages',
  setup({ onResolve }) {
    onResolve({ filter: /^[^./]/ }, ({ path, importer }) => {
      const isNeeded = importer.startsWith(`${root}dist/`)
        ? AT_START.test(path)
        : !isBuiltin(path) && path !== '@grpc/proto-loader';
      return isNeeded ? null : { path, external: true };
    });
  },
};

const escaped = (character) => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;

/** Joins the files of a program into one function, because Node.js 20 caches no ES modules. */
async function sourceOf(program) {
  const { outputFiles } = await build({
    entryPoints: [`${root}dist/programs/${program}`],
    bundle: true,
    write: false,
    format: 'cjs',
    platform: 'node',
    supported: { 'dynamic-import': false },
    define: { 'import.meta.url': 'importMetaUrl' },
    banner: { js: '(function (module, require, importMetaUrl) { "use strict";' },
    footer: { js: '})' },
    plugins: [packages],
    logLevel: 'warning',
  });
  // A single character beyond ASCII, such as one in a comment, would double the string's memory.
  return outputFiles[0].text.replace(/[\u0080-\uffff]/g, escaped);
}

function compile(source, filename) {
  // V8 otherwise compiles a function only at its first call.
  setFlagsFromString('--no-lazy');
  const script = new Script(source, { filename });
  setFlagsFromString('--lazy');
  return script.createCachedData();
}

/** Writes dist/code-cache, unless it is up to date. */
export async function writeCodeCache() {
  // An entry names the other files of its program by their hashes.
  const inputs = PROGRAMS.map((program) => `dist/programs/${program}`);
  const hash = createHash('sha256').update(process.version);
  for (const path of [...inputs, 'node_modules/.package-lock.json', 'scripts/code-cache.mjs']) {
    hash.update(await readFile(root + path));
  }
  const stamp = hash.digest('hex');
  if (stamp === (await readFile(`${directory}/stamp`, 'utf8').catch(() => ''))) return;
  await rm(directory, { recursive: true, force: true });
  // Some packages are only ES modules, which Node.js 21 to 22.11 cannot `require`.
  if (!process.features.require_module) return;
  const partial = `${directory}.${process.pid}`;
  await mkdir(partial);
  for (const program of PROGRAMS) {
    const source = await sourceOf(program);
    await writeFile(`${partial}/${program}`, source);
    const bytecode = compile(source, `${directory}/${program}`);
    await writeFile(`${partial}/${program}.${process.version}`, bytecode);
  }
  await writeFile(`${partial}/stamp`, stamp);
  await rename(partial, directory);
}
