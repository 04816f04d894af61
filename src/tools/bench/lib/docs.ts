import { fileURLToPath } from 'node:url';

/** Directory of the documentation. */
export const DOCS = fileURLToPath(new URL('../../../../docs', import.meta.url));
