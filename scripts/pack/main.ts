// Writes the tarballs of @kvsdb/client and @kvsdb/server from dist, and prints their paths
// (docs/decisions/0024-two-packages.md).
//
//   node scripts/pack/main.ts [DIRECTORY]    default: the current directory
//   node scripts/pack/main.ts --unpacked     writes the folders of dist/packages instead
//
// The variable ENGINES names a directory with binaries of the engine from other platforms.
import { execFileSync } from 'node:child_process';
import {
  cpSync,
  mkdtempDisposableSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { basename, join, resolve } from 'node:path';
import process from 'node:process';

import { IN_CONSOLE, IN_LEVELDB, IN_LIBRARIES, IN_PROGRAMS, termsOf } from './bundled.ts';
import { declarationsOf } from './declarations.ts';
import { type Conditions, type Entry, writeEntry } from './entries.ts';
import { lockedPackages } from './locked.ts';

const ROOT = resolve(import.meta.dirname, '../..');
const read = (path: string): string => readFileSync(join(ROOT, path), 'utf8');
const CLIENT = join(ROOT, 'dist/client/index.js');
const LEVELDB = 'dist/leveldb';
const ADAPTERS = readdirSync(join(ROOT, 'src/client/adapters'))
  .filter((file) => file.endsWith('.ts'))
  .map((file) => `dist/client/adapters/${basename(file, '.ts')}`);
const [EMBEDDED, TESTING] = ['dist/embedded/index', 'dist/embedded/testing'];
const PEERS = Object.keys(JSON.parse(read('packages/client/manifest.json')).peerDependencies);
const { version, license, engines, bin, dependencies } = JSON.parse(read('package.json'));
const SERVER = 'dist/packages/server/';

/** Subpath → its conditions. */
type Exports = Record<string, Conditions>;
/** Entry → its declarations. */
type Declared = ReadonlyMap<string, string>;

/** Copies the files that both packages have, and completes the manifest in `packages/NAME`. */
function finish(
  name: string,
  root: string,
  entries: Exports,
  bundled: readonly string[],
  more: object,
): void {
  const own = JSON.parse(read(`packages/${name}/manifest.json`));
  const subpaths = Object.keys(entries).filter((path) => path !== '.');
  const { types, default: main } = entries['.']!.require;
  const manifest = {
    name: own.name,
    version,
    ...own,
    license,
    type: 'module',
    engines,
    main,
    types,
    exports: { ...entries, './package.json': './package.json' },
    // For `moduleResolution: node10`, which does not read `exports`.
    typesVersions: {
      '*': Object.fromEntries(
        subpaths.map((path) => [path.slice(2), [entries[path]!.require.types]]),
      ),
    },
    ...more,
  };
  writeFileSync(join(root, 'package.json'), `${JSON.stringify(manifest, null, 2)}\n`);
  cpSync(join(ROOT, 'packages', name, 'README.md'), join(root, 'README.md'));
  cpSync(join(ROOT, 'LICENSE'), join(root, 'LICENSE'));
  const contains = 'This package contains code of the following packages, under their terms.\n';
  writeFileSync(join(root, 'NOTICE'), [read('NOTICE'), contains, termsOf(bundled)].join('\n'));
}

async function writeClient(root: string, declared: Declared): Promise<void> {
  const entry = (from: string, library?: Entry['library']): Promise<Conditions> =>
    writeEntry({
      source: join(ROOT, `${from}.js`),
      declarations: declared.get(from)!,
      root,
      path: `dist/${basename(from)}`,
      ...(library && { library, peers: PEERS }),
    });
  const entries: Exports = { '.': await entry('dist/client/index') };
  const library = { entry: CLIENT, nameFor: (extension: string) => `./index${extension}` };
  for (const adapter of ADAPTERS) entries[`./${basename(adapter)}`] = await entry(adapter, library);
  finish('client', root, entries, IN_LIBRARIES, { sideEffects: false });
}

/**
 * Returns the parts of the AWS SDK with the versions of the lock file. The SDK requires them by
 * ranges, and its minor versions drop versions of Node.js that we support.
 */
function partsOfSdk(): [name: string, version: string][] {
  return lockedPackages(ROOT)
    .filter(
      ({ path, dev }) => !dev && /^node_modules\/@(?:aws|aws-[a-z]+|smithy)\/[^/]+$/.test(path),
    )
    .map((locked) => [locked.name, locked.version]);
}

/**
 * Returns code for the entry with `open`, and writes the module that it names. The import never
 * runs. Turbopack copies a program that a URL names into a build, but follows its imports only from
 * here. If it tries to bundle them, its errors show the name of the module, which is the remedy.
 * Other bundlers ignore an import of a variable.
 */
function traceOfPrograms(root: string): string {
  const name = 'dist/keep-kvsdb-server-external-in-your-bundler.js';
  const imports = ['store', 'backup'].map((program) => `import './programs/${program}-main.js';\n`);
  // The programs compute the paths of these files, so only these lines get them into a build.
  const files = readdirSync(join(root, LEVELDB)).map(
    (file) => `new URL('./leveldb/${file}', import.meta.url);\n`,
  );
  writeFileSync(join(root, name), [...imports, ...files].join(''));
  return `if (globalThis.kvsNeverSet) { const programs = '../../${name}'; import(programs); }`;
}

/** Copies the binaries in `directory`. Throws if one is of other sources, which nothing would load. */
function addEngines(directory: string, target: string): void {
  const { key } = createRequire(import.meta.url)(join(target, 'classic-level.cjs'));
  const names = readdirSync(directory).filter((name) => name.endsWith('.node'));
  if (names.length === 0 || names.some((name) => !name.endsWith(`-${key}.node`))) {
    const found = names.join(', ') || 'none';
    throw new Error(`ENGINES must have only binaries with the key ${key}, and has: ${found}`);
  }
  for (const name of names) cpSync(join(directory, name), join(target, name));
}

async function writeServer(
  root: string,
  declared: Declared,
  pinned: readonly [string, string][],
): Promise<void> {
  const library = { entry: CLIENT, nameFor: () => '@kvsdb/client' };
  // npm leaves out symbolic links.
  const options = { recursive: true, dereference: true };
  for (const path of ['bin', 'dist/programs', LEVELDB, 'proto', 'deploy', 'docs', 'CHANGELOG.md']) {
    cpSync(join(ROOT, path), join(root, path), options);
  }
  if (process.env['ENGINES']) addEngines(process.env['ENGINES'], join(root, LEVELDB));
  // The entries keep their place in dist, from which they find the programs.
  const entry = (path: string, footer = ''): Promise<Conditions> =>
    writeEntry({
      source: join(ROOT, `${path}.js`),
      declarations: declared.get(path)!,
      root,
      path,
      library,
      footer,
    });
  const entries = {
    '.': await entry(EMBEDDED, traceOfPrograms(root)),
    './testing': await entry(TESTING),
  };
  const bundled = [...IN_PROGRAMS, ...IN_CONSOLE, ...IN_LEVELDB];
  const others = Object.entries(dependencies).filter(([name]) => !name.startsWith('@kvsdb/'));
  finish('server', root, entries, bundled, {
    bin: Object.fromEntries(
      Object.entries<string>(bin).map(([name, path]) => [name, path.replace(SERVER, '')]),
    ),
    dependencies: Object.fromEntries([...others, ...pinned]),
    peerDependencies: { '@kvsdb/client': version },
    peerDependenciesMeta: { '@kvsdb/client': { optional: true } },
  });
}

function pack(staged: string, destination: string): void {
  const options = ['--silent', '--ignore-scripts', '--pack-destination', destination];
  const names = execFileSync('npm', ['pack', ...options, './client', './server'], {
    cwd: staged,
    encoding: 'utf8',
  });
  for (const name of names.trim().split('\n')) process.stdout.write(`${join(destination, name)}\n`);
}

const [, , target = '.'] = process.argv;
const isUnpacked = target === '--unpacked';
if (isUnpacked) rmSync(join(ROOT, 'dist/packages'), { recursive: true, force: true });
using scratch = mkdtempDisposableSync(join(tmpdir(), 'kvs-pack-'));
const folder = isUnpacked ? join(ROOT, 'dist/packages') : scratch.path;
const modules = [...ADAPTERS, EMBEDDED, TESTING];
const declarations = declarationsOf(modules, PEERS, join(scratch.path, 'declarations'));
await writeClient(join(folder, 'client'), declarations);
// The package that contains the folders has installed the SDK, and npm must find it fitting.
await writeServer(join(folder, 'server'), declarations, isUnpacked ? [] : partsOfSdk());
if (!isUnpacked) pack(folder, resolve(target));
