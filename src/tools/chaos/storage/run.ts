import { fork } from 'node:child_process';
import { once } from 'node:events';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import process from 'node:process';

import type { Sequence } from '../../../core/common/ids.js';
import { Prng } from '../../checkers/prng.js';
import { coverage } from '../coverage.js';
import type { Progress } from './process.js';

/**
 * How the processes of a store end, and the writes of each. The last one checks what the last kill
 * has left.
 */
const MAIN_STORE = {
  ends: ['kill', 'kill', 'close', 'kill', 'close'],
  least: 500,
  most: 5000,
} as const;
/** The further stores of a seed: see `Model`. */
const NEW_STORES = { count: 6, ends: ['kill', 'close'], least: 50, most: 400 } as const;
/** A process that makes no write durable for this time counts as hung. */
const HUNG_MS = 120_000;
const REACHED = ['put', 'append', 'remove', 'clear', 'checkpoint', 'reclaiming', 'scan', 'fetch'];
const ALSO_REACHED = ['snapshot', 'scrub', 'entry of the log', 'compaction', 'cache miss'];
const OF_COPIES = ['page that bypassed the cache', 'loaded table', 'raw page'];

export interface StorageOptions {
  readonly seed: number;
  readonly seeds: number;
  /** Further seeds follow until this time has passed. */
  readonly seconds: number;
}

/**
 * Runs the real log and engine with very small sizes, through kills and restarts, and compares each
 * answer with a `Map` (compare `db_stress` of RocksDB). The seed determines the sizes and the
 * writes, but not the timing of compactions and kills. Throws at the first difference.
 */
export async function storageAgainstModel(
  directory: string,
  options: StorageOptions,
  say: (line: string) => void,
): Promise<void> {
  coverage.expect(...REACHED, ...ALSO_REACHED, ...OF_COPIES);
  const endMs = performance.now() + 1000 * options.seconds;
  const last = options.seed + options.seeds - 1;
  for (let seed = options.seed; seed <= last || performance.now() < endMs; seed += 1) {
    const random = new Prng(seed).fork('ends');
    let all = 0;
    for (let store: number = NEW_STORES.count; store >= 0; store -= 1) {
      const { ends, least, most } = store === 0 ? MAIN_STORE : NEW_STORES;
      const path = join(directory, `${seed}-${store}`);
      let durable = 0;
      for (const end of ends) {
        const until = durable + random.whole(least, most);
        durable = await runProcess({ path, seed, store, durable, until, end });
        coverage.count(`fault ${end}`);
      }
      all += durable;
      await rm(path, { recursive: true });
    }
    say(`seed ${seed}: ${all} writes agree with the model`);
  }
}

interface Order {
  readonly path: string;
  readonly seed: number;
  readonly store: number;
  /** The last write that an earlier process has reported as durable. */
  readonly durable: Sequence;
  /** The process is killed or closed soon after this write. */
  readonly until: Sequence;
  readonly end: 'kill' | 'close';
}

/** Returns the last write that the process has reported as durable. */
async function runProcess(order: Order): Promise<Sequence> {
  const { path, seed, store, durable, until, end } = order;
  const args = [path, seed, store, durable].map(String);
  const child = fork(join(import.meta.dirname, 'process.js'), args, {
    env: { ...process.env, KVS_TEST_SIZES: String(seed), UV_THREADPOOL_SIZE: '24' },
    serialization: 'advanced',
  });
  let progress: Progress = { durable, counts: new Map(), invalid: new Map() };
  const hung = setTimeout(() => child.kill('SIGTERM'), HUNG_MS);
  child.on('message', (next: Progress) => {
    hung.refresh();
    const isDue = progress.durable < until && next.durable >= until;
    progress = next;
    if (isDue && end === 'close') child.send('close', () => undefined);
    else if (isDue) setTimeout(() => child.kill('SIGKILL'), 50 * Math.random());
  });
  const [code, signal] = await once(child, 'close');
  clearTimeout(hung);
  coverage.add(progress);
  if (end === 'close' ? code === 0 : signal === 'SIGKILL') return progress.durable;
  const command = `node dist/tools/chaos/main.js storage --seed ${seed} --seeds 1`;
  throw new Error(
    `the storage ${signal === 'SIGTERM' ? 'hung' : `failed (${signal ?? code})`} after write ` +
      `${progress.durable}. To repeat: ${command}`,
  );
}
