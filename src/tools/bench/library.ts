import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';

import type * as Library from '../../client/index.js';

/** Long enough that a stall shows as latency, not as a failure. */
const TIMEOUT_MS = 30_000;

/** Connects with the library of a built checkout. */
export async function connectWith(
  checkout: string,
  options: Library.ConnectOptions,
): Promise<Library.KvsClient> {
  const entry = pathToFileURL(resolve(checkout, 'dist/client/index.js'));
  const { connect } = (await import(entry.href)) as typeof Library;
  return connect({ timeoutMs: TIMEOUT_MS, ...options });
}
