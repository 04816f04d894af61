// Joins the compiled modules of each program into a few files in dist/programs, because Node.js needs
// more time to load 250 modules than the programs need for the rest of their start. kvs-client is
// one script, for bin/code-cache.js. Also builds the page of the console there, from its sources.
import { readdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { build, type BuildOptions, type Plugin } from 'esbuild';

import { checkBundled, IN_CONSOLE, IN_PROGRAMS, termsOf } from './pack/bundled.ts';
import { OWN_URL } from './pack/entries.ts';

const root = fileURLToPath(new URL('../', import.meta.url));
const dist = fileURLToPath(new URL('../dist/', import.meta.url));
const outdir = `${dist}programs`;

/**
 * Only the channel needs all of grpc-js. Other files use two small modules of it, so that most
 * commands of kvs-client do not load 60 more.
 */
const GRPC = `export { Status as status } from '@grpc/grpc-js/build/src/constants.js';
export { Metadata } from '@grpc/grpc-js/build/src/metadata.js';`;
const packages: Plugin = {
  name: 'packages',
  setup(bundler) {
    bundler.onResolve({ filter: /^@grpc\/grpc-js$/ }, ({ path, importer }) =>
      importer.includes('/transport/grpc/grpc-js-') ? null : { path, namespace: 'parts' },
    );
    bundler.onLoad({ filter: /./, namespace: 'parts' }, () => ({
      contents: GRPC,
      resolveDir: root,
    }));
    bundler.onResolve({ filter: /^[^./]/ }, ({ path }) =>
      IN_PROGRAMS.some((name) => path.startsWith(name)) ? null : { path, external: true },
    );
    // The channel takes the generated definitions of methods, not the generated classes.
    bundler.onLoad({ filter: /wire\/gen\/.*\.js$/ }, async ({ path }) => ({
      contents: (await readFile(path, 'utf8')).replace(
        /^import .* from "@grpc\/grpc-js";$|^export const \w+ = makeGenericClientConstructor\(.*/gm,
        '',
      ),
    }));
  },
};

const escaped = (character: string): string =>
  `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
const PROGRAM = {
  entryNames: '[name]',
  outdir,
  bundle: true,
  platform: 'node',
  target: 'node26',
  plugins: [packages],
  logLevel: 'warning',
  metafile: true,
} satisfies BuildOptions;
const { metafile } = await build({
  ...PROGRAM,
  entryPoints: [
    ...['server', 'viewleader', 'backup'].map((name) => `${dist}cli/${name}-main.js`),
    ...['store', 'engine'].map((name) => `${dist}embedded/${name}-main.js`),
  ],
  splitting: true,
  format: 'esm',
  // For the packages in CommonJS.
  banner: {
    js: "const require = process.getBuiltinModule('node:module').createRequire(import.meta.url);",
  },
});
// One script, whose modules run when they are first imported.
const client = await build({
  ...PROGRAM,
  entryPoints: [`${dist}cli/client-main.js`],
  outExtension: { '.js': '.cjs' },
  format: 'cjs',
  supported: { 'dynamic-import': false },
  ...OWN_URL,
  write: false,
});
for (const { path, text } of client.outputFiles) {
  // esbuild escapes no comments, and one such character would double the size of the text in memory.
  await writeFile(`${path}.new`, text.replaceAll(/\P{ASCII}/gu, escaped));
  await rename(`${path}.new`, path);
}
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
for (const one of [metafile, client.metafile]) checkBundled(one, IN_PROGRAMS);
checkBundled(page.metafile, IN_CONSOLE);
// Removed last, because a program that runs may still load files that have not changed.
const outputs = Object.keys({
  ...metafile.outputs,
  ...client.metafile.outputs,
  ...page.metafile.outputs,
});
const made = new Set(outputs.map((path) => basename(path)));
for (const name of await readdir(outdir)) if (!made.has(name)) await rm(join(outdir, name));
