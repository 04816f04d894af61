// Builds one entry of a package: an ES module, a CommonJS module, and the declarations of each.
import { readFileSync, writeFileSync } from 'node:fs';
import { isBuiltin } from 'node:module';
import { join, resolve } from 'node:path';

import { build, type Plugin, type PluginBuild } from 'esbuild';

import { checkBundled, IN_LIBRARIES } from './bundled.ts';

const FORMATS = [
  { format: 'esm', code: '.js', types: '.d.ts' },
  { format: 'cjs', code: '.cjs', types: '.d.cts' },
] as const;

export interface Entry {
  /** The compiled module. */
  readonly source: string;
  readonly declarations: string;
  /** The directory of the package. */
  readonly root: string;
  /** Path of the entry in its package, without an extension. */
  readonly path: string;
  /** The compiled client, and the name by which a module with an extension imports it. */
  readonly library?: { readonly entry: string; nameFor(extension: string): string };
  /** Code for its end. */
  readonly footer?: string;
  /** The other packages that it may import. */
  readonly peers?: readonly string[];
}

/** What `exports` says about one entry. */
export type Conditions = Record<'import' | 'require', { types: string; default: string }>;

/** CommonJS has no `import.meta`. */
export const OWN_URL = {
  define: { 'import.meta.url': 'ownUrl' },
  banner: {
    js: `'use strict';\nconst ownUrl = require('node:url').pathToFileURL(__filename).href;`,
  },
};

/** How the text of the files that match is changed. */
const CHANGES: readonly [RegExp, (text: string) => string][] = [
  // Unused clients of grpc-js are dropped, and their import with them. So are the two methods
  // that make a message from a part of it, which the client never calls.
  [
    /wire\/gen\/.*\.js$/,
    (text) =>
      text
        .replace(/^ {4}(?:create|fromPartial)\(\w+\) \{\n[^]*?^ {4}\},\n/gm, '')
        .replace(/= (?=makeGenericClientConstructor\()/g, '= /* @__PURE__ */ '),
  ],
  // jsdom has no global TextEncoder.
  [
    /@bufbuild\/protobuf\/.*text-encoding\.js$/,
    (text) =>
      text.replace(
        /^([^]*)const globals = globalThis;/,
        "import { TextDecoder, TextEncoder } from 'node:util';\n$1const globals = { TextDecoder, TextEncoder };",
      ),
  ],
];

/** esbuild keeps those of members, which users read in the declarations instead. */
const DOCSTRING = /^ *\/\*\*(?:(?!\*\/)[^])*\*\/\n/gm;
const DROPPED = /\b(?!Object\b)[A-Z]\w+\.(?:create|fromPartial)\b/;

function pluginFor(library?: { entry: string; from: string }): Plugin {
  const setup = (bundler: PluginBuild): void => {
    bundler.onResolve({ filter: /^[^./]/ }, ({ path }) =>
      path.startsWith('@bufbuild/') ? null : { path, external: true, sideEffects: false },
    );
    bundler.onResolve({ filter: /index\.js$/ }, ({ path, resolveDir }) =>
      resolve(resolveDir, path) === library?.entry ? { path: library.from, external: true } : null,
    );
    for (const [filter, change] of CHANGES) {
      bundler.onLoad({ filter }, ({ path }) => ({
        contents: change(readFileSync(path, 'utf8')),
      }));
    }
  };
  return { name: 'kvs', setup };
}

/** Bundles a compiled module into its package, with four extensions. */
export async function writeEntry(entry: Entry): Promise<Conditions> {
  const { source, declarations, root, path, library, footer = '', peers = [] } = entry;
  const conditions = {} as Conditions;
  for (const { format, code, types } of FORMATS) {
    const client = library && { entry: library.entry, from: library.nameFor(code) };
    const isLocating = format === 'cjs' && source.includes('/embedded/');
    const { metafile } = await build({
      entryPoints: [source],
      outfile: join(root, path + code),
      // The paths in comments then begin with `dist` or `node_modules`.
      absWorkingDir: resolve(import.meta.dirname, '../..'),
      bundle: true,
      format,
      platform: 'node',
      target: 'node26',
      // CommonJS must get the CommonJS form of the client.
      supported: { 'dynamic-import': format === 'esm' },
      plugins: [pluginFor(client)],
      // Keeps names and lines. Bundlers look for the exact expressions that locate the programs.
      minifySyntax: !source.includes('/embedded/'),
      legalComments: 'none',
      logLevel: 'warning',
      metafile: true,
      footer: { js: footer },
      ...(isLocating && OWN_URL),
    });
    checkBundled(metafile, IN_LIBRARIES);
    const text = readFileSync(join(root, path + code), 'utf8').replace(DOCSTRING, '');
    writeFileSync(join(root, path + code), text);
    const [dropped] = DROPPED.exec(text) ?? [];
    if (dropped !== undefined)
      throw new Error(`${source} calls ${dropped}, which the packages lack`);
    for (const { path: name } of Object.values(metafile.outputs)[0]!.imports) {
      if (!isBuiltin(name) && name !== client?.from && !peers.includes(name)) {
        throw new Error(`${source} imports ${name}, which its package does not depend on`);
      }
    }
    writeFileSync(join(root, path + types), declarations);
    conditions[format === 'esm' ? 'import' : 'require'] = {
      types: `./${path}${types}`,
      default: `./${path}${code}`,
    };
  }
  return conditions;
}
