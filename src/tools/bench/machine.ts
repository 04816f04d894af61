import { execFileSync } from 'node:child_process';
import { readFileSync, statfsSync } from 'node:fs';
import { cpus, release, tmpdir, totalmem } from 'node:os';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { size } from '../../cli/output.js';
import { programPath } from '../harness/spawned.js';

/** Directory of this checkout. */
export const ROOT = fileURLToPath(new URL('../../../', import.meta.url));

const FILE_SYSTEMS: Readonly<Record<number, string>> = {
  0xef53: 'ext2/3/4',
  0x01021994: 'tmpfs, which cannot flush to a disk',
  0x58465342: 'xfs',
  0x9123683e: 'btrfs',
  0x794c7630: 'overlayfs',
};

export const NODE_VERSION = `Node.js ${process.versions.node}`;

/** When, with which build and where a result was measured. */
export interface Occasion {
  readonly date: string;
  readonly commit: string;
  readonly machine: string;
}

export function occasion(): Occasion {
  const { type } = statfsSync(tmpdir());
  // The rest of the release names a build, which no reader can obtain.
  const kernel = release().split('.', 2).join('.');
  const machine =
    `${cpus()[0]?.model}, ${cpus().length} cores for all processes, ` +
    `${size(totalmem())} of memory, ${distribution()}, Linux ${kernel}, ` +
    `data on ${FILE_SYSTEMS[type] ?? type.toString(16)}`;
  return { date: new Date().toISOString().slice(0, 10), commit: commit(), machine };
}

/** Returns the version that a program prints. Throws if the program is not installed. */
export function versionOf(program: string, flag = '--version'): string {
  if (programPath(program) === null) {
    throw new Error(`${program} is not on PATH; CONTRIBUTING.md lists what benchmarks need`);
  }
  const text = execFileSync(program, [flag], { encoding: 'utf8' });
  return /\d+\.\d+(?:\.\d+)?/.exec(text)?.[0] ?? 'unknown';
}

/** Throws for a version before 3.5, because those are no longer maintained. */
export function etcdVersion(): string {
  const version = versionOf('etcd');
  if (version.localeCompare('3.5', 'en', { numeric: true }) >= 0) return version;
  throw new Error(`etcd ${version} is too old; .ci/install installs 3.5`);
}

/** Returns the commit of the checkout, with a mark if files differ from it. */
function commit(): string {
  try {
    const changed = git('status', '--porcelain', '--', 'src', 'bin', 'package.json') !== '';
    return git('rev-parse', '--short', 'HEAD') + (changed ? ', with changes' : '');
  } catch {
    return 'no checkout';
  }
}

function git(...args: string[]): string {
  return execFileSync('git', args, { cwd: ROOT, encoding: 'utf8' }).trim();
}

function distribution(): string {
  try {
    const text = readFileSync('/etc/os-release', 'utf8');
    return /^PRETTY_NAME="?([^"\n]*)/m.exec(text)?.[1] ?? 'Linux';
  } catch {
    return process.platform;
  }
}
