import { readFileSync } from 'node:fs';

import { connect, type OrderedNamespace } from '../../../client/index.js';
import { ClientProcess, sharedMs } from '../../harness/client-process.js';
import type { LocalCluster } from '../../harness/local-cluster.js';
import { Latencies } from '../../../cli/workload/latencies.js';
import type { Attempt, Taken, Task } from './contender.js';
import { coverage } from '../coverage.js';

export interface LockScenarioOptions {
  readonly processes: number;
  /** Holders that are killed, and as many that are stopped beyond the end of their lease. */
  readonly faults: number;
  readonly ttlMs: number;
}

const SERVERS = 3;
const NAMESPACE = 'locks';
const NAME = 'one';
const QUEUE = `lock/${NAME}/`;
/** Written by each holder under the lock. */
const KEY = 'holder';
const HISTORY = { ms: 3_600_000, bytes: 2 ** 30 };
/** Processes that start at the same time. */
const STARTS_AT_ONCE = 8;
/** Small, because each process does little. */
const NODE_OPTIONS = ['--max-semi-space-size=1', '--max-old-space-size=64'];
const TIMEOUT_MS = 60_000;

interface Contender {
  readonly process: ClientProcess<Task>;
  /** Its first key in the queue. */
  readonly key: string | Uint8Array;
  /** Settles when it has the lock. */
  readonly taken: Promise<Taken | null>;
}

/** What ends the time of a holder. */
type Harm = 'release' | 'kill' | 'stop';

/**
 * Lets many processes queue for one lock, and kills or stops some holders. Throws unless they get
 * it in the order in which they queued, one at a time, and former holders cannot write (L1).
 */
export async function lockQueue(
  cluster: LocalCluster,
  { processes: count, faults, ttlMs }: LockScenarioOptions,
  say: (line: string) => void,
): Promise<void> {
  coverage.expect('lock', 'release', 'set under the lock');
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  const { leaderAddress: leader } = cluster;
  const client = await connect({ addresses: leader, timeoutMs: TIMEOUT_MS });
  const processes: ClientProcess<Task>[] = [];
  try {
    await client.admin.namespaces.create(NAMESPACE, { kind: 'ordered', history: HISTORY });
    const space = client.namespace(NAMESPACE, { kind: 'ordered' });
    const beganMs = performance.now();
    const start = async (): Promise<void> => {
      while (processes.length < count) {
        const one = new ClientProcess<Task>(new URL('contender.js', import.meta.url), NODE_OPTIONS);
        processes.push(one);
        await one.ask({ do: 'connect', leader, namespace: NAMESPACE });
      }
    };
    await Promise.all(Array.from({ length: STARTS_AT_ONCE }, start));
    const queue = await queueUp(space, processes, ttlMs);
    const tookSeconds = ((performance.now() - beganMs) / 1000).toFixed(0);
    say(`${count} processes in the queue after ${tookSeconds} s; ${memoryOf(processes)}`);
    const harmAt = (index: number): Harm => {
      if (index >= 2 * faults) return 'release';
      return index % 2 === 0 ? 'kill' : 'stop';
    };
    await new HandOvers(space, queue, ttlMs, say).run(harmAt);
  } finally {
    await Promise.all(processes.map((one) => one.kill()));
    await client.close();
  }
}

/** Lets the processes ask for the lock one after the other: each when the last one has queued. */
async function queueUp(
  space: OrderedNamespace,
  processes: readonly ClientProcess<Task>[],
  ttlMs: number,
): Promise<Contender[]> {
  const after = await space.revision();
  const queued = await space.watch({ prefix: QUEUE }, { after });
  const contenders: Contender[] = [];
  for (const one of processes) {
    const taken = one.ask<Taken | null>({ do: 'lock', name: NAME, ttlMs });
    // Awaited later.
    taken.catch(() => undefined);
    const { value: change } = await queued.next();
    contenders.push({ process: one, key: change.key, taken });
  }
  await queued.close();
  return contenders;
}

/** Follows the lock from one holder to the next. */
class HandOvers {
  private readonly delays = new Latencies();
  private gaveUp = 0;

  constructor(
    private readonly space: OrderedNamespace,
    private readonly queue: readonly Contender[],
    private readonly ttlMs: number,
    private readonly say: (line: string) => void,
  ) {}

  async run(harmAt: (index: number) => Harm): Promise<void> {
    let letGoMs = 0;
    let harm: Harm = 'release';
    let stopped: Contender | null = null;
    let last: Taken | null = null;
    const holders = this.queue.map(({ taken }) => taken.then(ifHolds, () => ifHolds(null)));
    for (const [index, contender] of this.queue.entries()) {
      const taken = await this.turnOf(index, holders.slice(index + 1));
      if (taken === null) {
        this.gaveUp += 1;
        continue;
      }
      this.check(taken, last, letGoMs, harm);
      await this.write(contender, index);
      if (stopped !== null) await this.resume(stopped);
      stopped = null;
      last = taken;
      harm = harmAt(index - this.gaveUp);
      coverage.count('lock');
      coverage.count(harm === 'release' ? harm : `fault ${harm} of a holder`);
      if (harm === 'release') {
        letGoMs = await contender.process.ask<number>({ do: 'release' });
        continue;
      }
      letGoMs = sharedMs();
      if (harm === 'stop') {
        stopped = contender;
        contender.process.signal('SIGSTOP');
      } else await contender.process.kill();
    }
    const [p50, p99] = [0.5, 0.99].map((share) => this.delays.quantile(share).toFixed(1));
    this.say(
      `${this.queue.length} processes got the lock in the order in which they queued` +
        (this.gaveUp === 0 ? '' : `, ${this.gaveUp} gave up because their lease ended`) +
        `; from a release to the next holder: p50 ${p50} ms, p99 ${p99} ms`,
    );
  }

  /**
   * Waits until process `index` has the lock; null if its lease ended before. Throws if a later
   * process gets the lock, unless that is because this one gave up.
   */
  private async turnOf(
    index: number,
    later: readonly Promise<'overtaken'>[],
  ): Promise<Taken | null> {
    const { taken, key, process: waiter } = this.queue[index]!;
    const first = await Promise.race([taken, ...later]);
    if (first !== 'overtaken') return first;
    // A process that stood still has lost its place, and would queue again at the end.
    if ((await this.space.get(key)) === null) {
      await waiter.kill();
      return null;
    }
    throw new Error(`L1: process ${index} was overtaken in the queue`);
  }

  /** Compares a holder with the one before it. */
  private check(taken: Taken, last: Taken | null, letGoMs: number, harm: Harm): void {
    if (last === null) return;
    const delayMs = taken.tookMs - letGoMs;
    if (taken.token <= last.token) throw new Error('L1: the token did not grow');
    if (delayMs < 0) throw new Error(`L1: two processes had the lock for ${-delayMs} ms`);
    if (harm === 'release') {
      this.delays.add(delayMs);
      return;
    }
    // The lease of the former holder began after it asked for the lock.
    const heldMs = taken.tookMs - last.askedMs;
    if (heldMs < this.ttlMs) throw new Error(`L1: a lease of ${this.ttlMs} ms ended ${heldMs} ms`);
    const what = harm === 'kill' ? 'killed' : 'stopped';
    const times = `${delayMs.toFixed(0)} ms later; the time to live is ${this.ttlMs} ms`;
    this.say(`a holder was ${what}, and the next one had the lock ${times}`);
  }

  private async write(contender: Contender, index: number): Promise<void> {
    const task = { do: 'write', key: KEY, value: `${index}` } as const;
    const { held, refusal } = await contender.process.ask<Attempt>(task);
    if (refusal === '') coverage.count('set under the lock');
    // On a slow machine a holder may have lost its lock already.
    if (held && refusal !== '') throw new Error(`L1: a holder cannot write: ${refusal}`);
  }

  /** Lets a former holder continue, which tries to write after the next one got the lock. */
  private async resume({ process: former }: Contender): Promise<void> {
    former.signal('SIGCONT');
    const task = { do: 'write', key: KEY, value: 'too late' } as const;
    const { held, refusal } = await former.ask<Attempt>(task);
    const value = (await this.space.get(KEY))?.value.toString();
    if (held || refusal !== 'LOCK_LOST' || value === task.value) {
      const what = `held ${held}, refusal "${refusal}", the key has the value ${value}`;
      throw new Error(`L1: a former holder could write: ${what}`);
    }
    this.say('it was resumed: its lock is not held any more, and its write is refused');
  }
}

/** Never settles for a process that gave up. */
function ifHolds(taken: Taken | null): Promise<'overtaken'> {
  return new Promise((resolve) => {
    if (taken !== null) resolve('overtaken');
  });
}

function memoryOf(processes: readonly ClientProcess<Task>[]): string {
  let kibibytes = 0;
  for (const { pid } of processes) {
    const rollup = readFileSync(`/proc/${pid}/smaps_rollup`, 'utf8');
    kibibytes += Number(/^Pss:\s*(\d+)/m.exec(rollup)?.[1] ?? 0);
  }
  return `${(kibibytes / 1024 / processes.length).toFixed(1)} MiB of memory each`;
}
