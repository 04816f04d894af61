import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';

import { LocalCluster, type LocalClusterOptions } from './local-cluster.js';

/** Returns a new cluster that is not started yet. */
export type NewCluster = (options?: Omit<LocalClusterOptions, 'directory'>) => LocalCluster;

const REMOVALS = 10;
const EXIT_INTERRUPTED = 130;

/**
 * Calls `listener` after Ctrl-C, SIGTERM or a closed terminal. The listener stays, so that a second
 * signal does not end the cleanup.
 */
export function onInterrupt(listener: () => void): void {
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, listener);
}

/** Makes an interruption run the exit listeners, which stop the servers. */
export function exitOnInterrupt(): void {
  onInterrupt(() => process.exit(EXIT_INTERRUPTED));
}

/**
 * Removes a directory in an exit listener, which cannot wait for killed processes. They may still
 * create a file, and the retries of `rmSync` do not list the directory again.
 */
export function removeAtExit(directory: string): void {
  for (let attempt = 1; ; attempt += 1) {
    try {
      rmSync(directory, { recursive: true, force: true });
      return;
    } catch (error) {
      if (attempt === REMOVALS) throw error;
    }
  }
}

/**
 * Runs `work` with new clusters in a temporary directory. Afterwards kills them, waits until every
 * process has ended, and only then removes the directory, because a running server creates files.
 * Also cleans up if this process exits early.
 *
 * With `onKept`, the directory stays unless `work` succeeds, and `onKept` receives its path. With
 * `alwaysKeeps` it also stays after a success.
 */
export async function withClusters<T>(
  work: (create: NewCluster, directory: string) => Promise<T>,
  onKept?: (directory: string) => void,
  alwaysKeeps = false,
): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'kvs-clusters-'));
  const clusters: LocalCluster[] = [];
  const create: NewCluster = (options) => {
    const own = join(directory, String(clusters.length + 1));
    const cluster = new LocalCluster({ ...options, directory: own });
    clusters.push(cluster);
    return cluster;
  };
  const atExit = (): void => {
    for (const { daemons } of clusters) for (const daemon of daemons) daemon.signal('SIGKILL');
    if (onKept === undefined) removeAtExit(directory);
    else onKept(directory);
  };
  process.once('exit', atExit);
  let isKept = true;
  try {
    const result = await work(create, directory);
    isKept = alwaysKeeps;
    return result;
  } finally {
    await Promise.all(clusters.map((cluster) => cluster.killAll()));
    process.off('exit', atExit);
    if (!isKept || onKept === undefined) rmSync(directory, { recursive: true, force: true });
    else onKept(directory);
  }
}
