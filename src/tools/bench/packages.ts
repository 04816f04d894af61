// What the packages cost: the import, the installed bytes, and the start of a test cluster.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { Daemon } from '../harness/local-cluster.js';
import type { Figure } from './figures.js';
import { ROOT } from './machine.js';
import type { Runner, Scenario } from './runner.js';

const IOREDIS = 'ioredis@6.1.0';

/** A program that prints the CPU time of a statement, ms. */
function cpuOf(statement: string): string {
  return `const before = process.cpuUsage(); ${statement};
    const { user, system } = process.cpuUsage(before);
    console.log((user + system) / 1000);`;
}

/** Prints the time from the import until the cluster is ready, ms. */
const TEST_CLUSTER = `const began = performance.now();
  const { testCluster } = await import('@kvsdb/server/testing');
  const cluster = await testCluster();
  console.log(performance.now() - began);
  await cluster.close();`;

export const PACKAGES: Scenario = {
  title: 'Import time and size of the client beside ioredis, and the start of testCluster()',
  rounds: 9,
  options: [],
  measure: (runner) => runner.within(({ directory }) => measurePackages(runner, directory)),
};

/** Packs and installs the packages, which needs the registry. */
async function measurePackages(runner: Runner, directory: string): Promise<void> {
  const pack = [join(ROOT, 'scripts/pack/main.ts'), directory];
  const tarballs = execFileSync(process.execPath, pack, { encoding: 'utf8' }).trim().split('\n');
  const client = install(join(directory, 'client'), [tarballs[0]!]);
  const both = install(join(directory, 'both'), tarballs);
  const redis = install(join(directory, 'ioredis'), [IOREDIS]);
  const timed = async (row: string, figure: Figure, sides: Record<string, Timing>) => {
    for (const [round, [side, timing]] of runner.inTurns(Object.entries(sides))) {
      runner.add({ row, side, round, figures: { [figure]: (await timing()) / 1000 } });
    }
  };
  for (const [type, load] of [
    ['module', 'await import'],
    ['commonjs', 'require'],
  ] as const) {
    await timed(load, 'cpuSeconds', {
      kvs: () => run(client, type, cpuOf(`${load}('@kvsdb/client')`)),
      [IOREDIS]: () => run(redis, type, cpuOf(`${load}('ioredis')`)),
    });
  }
  for (const [row, side, project] of [
    ['installed client', 'kvs', client],
    ['installed client', IOREDIS, redis],
    ['installed client and server', 'kvs', both],
  ] as const) {
    runner.add({ row, side, round: 1, figures: { diskMiB: bytesIn(project) / 2 ** 20 } });
  }
  await timed('testCluster() until ready', 'seconds', {
    kvs: () => run(both, 'module', TEST_CLUSTER),
    'kvs-server alone': () => startAlone(both),
  });
}

/** Resolves to a time in ms. */
type Timing = () => Promise<number>;

function install(project: string, packages: readonly string[]): string {
  mkdirSync(project);
  writeFileSync(join(project, 'package.json'), '{}');
  const options = ['--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund'];
  execFileSync('npm', ['install', ...options, ...packages], { cwd: project });
  return project;
}

function bytesIn(project: string): number {
  return readdirSync(join(project, 'node_modules'), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .reduce((sum, { parentPath, name }) => sum + statSync(join(parentPath, name)).size, 0);
}

/** Runs a program from a file, because `--eval` loads modules of Node.js beforehand. */
async function run(project: string, type: 'module' | 'commonjs', program: string): Promise<number> {
  const file = join(project, type === 'module' ? 'program.mjs' : 'program.cjs');
  writeFileSync(file, program);
  const child = spawn(process.execPath, [file], { stdio: ['ignore', 'pipe', 'inherit'] });
  let printed = '';
  child.stdout.on('data', (chunk: Buffer) => (printed += chunk.toString()));
  const [code] = await once(child, 'close');
  if (code !== 0) throw new Error(`a measured program has ended with code ${code}`);
  return Number(printed);
}

/** Returns the time that a new server needs to be ready, when its view leader already is, ms. */
async function startAlone(project: string): Promise<number> {
  const bin = join(project, 'node_modules/@kvsdb/server/bin');
  const directory = mkdtempSync(join(project, 'cluster-'));
  const daemons: Daemon[] = [];
  const start = async (program: Daemon['program'], ...options: string[]): Promise<Daemon> => {
    const all = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0', ...options];
    const daemon = new Daemon(program, program, join(directory, program), all, false, [], [], bin);
    daemons.push(daemon);
    daemon.spawn();
    await daemon.ready();
    return daemon;
  };
  try {
    const leader = await start('kvs-viewleader', '--replicas', '1', '--min-in-sync', '1');
    const began = performance.now();
    await start('kvs-server', '--leader', leader.listen);
    return performance.now() - began;
  } finally {
    await Promise.all(daemons.map((daemon) => daemon.kill()));
  }
}
