import { BUILD, type Build } from '../../core/common/build.js';
import type { HeaderField } from '../http2/hpack.js';

/** Field of a request that states the caller's build (C1). It is optional. */
export const BUILD_FIELD = 'kvs-build';
/** Later builds may add parameters. */
const FORM = /^([\w.+-]{1,64}); protocols=(\d{1,9})-(\d{1,9})(?:;|$)/;

/** Returns the field that every call of this build has, such as `0.2.0; protocols=1-2`. */
export function buildField({ name, oldestProtocol, newestProtocol } = BUILD): HeaderField {
  return [BUILD_FIELD, `${name}; protocols=${oldestProtocol}-${newestProtocol}`];
}

/** Returns null if the value is malformed. */
export function buildIn(value: string): Build | null {
  const [, name, oldest, newest] = FORM.exec(value) ?? [];
  if (name === undefined) return null;
  return { name, oldestProtocol: Number(oldest), newestProtocol: Number(newest) };
}
