// The packages as users get them. `make build` must have run.
import { execFileSync } from 'node:child_process';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  symlinkSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));

export type PackageName = 'client' | 'server';

/**
 * Returns the paths of the tarballs: those in the directory TEST_TARBALLS, if that is set. Otherwise
 * the first call of a test run packs them.
 */
export function tarballs(): Record<PackageName, string> {
  // jest.config.js names this directory, and removes it at the end.
  const shared = process.env['TEST_RUN_DIR']!;
  const given = process.env['TEST_TARBALLS'];
  const packed = given ?? join(shared, 'packed');
  if (given === undefined && !existsSync(packed)) {
    mkdirSync(shared, { recursive: true });
    const own = mkdtempSync(join(shared, 'packing-'));
    execFileSync(process.execPath, [join(ROOT, 'scripts/pack/main.ts'), own]);
    try {
      renameSync(own, packed);
    } catch (error) {
      // Another worker may have been faster.
      if (!existsSync(packed)) throw error;
    }
  }
  const [client, server] = readdirSync(packed)
    .filter((name) => name.startsWith('kvsdb-'))
    .toSorted();
  return { client: join(packed, client!), server: join(packed, server!) };
}

/**
 * Copies the project `template`, which has a package.json and a lock file, to `directory`. Installs
 * its packages and both tarballs there with one `npm install`, which needs the registry.
 */
export function installProject(template: string, directory: string): void {
  cpSync(template, directory, {
    recursive: true,
    filter: (path) => !path.endsWith('node_modules'),
  });
  const options = ['--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund'];
  execFileSync('npm', ['install', ...options, ...Object.values(tarballs())], {
    cwd: directory,
    stdio: 'pipe',
  });
}

/**
 * Unpacks packages into `directory/node_modules`, without npm or a registry. `@types/node` and the
 * dependencies of the server are links to those of this checkout.
 */
export function unpack(directory: string, names: readonly PackageName[]): void {
  const linked = ['@types/node'];
  for (const name of names) {
    const target = join(directory, 'node_modules', '@kvsdb', name);
    mkdirSync(target, { recursive: true });
    execFileSync('tar', ['-xzf', tarballs()[name], '-C', target, '--strip-components=1']);
    const { dependencies = {} } = JSON.parse(readFileSync(join(target, 'package.json'), 'utf8'));
    linked.push(...Object.keys(dependencies));
  }
  for (const name of linked) {
    const link = join(directory, 'node_modules', name);
    mkdirSync(dirname(link), { recursive: true });
    symlinkSync(join(ROOT, 'node_modules', name), link);
  }
}

/** Returns a page as the server package has it, with its generated parts. */
export function packedPage(page: string): string {
  return execFileSync('tar', ['-xzOf', tarballs().server, `package/${page}`], { encoding: 'utf8' });
}
