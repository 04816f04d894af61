import { resolve } from 'node:path';
import { pathToFileURL } from 'node:url';

import type * as Library from '../../client/index.js';

/** Long enough that a stall shows as latency, not as a failure. */
const TIMEOUT_MS = 30_000;

export interface BenchOptions extends Library.ConnectOptions {
  /** True to keep the library's own timeout, so that a call fails if it would in an application. */
  readonly hasDefaultTimeout?: boolean;
}

/** Connects with the library of a built checkout. */
export async function connectWith(
  checkout: string,
  { hasDefaultTimeout = false, ...options }: BenchOptions,
): Promise<Library.KvsClient> {
  const entry = pathToFileURL(resolve(checkout, 'dist/client/index.js'));
  const { connect } = (await import(entry.href)) as typeof Library;
  return connect(hasDefaultTimeout ? options : { timeoutMs: TIMEOUT_MS, ...options });
}
