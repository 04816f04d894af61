// Runs the check of each known failure. A pass is only reported, because some failures depend on
// the load of the machine. A failure of another kind than the listed one fails this program.
import { spawnSync } from 'node:child_process';
import process from 'node:process';

import { KNOWN, type KnownFailure, knownFailures } from '../checkers/known-failures.js';

function verdictOf({ check }: KnownFailure): string {
  process.stdout.write(`$ ${check.command}\n`);
  const options = { shell: true, encoding: 'utf8', maxBuffer: Infinity } as const;
  const { status, stdout, stderr } = spawnSync(check.command, options);
  const output = stdout + stderr;
  process.stdout.write(output);
  const hasSign = output.includes(check.sign);
  if (status === 0) return hasSign ? 'still fails' : 'PASSED this time';
  // The simulator reports a listed failure as known, so it has failed for another reason.
  if (hasSign && !output.includes(`${KNOWN} of `)) return 'still fails';
  process.exitCode = 1;
  return 'FAILS DIFFERENTLY';
}

const lines = knownFailures().map((failure) => {
  return `${verdictOf(failure).padEnd(19)}${failure.title} (${failure.promises.join(', ')})\n`;
});
process.stdout.write(lines.join('') || 'There are no known failures.\n');
