import { existsSync, readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { Script } from 'node:vm';

/** Loads a program from the bytecode of scripts/code-cache.mjs. Returns null if there is none. */
function loadCached(entry) {
  const url = new URL(`../dist/code-cache/${entry}`, import.meta.url);
  const filename = fileURLToPath(url);
  const bytecode = `${filename}.${process.version}`;
  if (!existsSync(bytecode)) return null;
  const options = { filename, cachedData: readFileSync(bytecode) };
  const module = { exports: {} };
  const define = new Script(readFileSync(filename, 'latin1'), options).runInThisContext();
  define(module, createRequire(url), url.href);
  return module.exports;
}

/**
 * Runs one of the compiled programs.
 *
 * Its module exports `main(argv: string[]): Promise<number | void>`: `argv` holds the arguments
 * after the program's name, a number becomes the exit code.
 */
export async function launch(program, entry) {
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
  const { main } = (!hasModules && loadCached(entry)) || (await import(url.href));
  const code = await main(process.argv.slice(2));
  if (typeof code === 'number') process.exitCode = code;
}
