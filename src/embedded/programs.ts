// The only module of this folder that depends on where the built files are.
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('../../', import.meta.url));

/** Directory of `kvs-server.js` and the other programs. */
export const BIN = join(ROOT, 'bin');
/** The module that the thread of an embedded store runs. */
export const STORE_THREAD = join(ROOT, 'dist', 'programs', 'store-thread.js');
