// The adapters and the example, from the packed files, in one project that has their peers.
import { execFile } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { symlink, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';

import { type TestCluster, testCluster } from '../../src/embedded/testing.js';
import { examplesIn } from '../e2e/example-project.js';
import { installProject, unpack } from '../support/packages.js';

jest.setTimeout(300_000);

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const TEMPLATE = join(ROOT, 'test/adapters/project');
const EXAMPLE = join(ROOT, 'examples/web-service');

let directory: string;
let project: string;

beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'kvs-adapters-'));
  project = join(directory, 'project');
  installProject(TEMPLATE, project);
});

afterAll(() => rmSync(directory, { recursive: true, force: true }));

/** Resolves to the output of a program of Node.js, which must succeed and exit by itself. */
function node(cwd: string, args: readonly string[], url?: string): Promise<string> {
  // Without NODE_OPTIONS and the variables of Jest.
  const { PATH, PROPERTY_SEED } = process.env;
  const env = { PATH, PROPERTY_SEED, TMPDIR: tmpdir(), NO_COLOR: '1', KVS_URL: url };
  return new Promise((resolve, reject) => {
    execFile(process.execPath, args, { cwd, env, timeout: 240_000 }, (error, stdout) => {
      if (error === null) resolve(stdout);
      else reject(new Error(`${error.message}\n${stdout.replace(/^ok .*\n/gm, '')}`));
    });
  });
}

function compile(cwd: string, ...args: string[]): Promise<string> {
  const rules = ['--strict', '--noEmit', '--module', 'nodenext', '--types', 'node'];
  return node(cwd, [join(ROOT, 'node_modules/typescript/bin/tsc'), ...rules, ...args]);
}

// An ordered namespace has one primary, so more servers would only cost time.
describe.each([
  ['hashed', 3],
  ['ordered', 1],
] as const)('the upstream suites in a namespace that is %s (servers: %i)', (kind, servers) => {
  let cluster: TestCluster;

  beforeAll(async () => {
    cluster = await testCluster({ servers });
    const { admin } = await cluster.connect({ timeoutMs: 60_000 });
    await admin.namespaces.create(kind, { kind });
  });

  afterAll(() => cluster?.close());

  test('Keyv 5 passes 42 tests', async () => {
    const args = ['node_modules/vitest/vitest.mjs', 'run'];
    expect(await node(project, args, `${cluster.url}/${kind}`)).toMatch(/Tests +42 passed \(42\)/);
  });

  test('abstract-level passes 4,296 assertions', async () => {
    const output = await node(project, ['level-suite.mjs'], `${cluster.url}/${kind}`);
    expect(output.slice(-100)).toMatch(/# tests 4296\n# pass +4296\n/);
  });
});

test('the adapters serve two instances of an application, also while servers are killed', async () => {
  const output = await node(project, ['--test-reporter=tap', 'peers.mjs']);
  expect(output).toMatch(/# pass 47\n# fail 0\n/);
});

test('the adapter of Socket.IO serves real clients, also through failovers', async () => {
  const output = await node(project, ['--test-reporter=tap', 'socket-io.mjs']);
  expect(output).toMatch(/# pass 27\n# fail 0\n/);
});

test("the adapters agree with their packages' own stores", async () => {
  await symlink(join(ROOT, 'node_modules/fast-check'), join(project, 'node_modules/fast-check'));
  const output = await node(project, ['--test-reporter=tap', 'differential.mjs']);
  expect(output).toMatch(/# pass 8\n# fail 0\n/);
});

test('the recipes for Socket.IO, publish and subscribe, and OpenTelemetry run', async () => {
  for (const name of ['chat.js', 'news.js', 'tracing.js']) {
    const code = examplesIn('docs/frameworks.md').find((one) => one.startsWith(`// ${name}\n`));
    await writeFile(join(project, name), code!);
  }
  const output = await node(project, ['--test-reporter=tap', 'recipes.mjs']);
  expect(output).toMatch(/# pass 3\n# fail 0\n/);
});

test('no recipe for a framework begins an empty store if STATE_DIR is not set', async () => {
  const recipes = examplesIn('docs/frameworks.md').filter((code) => code.includes('open({'));
  expect(recipes).toHaveLength(4);
  for (const code of recipes) {
    const end = code.includes('function store()') ? 'await store();' : '';
    await writeFile(join(project, 'unset.mjs'), `${code}${end}process.exit();`);
    await expect(node(project, ['unset.mjs'])).rejects.toThrow("code: 'INVALID'");
  }
});

test('NestJS and Bull Board run their jobs on open(), without a Redis client', async () => {
  expect(await node(project, ['--test-reporter=tap', 'jobs.mjs'])).toMatch(/# pass 3\n# fail 0\n/);
});

test('the examples in docs/jobs.md compile and run', async () => {
  await writeFile(join(project, 'jobs-page.mts'), examplesIn('docs/jobs.md').join('\n'));
  await compile(project, '--skipLibCheck', '--noEmit', 'false', 'jobs-page.mts');
  expect(await node(project, ['jobs-page.mjs'])).toBe('sent to ann\npaid\n');
});

describe('types', () => {
  test('the peers accept the adapters, as docs/frameworks.md uses them', async () => {
    cpSync(join(project, 'types.mts'), join(project, 'types.cts'));
    // The recipes begin with the name of their file, and have a test of their own.
    const examples = examplesIn('docs/frameworks.md').filter((code) => !code.startsWith('// '));
    expect(examples).toHaveLength(5);
    await writeFile(join(project, 'page.mts'), examples.join('\n'));
    // The declarations of unstorage name the packages of all its drivers.
    await compile(project, '--skipLibCheck', 'types.mts', 'types.cts', 'page.mts');
  });

  test('each adapter that needs no peer compiles and loads alone, in both formats', async () => {
    const bare = join(directory, 'bare');
    mkdirSync(bare);
    unpack(bare, ['client']);
    const names = readdirSync(join(ROOT, 'src/client/adapters'))
      .filter((file) => !/^(bullmq|socket-io)/.test(file))
      .map((file) => `'@kvsdb/client/${file.replace(/\.ts$/, '')}'`);
    const source = names.map((name) => `export * from ${name};\n`).join('');
    for (const file of ['all.mts', 'all.cts', 'all.mjs']) await writeFile(join(bare, file), source);
    await compile(bare, 'all.mts', 'all.cts');
    await node(bare, ['all.mjs']);
    await node(bare, ['-e', names.map((name) => `require(${name});`).join('')]);
  });
});

test('the tests of examples/web-service pass', async () => {
  const manifestIn = (folder: string) =>
    JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8'));
  // The example finds its packages in the project around it.
  const { dependencies, devDependencies, scripts } = manifestIn(EXAMPLE);
  expect(manifestIn(TEMPLATE).devDependencies).toMatchObject({
    ...dependencies,
    ...devDependencies,
  });
  expect(scripts.test).toBe('node --test');
  const copy = join(project, 'example');
  cpSync(EXAMPLE, copy, { recursive: true, filter: (path) => !path.endsWith('node_modules') });
  expect(await node(copy, ['--test', '--test-reporter=tap'])).toMatch(/# pass 8\n# fail 0\n/);
});
