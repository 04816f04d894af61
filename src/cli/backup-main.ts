// `kvs-client`, for the backups of an embedded store. Bundlers cannot follow the imports of `bin`.
import process from 'node:process';

import { addRoute } from '../embedded/owner.js';
import { main } from './client-main.js';

const [name = '', folder = '', ...args] = process.argv.slice(2);
addRoute({ name, folder });
process.exitCode = await main(args);
