import { readdirSync, readFileSync } from 'node:fs';
import { setPriority } from 'node:os';
import process from 'node:process';

import type { ClassicLevel } from 'classic-level';

const THREADS = '/proc/self/task';
/** The nice value with which a thread gets a tenth of the CPU time of one that competes with it. */
const NICE = 10;

/**
 * Starts the one thread in which LevelDB compacts all databases of a process, and lowers its
 * priority (docs/decisions/0015). Call it with the first database, which should be empty. It does
 * nothing if the thread runs already, or outside of Linux, where priorities belong to processes.
 */
export async function lowerCompactionPriority(database: ClassicLevel): Promise<void> {
  if (process.platform !== 'linux') return;
  try {
    const before = threads();
    await database.compactRange('', '');
    // LevelDB does not name its thread. Those that other libraries start meanwhile have names.
    const names = new Set(before.values());
    const added = Array.from(threads()).filter(([id, name]) => !before.has(id) && names.has(name));
    if (added.length === 1) setPriority(added[0]![0], NICE);
  } catch {
    // Without /proc, or with a lower priority already, the thread keeps that of the process.
  }
}

/** Returns the names of this process's threads by their ids. */
function threads(): Map<number, string> {
  const ids = readdirSync(THREADS);
  return new Map(ids.map((id) => [Number(id), readFileSync(`${THREADS}/${id}/comm`, 'utf8')]));
}
