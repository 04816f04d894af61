// What a release checks before it builds. `root` is a copy of the sources, without node_modules.
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempDisposableSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { IN_CONSOLE, IN_LEVELDB, IN_PROGRAMS } from '../pack/bundled.ts';
import { lockedPackages } from '../pack/locked.ts';

export const CHART = 'deploy/helm/kvs';

/** SPDX ids of licences that require no more than their notice. */
const PERMISSIVE = new Set(['0BSD', 'Apache-2.0', 'BSD-2-Clause', 'BSD-3-Clause', 'ISC', 'MIT']);

/** The parts of a CycloneDX document that a release reads. */
export interface Bill {
  readonly components: readonly {
    readonly 'bom-ref': string;
    readonly name: string;
    readonly version: string;
    readonly licenses?: readonly { expression?: string; license?: { id?: string } }[];
  }[];
  readonly dependencies: readonly { ref: string; dependsOn: readonly string[] }[];
}

/** A reason not to release, for which a stack trace would not help. */
export class Refusal extends Error {
  constructor(what: string, items: readonly string[], hint: string) {
    super([`${what}:`, ...items.map((item) => `  ${item}`), `hint: ${hint}`].join('\n'));
  }
}

/** Returns the version of package.json. Throws if another file states a different one. */
export function agreedVersion(root: string): string {
  const read = (path: string): string => readFileSync(join(root, path), 'utf8');
  const { version } = JSON.parse(read('package.json'));
  const stated: [place: string, version: string | undefined][] = [
    ['package-lock.json', JSON.parse(read('package-lock.json')).version],
    ['the first section of CHANGELOG.md', /^## (\S+)/m.exec(read('CHANGELOG.md'))?.[1]],
  ];
  for (const [name, found] of read('docs/install.md').matchAll(/kvsdb-[a-z]+-(\d\S*?)\.tgz/g)) {
    stated.push([`${name} in docs/install.md`, found]);
  }
  for (const field of existsSync(join(root, CHART)) ? ['version', 'appVersion'] : []) {
    const line = new RegExp(`^${field}: *['"]?([^'"\\s]+)`, 'm');
    stated.push([`${field} of ${CHART}/Chart.yaml`, line.exec(read(`${CHART}/Chart.yaml`))?.[1]]);
  }
  const others = stated.filter(([, found]) => found !== version);
  if (others.length === 0) return version;
  throw new Refusal(
    `package.json has the version ${version}, but these places differ`,
    others.map(([place, found = 'none']) => `${place}: ${found}`),
    'correct them, and commit',
  );
}

/**
 * Returns the CycloneDX document of what users get, according to the lock file: the dependencies
 * for all platforms, and the bundled packages.
 */
export function billOfMaterials(root: string): Bill {
  // npm fails at the links to our own packages, which have no version until they are built.
  using scratch = mkdtempDisposableSync(join(tmpdir(), 'kvs-bill-'));
  // The document has the name of this directory.
  const copy = mkdirSync(join(scratch.path, 'kvs'), { recursive: true })!;
  for (const name of ['package.json', 'package-lock.json']) {
    const parsed: unknown = JSON.parse(readFileSync(join(root, name), 'utf8'), (key, value) =>
      /@kvsdb\/|^dist\//.test(key) ? undefined : value,
    );
    writeFileSync(join(copy, name), JSON.stringify(parsed));
  }
  // `--omit dev` would also omit the packages that both the programs and the tools need.
  const options = ['--sbom-format', 'cyclonedx', '--package-lock-only'];
  const settings = { cwd: copy, encoding: 'utf8', maxBuffer: Infinity } as const;
  const bill: Bill = JSON.parse(execFileSync('npm', ['sbom', ...options], settings));
  const shipped = new Set<string>();
  for (const { name, version, dev } of lockedPackages(root)) {
    if (dev !== true || isBundled(name)) shipped.add(`${name}@${version}`);
  }
  const isShipped = (reference: string): boolean => shipped.has(reference);
  return {
    ...bill,
    components: bill.components
      .filter((component) => isShipped(component['bom-ref']))
      // These would mark the bundled packages as tools of development.
      .map((component) => ({ ...component, scope: undefined, properties: undefined })),
    dependencies: bill.dependencies
      .filter(({ ref }) => isShipped(ref))
      .map(({ ref, dependsOn }) => ({ ref, dependsOn: dependsOn.filter(isShipped) })),
  };
}

function isBundled(name: string): boolean {
  return [...IN_PROGRAMS, ...IN_CONSOLE, ...IN_LEVELDB].includes(name);
}

/** Returns a line for each package. Throws if its licences are not all permissive. */
export function licenseList({ components }: Bill): string {
  const rows = components.map(({ name, version, licenses = [] }) => {
    const names = licenses.map(({ expression, license }) => expression ?? license?.id ?? 'unknown');
    const terms = names.join(' AND ') || 'unknown';
    const ids = terms.split(/[()\s]+/).filter((word) => !['', 'AND', 'OR'].includes(word));
    const line = `${`${name}@${version}`.padEnd(50)} ${terms}${isBundled(name) ? ', bundled' : ''}`;
    return { line, isPermitted: ids.every((id) => PERMISSIVE.has(id)) };
  });
  const refused = rows.filter(({ isPermitted }) => !isPermitted).map(({ line }) => line);
  if (refused.length === 0) return [...new Set(rows.map(({ line }) => `${line}\n`))].join('');
  throw new Refusal(
    'these dependencies have a licence that is not known to be permissive',
    refused,
    'replace them, or read the licence and add it to scripts/release/checks.ts',
  );
}
