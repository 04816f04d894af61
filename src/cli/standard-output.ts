import { fstatSync, writeFileSync } from 'node:fs';
import process from 'node:process';
import { Writable } from 'node:stream';

import { CommandError, Exit } from './exit-code.js';
import type { Terminal } from './output.js';

/**
 * Returns standard output, whose failure terminates the process with a code other than 0. `report`
 * prints that failure, unless the reader has closed the pipe, as `head` does.
 */
export function checkedOutput(report: (failure: CommandError) => void): Terminal {
  const stdout = fstatSync(1).isFile() ? wholeWrites() : process.stdout;
  return stdout.on('error', ({ code, message }: NodeJS.ErrnoException) => {
    if (code === 'EPIPE') process.exit(Exit.ClosedPipe);
    const what = `the output is not complete: ${message}`;
    const hint = 'do not use the partial output; any changes that the command made in kvs are kept';
    report(new CommandError('OUTPUT', what, hint, Exit.Unknown));
    process.exit(Exit.Unknown);
  });
}

/** `process.stdout` reports success if a file takes only a part of a write, as on a full disk. */
function wholeWrites(): Writable {
  return new Writable({
    write(chunk: Buffer, _encoding, done) {
      try {
        writeFileSync(1, chunk);
      } catch (error) {
        done(error as Error);
        return;
      }
      done();
    },
  });
}
