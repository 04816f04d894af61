import { readFileSync } from 'node:fs';

/** Reads a file of `/proc` or `/sys`. Returns '' if the system does not have it or hides it. */
export function readSystemFile(path: string): string {
  try {
    return readFileSync(path, 'latin1');
  } catch {
    return '';
  }
}
