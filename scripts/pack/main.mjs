// Writes the tarballs of @kvsdb/client and @kvsdb/server from dist, and prints their paths
// (docs/decisions/0024-two-packages.md).
//
//   node scripts/pack/main.mjs [DIRECTORY]    default: the current directory
//
// The variable ENGINES names a directory with binaries of the engine from other platforms.
import { execFileSync } from 'node:child_process';
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import { basename, join, resolve } from 'node:path';
import process from 'node:process';

import { completePage, GENERATED } from '../docs/generated.mjs';
import { IN_CONSOLE, IN_LEVELDB, IN_LIBRARIES, IN_PROGRAMS, termsOf } from './bundled.mjs';
import { declarationsOf } from './declarations.mjs';
import { writeEntry } from './entries.mjs';

const ROOT = resolve(import.meta.dirname, '../..');
const read = (path) => readFileSync(join(ROOT, path), 'utf8');
const CLIENT = join(ROOT, 'dist/client/index.js');
const LEVELDB = 'dist/leveldb';
const ADAPTERS = readdirSync(join(ROOT, 'src/client/adapters'))
  .filter((file) => file.endsWith('.ts'))
  .map((file) => `dist/client/adapters/${basename(file, '.ts')}`);
const [EMBEDDED, TESTING] = ['dist/embedded/index', 'dist/embedded/testing'];
const PEERS = Object.keys(JSON.parse(read('packages/client/manifest.json')).peerDependencies);
const { version, license, engines, bin, dependencies } = JSON.parse(read('package.json'));

/** Copies the files that both packages have, and completes the manifest in `packages/NAME`. */
function finish(name, root, entries, bundled, more) {
  const own = JSON.parse(read(`packages/${name}/manifest.json`));
  const subpaths = Object.keys(entries).filter((path) => path !== '.');
  const { types, default: main } = entries['.'].require;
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
        subpaths.map((path) => [path.slice(2), [entries[path].require.types]]),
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

async function writeClient(root, declared) {
  const entry = (from, library) =>
    writeEntry({
      source: join(ROOT, `${from}.js`),
      declarations: declared.get(from),
      root,
      path: `dist/${basename(from)}`,
      library,
      peers: library && PEERS,
    });
  const entries = { '.': await entry('dist/client/index') };
  const library = { entry: CLIENT, nameFor: (extension) => `./index${extension}` };
  for (const adapter of ADAPTERS) entries[`./${basename(adapter)}`] = await entry(adapter, library);
  finish('client', root, entries, IN_LIBRARIES, { sideEffects: false });
}

/**
 * Returns the parts of the AWS SDK with the versions of the lock file. The SDK requires them by
 * ranges, and its minor versions drop versions of Node.js that we support.
 */
function partsOfSdk() {
  const { packages } = JSON.parse(read('package-lock.json'));
  return Object.fromEntries(
    Object.entries(packages).flatMap(([path, locked]) => {
      const [, name] = /^node_modules\/(@(?:aws|aws-[a-z]+|smithy)\/[^/]+)$/.exec(path) ?? [];
      return name === undefined || locked.dev ? [] : [[name, locked.version]];
    }),
  );
}

/**
 * Returns code for the entry with `open`, and writes the module that it names. The import never
 * runs. Turbopack copies a program that a URL names into a build, but follows its imports only from
 * here. If it tries to bundle them, its errors show the name of the module, which is the remedy.
 * Other bundlers ignore an import of a variable.
 */
function traceOfPrograms(root) {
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
function addEngines(directory, target) {
  const { key } = createRequire(import.meta.url)(join(target, 'classic-level.cjs'));
  const names = readdirSync(directory).filter((name) => name.endsWith('.node'));
  if (names.length === 0 || names.some((name) => !name.endsWith(`-${key}.node`))) {
    const found = names.join(', ') || 'none';
    throw new Error(`ENGINES must have only binaries with the key ${key}, and has: ${found}`);
  }
  for (const name of names) cpSync(join(directory, name), join(target, name));
}

async function writeServer(root, declared) {
  const library = { entry: CLIENT, nameFor: () => '@kvsdb/client' };
  // npm leaves out symbolic links. Without a filter, Node.js 26.1 ignores `dereference` in folders.
  const options = { recursive: true, dereference: true, filter: () => true };
  for (const path of ['bin', 'dist/programs', LEVELDB, 'proto', 'deploy', 'docs', 'CHANGELOG.md']) {
    cpSync(join(ROOT, path), join(root, path), options);
  }
  for (const page of Object.keys(GENERATED)) {
    writeFileSync(join(root, page), completePage(join(ROOT, page)));
  }
  if (process.env.ENGINES) addEngines(process.env.ENGINES, join(root, LEVELDB));
  // The entries keep their place in dist, from which they find the programs.
  const entry = (path, footer) =>
    writeEntry({
      source: join(ROOT, `${path}.js`),
      declarations: declared.get(path),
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
  finish('server', root, entries, bundled, {
    bin,
    dependencies: { ...dependencies, ...partsOfSdk() },
    peerDependencies: { '@kvsdb/client': version },
    peerDependenciesMeta: { '@kvsdb/client': { optional: true } },
  });
}

const destination = resolve(process.argv[2] ?? '.');
const staged = mkdtempSync(join(tmpdir(), 'kvs-pack-'));
try {
  const others = [...ADAPTERS, EMBEDDED, TESTING];
  const declared = declarationsOf(others, PEERS, join(staged, 'declarations'));
  await writeClient(join(staged, 'client'), declared);
  await writeServer(join(staged, 'server'), declared);
  const options = ['--silent', '--ignore-scripts', '--pack-destination', destination];
  const names = execFileSync('npm', ['pack', ...options, './client', './server'], {
    cwd: staged,
    encoding: 'utf8',
  });
  for (const name of names.trim().split('\n')) process.stdout.write(`${join(destination, name)}\n`);
} finally {
  rmSync(staged, { recursive: true, force: true });
}
