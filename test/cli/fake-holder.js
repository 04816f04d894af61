// Runs its arguments as `kvs-client lock` does, under a lock that is never lost.
import process from 'node:process';

import { runProgram } from '../../dist/cli/client/run-program.js';

const lost = new AbortController().signal;
process.exitCode = await runProgram(process.argv.slice(2), { env: {}, lost });
