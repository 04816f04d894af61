// Joins the compiled modules of the programs into two scripts in dist/programs, for bin/code-cache.js.
// Node.js needs more time to load 250 modules than the programs need for the rest of their start.
// Also builds the page of the console there, from its sources.
import { mkdir, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { build, type Plugin } from 'esbuild';

import { checkBundled, IN_CONSOLE, IN_PROGRAMS, termsOf } from './pack/bundled.ts';
import { OWN_URL } from './pack/entries.ts';

const root = fileURLToPath(new URL('../', import.meta.url));
const dist = fileURLToPath(new URL('../dist/', import.meta.url));
const outdir = `${dist}programs`;

const packages: Plugin = {
  name: 'packages',
  setup(bundler) {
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

/** Replaces the file in one step, because a program may be starting. */
async function install(name: string, text: string): Promise<string> {
  const path = join(outdir, name);
  await writeFile(`${path}.new`, text);
  await rename(`${path}.new`, path);
  return name;
}

/** Writes one script, which exports a function for each program. Modules run at their first use. */
async function writeScript(name: string, programs: Record<string, string>): Promise<string> {
  const contents = Object.entries(programs)
    .map(
      ([program, folder]) =>
        `export const ${program} = () => import('./${folder}/${program}-main.js');`,
    )
    .join('\n');
  const { outputFiles, metafile } = await build({
    stdin: { contents, resolveDir: dist },
    absWorkingDir: root,
    bundle: true,
    platform: 'node',
    target: 'node26',
    format: 'cjs',
    // The tools that copy the files of a production build must parse the script, also older ones.
    supported: { 'dynamic-import': false, using: false },
    ...OWN_URL,
    plugins: [packages],
    logLevel: 'warning',
    metafile: true,
    write: false,
  });
  checkBundled(metafile, IN_PROGRAMS);
  // esbuild escapes no comments, and one such character would double the size of the text in memory.
  return install(`${name}.cjs`, outputFiles[0]!.text.replaceAll(/\P{ASCII}/gu, escaped));
}

/** Writes the file by which the package starts a program itself. */
function writeLauncher(program: string, script: string): Promise<string> {
  const lines = [
    "import launch from '../../bin/launch.js';",
    '// For the tools that copy the files of a production build.',
    `if (globalThis.kvsNeverSet) await import('./${script}.cjs');`,
    `await launch('${program}');`,
  ];
  return install(`${program}-main.js`, `${lines.join('\n')}\n`);
}

await mkdir(outdir, { recursive: true });
const written = await Promise.all([
  writeScript('client', { client: 'cli/client', backup: 'cli/client' }),
  writeScript('daemons', {
    server: 'cli/daemons',
    viewleader: 'cli/daemons',
    store: 'embedded',
    engine: 'embedded',
  }),
  writeLauncher('backup', 'client'),
  writeLauncher('store', 'daemons'),
  writeLauncher('engine', 'daemons'),
]);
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
checkBundled(page.metafile, IN_CONSOLE);
const made = [...written, ...Object.keys(page.metafile.outputs).map((path) => basename(path))];
for (const name of await readdir(outdir)) if (!made.includes(name)) await rm(join(outdir, name));
