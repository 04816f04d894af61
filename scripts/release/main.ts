// Builds the files of a release from the last commit, tests them, and writes them to `release`. It
// publishes nothing (docs/releasing.md).
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import process from 'node:process';

import { agreedVersion, billOfMaterials, CHART, licenseList, Refusal } from './checks.ts';

const ROOT = resolve(import.meta.dirname, '../..');
const DESTINATION = join(ROOT, 'release');
/** A directory with binaries of the engine from other platforms. */
const ENGINES = process.env['ENGINES'] && resolve(process.env['ENGINES']);

const say = (text: string): boolean => process.stdout.write(`release: ${text}\n`);
const sumOf = (path: string): string =>
  createHash('sha256').update(readFileSync(path)).digest('hex');
const git = (...args: string[]): string =>
  execFileSync('git', args, { cwd: ROOT, encoding: 'utf8' }).trimEnd();

/** Runs a program, and shows its output. */
function run(
  cwd: string,
  [program = '', ...args]: string[],
  variables: NodeJS.ProcessEnv = {},
): void {
  const env = { ...process.env, ...variables };
  const { status, signal, error } = spawnSync(program, args, { cwd, env, stdio: 'inherit' });
  if (status === 0) return;
  const how = error?.message ?? signal ?? `exit code ${status}`;
  const command = [program, ...args].join(' ');
  throw new Refusal('a step has failed', [`${command}: ${how}`], 'see its output above');
}

/** Copies the files of the last commit, so that nothing that git ignores reaches the build. */
function exportCommit(sources: string): string {
  const changes = git('status', '--porcelain', '--untracked-files=normal');
  if (changes !== '') {
    throw new Refusal('the tree is not clean', changes.split('\n'), 'commit or stash these files');
  }
  const commit = git('rev-parse', 'HEAD');
  git('archive', '--output', `${sources}.tar`, commit);
  run(sources, ['tar', '-xf', `${sources}.tar`]);
  return commit;
}

function packChart(sources: string, files: string): void {
  if (!existsSync(join(sources, CHART))) return;
  if (spawnSync('helm', ['version']).error) say('helm is not on PATH, so the chart is left out');
  else run(sources, ['helm', 'package', CHART, '--destination', files]);
}

/** Returns the lines that `sha256sum` would write. */
function checksumsOf(files: string): string {
  const names = readdirSync(files).toSorted();
  return names.map((name) => `${sumOf(join(files, name))}  ${name}\n`).join('');
}

function release(sources: string, files: string): void {
  const commit = exportCommit(sources);
  // The files of an earlier commit must not pass for those of a release that has failed.
  rmSync(DESTINATION, { recursive: true, force: true });
  const version = agreedVersion(sources);
  const bill = billOfMaterials(sources);
  writeFileSync(join(files, 'DEPENDENCIES.txt'), licenseList(bill));
  writeFileSync(join(files, 'sbom.cdx.json'), `${JSON.stringify(bill, null, 2)}\n`);

  say(`building ${version} from the commit ${commit}`);
  run(sources, ['make', 'build'], { npm_config_prefer_offline: 'true' });
  run(sources, [process.execPath, 'scripts/pack/main.ts', files], { ENGINES });
  packChart(sources, files);
  const checksums = checksumsOf(files);
  writeFileSync(join(files, 'SHA256SUMS'), checksums);

  say('following the README with these packages');
  run(sources, ['make', '-o', 'build', 'test', 'TEST=e2e/newcomer'], { TEST_TARBALLS: files });

  cpSync(files, DESTINATION, { recursive: true });
  say(`${version} (${commit}) is in ${DESTINATION}; nothing was published\n${checksums.trimEnd()}`);
}

const scratch = mkdtempSync(join(tmpdir(), 'kvs-release-'));
// Ctrl-C ends the step that runs. This process then reports that, and removes the directory.
process.on('SIGINT', () => {});
try {
  const [sources, files] = [join(scratch, 'kvs'), join(scratch, 'files')];
  for (const directory of [sources, files]) mkdirSync(directory);
  release(sources, files);
} catch (error) {
  if (!(error instanceof Refusal)) throw error;
  process.stderr.write(`release: nothing was released, because ${error.message}\n`);
  process.exitCode = 1;
} finally {
  rmSync(scratch, { recursive: true, force: true });
}
