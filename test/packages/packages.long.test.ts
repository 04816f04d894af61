// The packed files in a new project, with the tools and runtimes that applications use. The programs
// in project/ throw if something is wrong.
import { execFile } from 'node:child_process';
import {
  cpSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';

import { Daemon } from '../../src/embedded/daemon.js';
import { programPath } from '../../src/tools/harness/spawned.js';
import { installProject, tarballs, unpack } from '../support/packages.js';

jest.setTimeout(300_000);

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const TEMPLATE = join(ROOT, 'test/packages/project');
const own = (tool: string): string => join(ROOT, 'node_modules/.bin', tool);

let directory: string;
/** Has both packages and the tools, installed by npm. */
let project: string;
/** Has only the client. */
let bare: string;
let server: Daemon;

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'kvs-packages-'));
  [project, bare] = [join(directory, 'project'), join(directory, 'bare')];
  installProject(TEMPLATE, project);
  cpSync(TEMPLATE, bare, { recursive: true });
  unpack(bare, ['client']);
  const bin = join(project, 'node_modules/@kvsdb/server/bin');
  const options = ['--dev', '--listen', '127.0.0.1:0'];
  server = new Daemon('dev', 'kvs-server', join(directory, 'dev'), options, false, [], [], bin);
  server.spawn();
  await server.ready(120_000);
});

afterAll(async () => {
  await server?.kill();
  rmSync(directory, { recursive: true, force: true });
});

/** Resolves to the output. A program that does not exit by itself fails. */
function run(cwd: string, program: string, ...args: string[]): Promise<string> {
  // Without NODE_OPTIONS and the variables of Jest.
  const env = {
    PATH: process.env['PATH'],
    HOME: directory,
    TMPDIR: tmpdir(),
    KVS_URL: `kvs://${server.listen}`,
    DENO_NO_UPDATE_CHECK: '1',
    DO_NOT_TRACK: '1',
    NO_COLOR: '1',
  };
  return new Promise((resolve, reject) => {
    execFile(program, args, { cwd, env, timeout: 240_000 }, (error, stdout) => {
      if (error === null) resolve(stdout.trim());
      else reject(new Error(`${error.message}\n${stdout}`));
    });
  });
}

const node = (cwd: string, ...args: string[]): Promise<string> =>
  run(cwd, process.execPath, ...args);
const tool = (name: string, ...args: string[]): Promise<string> =>
  run(project, join(project, 'node_modules/.bin', name), ...args);

describe('the client', () => {
  const file = (path: string): string => join(bare, 'node_modules/@kvsdb/client', path);

  test('has no dependencies, and less than 2.74 MB', () => {
    const manifest = JSON.parse(readFileSync(file('package.json'), 'utf8'));
    // npm enforces the versions of optional peers, too.
    const kinds = Object.keys(manifest).filter((name) => /dependencies/i.test(name));
    expect(kinds).toEqual(['peerDependencies', 'peerDependenciesMeta']);
    for (const name of Object.keys(manifest.peerDependencies)) {
      expect(manifest.peerDependenciesMeta[name]).toEqual({ optional: true });
    }
    const sizes = readdirSync(file('dist')).map((name) => statSync(file(`dist/${name}`)).size);
    expect(sizes.reduce((sum, size) => sum + size)).toBeLessThan(2_740_000);
  });

  test('declares no type of the core or of the generated code', () => {
    const declared = readFileSync(file('dist/index.d.ts'), 'utf8');
    expect(declared).not.toMatch(
      /\b(?:MessageFns|ViewSource|OperationKind|BucketId|declare class)\b/,
    );
  });

  test('has a subpath for each adapter, which has no client of its own', () => {
    const folder = join(ROOT, 'src/client/adapters');
    for (const name of readdirSync(folder).filter((one) => one.endsWith('.ts'))) {
      for (const extension of ['.js', '.cjs']) {
        const code = readFileSync(file(`dist/${name.replace(/\.ts$/, extension)}`), 'utf8');
        expect(code).not.toContain('Http2Connection');
      }
    }
  });

  test("lets a script exit after unref(), when the script's calls have ended", async () => {
    expect(await node(bare, 'unref.mjs')).toBe('ok');
  });

  test.each([
    ['program.mjs', 'esm', 'bundle.mjs'],
    ['program.cjs', 'cjs', 'bundle.cjs'],
  ])('%s runs where it has no packages, after esbuild made it %s', async (source, format, name) => {
    const options = ['--bundle', '--platform=node', '--minify', '--log-level=error'];
    const bundle = join(directory, name);
    await run(
      bare,
      own('esbuild'),
      source,
      ...options,
      `--format=${format}`,
      `--outfile=${bundle}`,
    );
    expect(await node(directory, bundle)).toBe('ok');
  });
});

test.each(['cjs', 'esm'])('a bundle in %s with the server names the remedy', async (format) => {
  const source = `import { open } from '@kvsdb/server';
    import { testCluster } from '@kvsdb/server/testing';
    for (const start of [() => open({ dataDir: 'state' }), testCluster]) {
      start().catch((error) => console.log(error.code, error.hint));
    }`;
  writeFileSync(join(project, 'bundled.mjs'), source);
  const bundle = join(directory, `server.${format === 'cjs' ? 'cjs' : 'mjs'}`);
  const options = ['--bundle', '--platform=node', '--log-level=error', `--format=${format}`];
  await run(project, own('esbuild'), 'bundled.mjs', ...options, `--outfile=${bundle}`);
  const remedy = expect.stringMatching(/^FAILED leave @kvsdb\/server external in your bundler/);
  expect((await node(directory, bundle)).split('\n')).toEqual([remedy, remedy]);
});

describe.each([
  ['node', []],
  ['bun', ['--no-install']],
  ['deno', ['run', '--allow-all', '--node-modules-dir=manual', '--no-lock']],
])('%s', (runtime, options) => {
  // `.ci/install` installs them. In CI a missing one is a failure.
  const testIfThere = programPath(runtime) !== null || process.env['CI'] ? test : test.skip;

  testIfThere.each(['program.mjs', 'program.cjs', 'unref.mjs'])('runs %s', async (program) => {
    expect(await run(bare, runtime, ...options, program)).toBe('ok');
  });
});

describe('test runners', () => {
  test('Jest without flags: fake timers, jsdom, testCluster and open', async () => {
    await run(project, own('jest'));
  });

  test('vitest with fake timers', async () => {
    await tool('vitest', 'run');
  });

  test.each(['sinon before', 'sinon after', 'node:test before', 'node:test after'])(
    'the fake timers of %s the import',
    async (how) => {
      expect(await node(project, 'fake-timers.mjs', ...how.split(' '))).toMatch(/^ok/);
    },
  );
});

describe('types and manifests', () => {
  test.each([
    ['nodenext', 'nodenext'],
    ['preserve', 'bundler'],
  ])('tsc with module %s and resolution %s, without skipLibCheck', async (module, resolution) => {
    cpSync(join(project, 'types.mts'), join(project, 'types.cts'));
    const options = ['--strict', '--noEmit', '--target', 'es2022', '--lib', 'es2022'];
    const rules = ['--module', module, '--moduleResolution', resolution];
    await run(project, own('tsc'), ...options, ...rules, 'types.mts', 'types.cts');
  });

  test.each(['client', 'server'] as const)('publint and attw accept the %s', async (name) => {
    await tool('publint', '--strict', tarballs()[name]);
    await tool('attw', '--no-definitely-typed', tarballs()[name]);
  });
});
