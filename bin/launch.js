import { existsSync } from 'node:fs';
import process from 'node:process';

/**
 * Runs one of the compiled programs.
 *
 * Its module exports `main(argv: string[]): Promise<number | void>`: `argv` holds the arguments
 * after the program's name, a number becomes the exit code.
 */
export async function launch(program, entry) {
  // npm only warns about `engines`, and an older Node.js would fail later, with an obscure error.
  if (Number.parseInt(process.versions.node) < 26) {
    process.stderr.write(
      `${program}: needs Node.js 26 or newer; this is ${process.versions.node}\n`,
    );
    process.exitCode = 1;
    return;
  }
  // Profiles name the modules, and preloaded tests change them: both need them as they were built.
  const looksInside = process.execArgv.some((option) => /^--(cpu-prof|import)/.test(option));
  // The package has only the bundled programs.
  const hasModules = looksInside && existsSync(new URL('../dist/cli', import.meta.url));
  const directory = hasModules ? 'cli' : 'programs';
  const url = new URL(`../dist/${directory}/${entry}`, import.meta.url);
  if (!existsSync(url)) {
    process.stderr.write(`${program}: not built yet; run: make build\n`);
    process.exitCode = 1;
    return;
  }
  const { main } = await import(url.href);
  const code = await main(process.argv.slice(2));
  if (typeof code === 'number') process.exitCode = code;
}
