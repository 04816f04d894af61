// `kvs-client`, for the backups of an embedded store. Bundlers cannot follow the imports of `bin`.
import process from 'node:process';

import { main } from './client-main.js';

process.exitCode = await main(process.argv.slice(2));
