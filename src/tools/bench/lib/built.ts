import { existsSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';

/** Former paths of moved modules, because `turns` and `profile` also load earlier builds. */
const BEFORE: Readonly<Record<string, string>> = {
  'harness/local-cluster.js': 'cli/local-cluster.js',
  'bench/lib/load-processes.js': 'bench/crew.js',
};

/** Imports a module of a compiled kvs; `directory` holds its `dist`. */
export async function loadBuilt<T>(directory: string, script: string): Promise<T> {
  const dist = resolve(directory, 'dist');
  const place = existsSync(join(dist, script)) ? script : (BEFORE[script] ?? script);
  return (await import(pathToFileURL(join(dist, place)).href)) as T;
}
