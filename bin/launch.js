// CommonJS, because loading the first ES module would slow the start of each command.
const { existsSync } = require('node:fs');
const { join } = require('node:path');

/**
 * Runs the compiled program `kvs-NAME`, or one that the package starts itself (scripts/bundle.ts).
 *
 * Its module exports `main(argv: string[]): Promise<number | void>`: `argv` holds the arguments
 * after the program's name, a number becomes the exit code.
 */
module.exports = async function launch(name) {
  const fail = (why) => {
    process.stderr.write(`kvs-${name}: ${why}\n`);
    process.exitCode = 1;
  };
  const [major, minor] = process.versions.node.split('.').map(Number);
  // npm only warns about `engines`, and an older Node.js would fail later, with an obscure error.
  if (major < 26 || (major === 26 && minor < 10)) {
    return fail(`needs Node.js 26.10 or newer; this is ${process.versions.node}`);
  }
  // Profiles name the modules, and preloaded tests change them: both need them as they were built.
  const looksInside = process.execArgv.some((option) => /^--(cpu-prof|import)/.test(option));
  const script = name === 'client' || name === 'backup' ? 'client' : 'daemons';
  // The package has only the scripts.
  const path = [...(looksInside ? [`cli/${script}/${name}-main.js`] : []), `programs/${script}.cjs`]
    .map((file) => join(__dirname, '../dist', file))
    .find(existsSync);
  if (path === undefined) return fail('not built yet; run: make build');
  const argv = process.argv.slice(2);
  const { main } = path.endsWith('.cjs')
    ? await require('./code-cache.js')(path, name, argv)[name]()
    : require(path);
  const code = await main(argv);
  if (typeof code === 'number') process.exitCode = code;
};
