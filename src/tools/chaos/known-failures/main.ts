// Runs the check of each known failure. A pass is only reported, because some failures depend on
// the load of the machine. A failure of another kind than the listed one fails this program.
import { spawnSync } from 'node:child_process';
import process from 'node:process';

import { type KnownFailure, knownFailures } from './list.js';

function verdictOf({ check }: KnownFailure): string {
  process.stdout.write(`$ ${check.command}\n`);
  const options = { shell: true, encoding: 'utf8', maxBuffer: Infinity } as const;
  const { status, stdout, stderr } = spawnSync(check.command, options);
  const output = stdout + stderr;
  process.stdout.write(output);
  if (status === 0) return 'PASSED this time';
  if (output.includes(check.sign)) return 'still fails';
  process.exitCode = 1;
  return 'FAILS DIFFERENTLY';
}

const lines = knownFailures().map((failure) => {
  return `${verdictOf(failure).padEnd(19)}${failure.title} (${failure.promises.join(', ')})\n`;
});
process.stdout.write(lines.join('') || 'There are no known failures.\n');
