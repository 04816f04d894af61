// The only module of this folder that depends on where the built files are. The tools that copy the
// files of a production build follow a URL of exactly this form, and the imports of its module.
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** The program that owns the directory of an embedded store. */
export const STORE_PROGRAM = pathOf(
  () => new URL('../../dist/programs/store-main.js', import.meta.url),
);
/** The program that makes its backups. */
export const BACKUP_PROGRAM = pathOf(
  () => new URL('../../dist/programs/backup-main.js', import.meta.url),
);
/** The program that provides the storage engine for a test cluster. */
export const ENGINE_PROGRAM = /* @__PURE__ */ join(
  /* @__PURE__ */ dirname(STORE_PROGRAM),
  'engine-main.js',
);
/** Directory of `kvs-server.js` and the other programs. */
export const BIN = /* @__PURE__ */ join(/* @__PURE__ */ dirname(STORE_PROGRAM), '../../bin');

/**
 * Returns an empty path in a bundle that has no `import.meta`, such as one in CommonJS. The import
 * of the package then succeeds, and `assertInstalled` names the remedy.
 */
function pathOf(url: () => URL): string {
  try {
    return fileURLToPath(url());
  } catch {
    return '';
  }
}
