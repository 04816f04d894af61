import type { Current } from '../common/condition.js';
import type { Key, Version } from '../common/ids.js';

/** Characters that a refusal repeats from each end of a long key. */
const SHOWN = 60;

/** Names the failed condition of a transaction. The keys here have no prefix of a namespace. */
export function unmetVersion(
  key: Key,
  { exists, version }: Pick<Current, 'exists' | 'version'>,
  ifVersion: Version,
): string {
  const name = `the key ${quoted(key)}`;
  if (!exists) return `${name} does not exist`;
  if (ifVersion === 0) return `${name} exists, with version ${version}`;
  return `${name} has version ${version}, not ${ifVersion}`;
}

/** Names the add of a transaction that `sumOf` has refused for the reason `why`. */
export function failedAdd(key: Key, why: string): string {
  return `cannot add to the key ${quoted(key)}: ${why}`;
}

/** Returns a key as text, or in hexadecimal if it is not UTF-8. */
function quoted(key: Key): string {
  const bytes = Array.from(key, (byte) => byte.charCodeAt(0).toString(16).padStart(2, '0'));
  try {
    return JSON.stringify(shortened(Array.from(decodeURIComponent(`%${bytes.join('%')}`))));
  } catch {
    return `0x${shortened(bytes)}`;
  }
}

function shortened(parts: readonly string[]): string {
  const excess = parts.length - 2 * SHOWN;
  return (excess > 0 ? parts.toSpliced(SHOWN, excess, '…') : parts).join('');
}
