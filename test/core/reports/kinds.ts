import { readFileSync } from 'node:fs';

/** Returns the kinds in the table of a renderer, which the compiler keeps equal to their union. */
export function kindsIn(file: string): string[] {
  const source = readFileSync(
    new URL(`../../../src/core/reports/${file}`, import.meta.url),
    'utf8',
  );
  const [table] = /^const TEXTS\b[^]*?^\};/m.exec(source)!;
  return Array.from(table.matchAll(/^ {2}'?([a-z-]+)'?:/gm), ([, kind]) => kind!).toSorted();
}
