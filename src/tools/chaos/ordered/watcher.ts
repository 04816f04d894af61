// Watchers of an ordered namespace, in a process of their own. Run by `watch.ts`.
import { setTimeout as pause } from 'node:timers/promises';

import { connect } from '../../../client/index.js';
import { internals } from '../../../client/internal.js';
import { serveTasks } from '../../harness/client-process.js';
import { advanced, type Position } from './digest.js';

export interface Watcher {
  readonly prefix: string;
  /** True if it pauses again and again until it is told to hurry. */
  readonly isSlow: boolean;
  readonly position: Position;
}

export type Task =
  /** Begins to watch, each watcher from its position on. */
  | {
      readonly do: 'watch';
      readonly leader: string;
      readonly namespace: string;
      readonly watchers: readonly Watcher[];
    }
  /** Answers with the `Position` of each watcher. */
  | { readonly do: 'report' }
  | { readonly do: 'hurry' };

const TIMEOUT_MS = 60_000;
const PROGRESS_MS = 1000;
/** Transactions after which a slow watcher pauses, and for how long. */
const SLOW = { transactions: 500, ms: 500 } as const;

const positions: Position[] = [];
let mayPause = true;

async function watch({ leader, namespace, watchers }: Task & { do: 'watch' }): Promise<void> {
  const client = await connect({ addresses: leader, timeoutMs: TIMEOUT_MS });
  const space = internals(client.namespace(namespace, { kind: 'ordered' })).detailed;
  const follow = async ({ prefix, isSlow, position }: Watcher, index: number): Promise<void> => {
    const options = { after: position.revision, progressMs: PROGRESS_MS };
    for await (const element of await space.watch({ prefix }, options)) {
      const next = advanced(positions[index]!, prefix, element);
      positions[index] = next;
      const isDue = isSlow && next.transactions % SLOW.transactions === 0;
      if (isDue && mayPause && element.changes.length > 0) await pause(SLOW.ms);
    }
  };
  for (const [index, watcher] of watchers.entries()) {
    positions.push(watcher.position);
    follow(watcher, index).catch((error: unknown) => {
      positions[index] = { ...positions[index]!, broken: String(error) };
    });
  }
}

serveTasks(async (task: Task) => {
  if (task.do === 'watch') await watch(task);
  if (task.do === 'hurry') mayPause = false;
  return positions;
});
