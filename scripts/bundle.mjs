// Joins the compiled modules of each program into a few files in dist/programs, because Node.js needs
// more time to load 250 modules than the programs need for the rest of their start. Also builds the
// page of the console there, from its sources.
import { readdir, rm } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { build } from 'esbuild';

import { checkBundled, IN_CONSOLE, termsOf } from './pack/bundled.mjs';

const dist = fileURLToPath(new URL('../dist/', import.meta.url));
const outdir = `${dist}programs`;

const { metafile } = await build({
  entryPoints: [
    ...['client', 'server', 'viewleader', 'backup'].map((name) => `${dist}cli/${name}-main.js`),
    `${dist}embedded/store-main.js`,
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
const root = fileURLToPath(new URL('../', import.meta.url));
const page = await build({
  entryPoints: ['main.tsx', 'style.css', 'index.html', 'icon.svg'].map((name) => ({
    in: `${root}src/console/page/${name}`,
    out: 'console',
  })),
  outdir,
  bundle: true,
  minify: true,
  format: 'esm',
  target: 'es2022',
  loader: { '.html': 'copy', '.svg': 'copy' },
  footer: { js: `/*! This file contains:\n\n${termsOf(IN_CONSOLE)}*/` },
  logLevel: 'warning',
  metafile: true,
});
checkBundled(metafile, []);
checkBundled(page.metafile, IN_CONSOLE);
// Removed last, because a program that runs may still load files that have not changed.
const outputs = Object.keys({ ...metafile.outputs, ...page.metafile.outputs });
const made = new Set(outputs.map((path) => basename(path)));
for (const name of await readdir(outdir)) if (!made.has(name)) await rm(join(outdir, name));
