// CommonJS, because loading the first ES module would slow the start of each command.
const { existsSync } = require('node:fs');
const { join } = require('node:path');

/**
 * Runs the compiled program `kvs-NAME`.
 *
 * Its module exports `main(argv: string[]): Promise<number | void>`: `argv` holds the arguments
 * after the program's name, a number becomes the exit code.
 */
module.exports = async function launch(name) {
  const fail = (why) => {
    process.stderr.write(`kvs-${name}: ${why}\n`);
    process.exitCode = 1;
  };
  // npm only warns about `engines`, and an older Node.js would fail later, with an obscure error.
  if (Number.parseInt(process.versions.node) < 26) {
    return fail(`needs Node.js 26 or newer; this is ${process.versions.node}`);
  }
  // Profiles name the modules, and preloaded tests change them: both need them as they were built.
  const looksInside = process.execArgv.some((option) => /^--(cpu-prof|import)/.test(option));
  // The package has only the bundled programs.
  const path = [...(looksInside ? ['cli/*.js'] : []), 'programs/*.cjs', 'programs/*.js']
    .map((pattern) => join(__dirname, '../dist', pattern.replace('*', `${name}-main`)))
    .find(existsSync);
  if (path === undefined) return fail('not built yet; run: make build');
  const argv = process.argv.slice(2);
  const load = path.endsWith('.cjs') ? require('./code-cache.js') : require;
  const code = await load(path, name, argv).main(argv);
  if (typeof code === 'number') process.exitCode = code;
};
