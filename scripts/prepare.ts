// Builds the two packages in dist/packages. npm runs this in its own clone when it installs kvs from
// a git URL, and then links them beside the package `kvs` (docs/decisions/0024-two-packages.md).
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, realpathSync, unlinkSync } from 'node:fs';
import { join, resolve } from 'node:path';
import process from 'node:process';

const ROOT = resolve(import.meta.dirname, '..');
/** Options of the user's installation that must not apply to those of this script. */
const NOT_INHERITED =
  /^(?:NODE_ENV|npm_config_(?:global|location|(?:local_)?prefix|omit|install_links))$/i;

const { npm_config_global, npm_config_location, npm_config_global_prefix = '' } = process.env;
const isGlobal = npm_config_global === 'true' || npm_config_location === 'global';
const env = Object.fromEntries(
  Object.entries(process.env).filter(([name]) => !NOT_INHERITED.test(name)),
);

function run(folder: string, program: string, ...args: string[]): void {
  execFileSync(program, args, { cwd: join(ROOT, folder), env, stdio: 'inherit' });
}

const installed = join(npm_config_global_prefix, 'lib/node_modules/kvs');
const isLinked = existsSync(installed) && realpathSync(installed) === ROOT;
if (isLinked && process.env['_PACOTE_NO_PREPARE_'] !== undefined) {
  // npm first runs `npm install` in the clone, which inherits --global. That replaces the folder of
  // `kvs`, and the dependencies in it, with a link to the clone, which is about to be deleted. So
  // the folder is made again, and the server package brings its own dependencies.
  unlinkSync(installed);
  mkdirSync(installed);
} else {
  run('.', 'make', 'build');
  run('.', process.execPath, 'scripts/pack/main.ts', '--unpacked');
  if (isGlobal) run('dist/packages/server', 'npm', 'install', '--no-package-lock');
}
