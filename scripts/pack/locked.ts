import { readFileSync } from 'node:fs';
import { join } from 'node:path';

export interface LockedPackage {
  readonly path: string;
  readonly name: string;
  readonly version: string;
  /** True if only the tools need it. */
  readonly dev?: true;
}

/** Returns the packages of the lock file in the directory `root`, without its links. */
export function lockedPackages(root: string): LockedPackage[] {
  const { packages } = JSON.parse(readFileSync(join(root, 'package-lock.json'), 'utf8'));
  return Object.entries<LockedPackage>(packages)
    .filter(([, { version }]) => version !== undefined)
    .map(([path, one]) => ({ ...one, path, name: one.name ?? path.split('node_modules/').at(-1) }));
}
