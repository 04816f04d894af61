// What the packages cost: the import, the installed bytes, and the start of a test cluster.
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';

import { size, table } from '../../cli/output.js';
import { Daemon } from '../harness/local-cluster.js';
import { quantile, threeDigits } from './figures.js';
import { ROOT } from './machine.js';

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

/** Packs and installs the packages, which needs the registry. Returns a table of medians. */
export async function measurePackages(rounds: number): Promise<string> {
  const directory = mkdtempSync(join(tmpdir(), 'kvs-bench-'));
  try {
    const pack = [join(ROOT, 'scripts/pack/main.mjs'), directory];
    const tarballs = execFileSync(process.execPath, pack, { encoding: 'utf8' }).trim().split('\n');
    const client = install(join(directory, 'client'), [tarballs[0]!]);
    const both = install(join(directory, 'both'), tarballs);
    const redis = install(join(directory, 'ioredis'), [IOREDIS]);
    const rows = [];
    for (const [type, load] of [
      ['module', 'await import'],
      ['commonjs', 'require'],
    ] as const) {
      const figures = await inTurns(rounds, [
        () => run(client, type, cpuOf(`${load}('@kvsdb/client')`)),
        () => run(redis, type, cpuOf(`${load}('ioredis')`)),
      ]);
      rows.push(rowOf(`CPU time of ${load}, ms`, IOREDIS, figures));
    }
    const bytes = [bytesIn(client), bytesIn(redis)];
    rows.push(rowOf('installed client', IOREDIS, bytes, size));
    rows.push(['installed client and server', size(bytesIn(both)), '', '', '']);
    const starts = await inTurns(rounds, [
      () => run(both, 'module', TEST_CLUSTER),
      () => startAlone(both),
    ]);
    rows.push(rowOf('testCluster() until ready, ms', 'kvs-server', starts));
    return table(['WHAT', 'KVS', 'BESIDE', 'ITS FIGURE', 'RATIO'], rows);
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

function rowOf(what: string, other: string, figures: number[], format = threeDigits): string[] {
  const [own = 0, its = 0] = figures;
  return [what, format(own), other, format(its), (own / its).toFixed(2)];
}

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

/** Returns the median of each side. */
async function inTurns(rounds: number, sides: (() => Promise<number>)[]): Promise<number[]> {
  const samples = sides.map((): number[] => []);
  for (let round = 0; round < rounds; round += 1) {
    for (const [at, side] of sides.entries()) samples[at]!.push(await side());
  }
  return samples.map((values) => quantile(values, 0.5));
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
