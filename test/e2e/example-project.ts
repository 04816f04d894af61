// Programs that use the packages as their users do.
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { unpack } from '../support/packages.js';
import { temporaryDirectory } from './support.js';

const root = fileURLToPath(new URL('../..', import.meta.url));

/** The TypeScript examples of a page, in order. */
export function examplesIn(page: string): string[] {
  const text = readFileSync(join(root, page), 'utf8');
  return Array.from(text.matchAll(/^```(?:ts|js)\n(.*?)^```$/gms), ([, code = '']) => code);
}

/** The lines of the shell blocks of a page, in order. */
export function shellLinesIn(page: string): string[] {
  const blocks = readFileSync(join(root, page), 'utf8').matchAll(/^```sh\n(.*?)^```$/gms);
  return Array.from(blocks).flatMap(([, block = '']) => block.split('\n'));
}

/** Gives the calls of an example the time that an overloaded machine needs. */
export function patient(code: string): string {
  return code.replace('connect()', 'connect({ timeoutMs: 60_000 })');
}

/** A directory with a program, in which both packages are installed. */
export function projectWith(source: string, program: string): string {
  const directory = temporaryDirectory();
  unpack(directory, ['client', 'server']);
  writeFileSync(join(directory, source), program);
  return directory;
}

export function compile(directory: string, source: string, rules: string): void {
  const compiler = join(root, 'node_modules', 'typescript', 'bin', 'tsc');
  const options = ['--strict', '--module', rules, '--target', 'es2023', '--types', 'node'];
  execFileSync(process.execPath, [compiler, ...options, source], { cwd: directory });
}
