// Joins the compiled modules of each program into a few files in dist/programs, because Node.js needs
// more time to load 250 modules than the programs need for the rest of their start.
import { readdir, rm } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { build } from 'esbuild';

const dist = fileURLToPath(new URL('../dist/', import.meta.url));
const outdir = `${dist}programs`;

const { metafile } = await build({
  entryPoints: [
    ...['client', 'server', 'viewleader'].map((name) => `${dist}cli/${name}-main.js`),
    `${dist}embedded/store-thread.js`,
  ],
  entryNames: '[name]',
  outdir,
  bundle: true,
  splitting: true,
  format: 'esm',
  platform: 'node',
  target: 'node20',
  packages: 'external',
  logLevel: 'warning',
  metafile: true,
});
// Removed last, because a program that runs may still load files that have not changed.
const made = new Set(Object.keys(metafile.outputs).map((path) => basename(path)));
for (const name of await readdir(outdir)) if (!made.has(name)) await rm(join(outdir, name));
