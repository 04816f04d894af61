import { setTimeout as pause } from 'node:timers/promises';

import { connect, type KvsClient, type Lock } from '../../client/index.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import { coverage } from './coverage.js';
import { peakBytes } from './fuzz.js';

export interface BacklogOptions {
  /** Time that the open calls of each kind need at their recent rate. */
  readonly seconds: number;
  readonly failover: boolean;
}

const SERVERS = 4;
const MIB = 2 ** 20;
export const BACKLOG_OPTIONS = ['--memory', '256MiB'];
/** What docs/production.md plans for that setting. */
const PLANNED_BYTES = (256 + 1024) * MIB;
const VALUE = 'v'.repeat(100);
const STEP_MS = 100;
/** Most calls of one kind that begin in one step, so that the event loop stays free. */
const STEP_CALLS = 10_000;
const RECENT_MS = 10_000;
const HOT_KEYS = 3;

/** The calls of one kind. */
class Feeder {
  begun = 0;
  ended = 0;
  longestMs = 0;
  /** Values of `ended` in the last `RECENT_MS`. */
  private readonly history = [{ atMs: performance.now(), ended: 0 }];

  constructor(
    readonly name: string,
    private readonly call: (number: number) => Promise<unknown>,
    private readonly failures: Map<string, number>,
  ) {}

  /** Begins calls until the open ones need `ms`; at least one. */
  fill(ms: number): void {
    const { history, ended } = this;
    const atMs = performance.now();
    while (history.length > 1 && history[1]!.atMs < atMs - RECENT_MS) history.shift();
    const rate = (ended - history[0]!.ended) / (atMs - history[0]!.atMs);
    history.push({ atMs, ended });
    const wanted = Math.max(1, Math.round(rate * ms));
    const count = Math.min(STEP_CALLS, wanted - (this.begun - this.ended));
    for (let left = count; left > 0; left -= 1) void this.one(this.begun++);
  }

  private async one(number: number): Promise<void> {
    const beganMs = performance.now();
    try {
      await this.call(number);
      coverage.count(this.name);
    } catch (error) {
      const what = `${this.name}: ${String(error).replaceAll(/\d+[.:][\d.:]+/g, '…')}`;
      this.failures.set(what, (this.failures.get(what) ?? 0) + 1);
    }
    this.longestMs = Math.max(this.longestMs, performance.now() - beganMs);
    this.ended += 1;
  }
}

function callsOf(kvs: KvsClient, lock: Lock): Record<string, (at: number) => Promise<unknown>> {
  return {
    set: (at) => kvs.set(`row/${at % 200_000}`, VALUE),
    get: (at) => kvs.get(`row/${at % 200_000}`),
    'add to a hot key': (at) => kvs.add(`hot/${at % HOT_KEYS}`),
    'update of a hot key': () => kvs.json<number>().update('updated', (sum = 0) => sum + 1),
    setr: (at) => kvs.setr(['a', 'b'].map((side) => ({ key: `pair/${at}${side}`, value: VALUE }))),
    'set under the lock': (at) => kvs.set(`job/${at}`, VALUE, { under: lock }),
  };
}

/**
 * One process calls faster than the cluster serves it, while it scans, watches and holds a lock.
 * Throws if a call fails, the lock or a write is lost, or a server takes too much memory (R3, L1).
 */
export async function backlog(
  cluster: LocalCluster,
  { seconds, failover }: BacklogOptions,
  say: (line: string) => void,
): Promise<void> {
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  await using kvs = await connect(cluster.clientOptions);
  await Promise.all(Array.from({ length: 2000 }, (_, at) => kvs.set(`listed/${at}`, VALUE)));
  const lock = await kvs.lock('job');
  const watch = await kvs.json<number>().watch({ key: 'updated' });
  const failures = new Map<string, number>();
  const feeders = Object.entries(callsOf(kvs, lock)).map(
    ([name, call]) => new Feeder(name, call, failures),
  );
  const [, , adds, updates] = feeders as [Feeder, Feeder, Feeder, Feeder];
  const scan = async (): Promise<void> => {
    let count = 0;
    for await (const _ of kvs.scan({ prefix: 'listed/' })) count += 1;
    if (count !== 2000) throw new Error(`the scan found ${count} keys`);
  };
  const scans = new Feeder('scan', scan, failures);
  const all = [...feeders, scans];
  coverage.expect(...all.map(({ name }) => name), ...(failover ? ['fault kill'] : []));
  const watched: number[] = [];
  const watching = (async () => {
    for await (const { changes } of watch) for (const { value } of changes) watched.push(value!);
  })();

  const { primary } = await kvs.admin.locate('hot/0');
  let victim = failover ? cluster.servers.find(({ listen }) => listen === primary) : undefined;
  const beganMs = performance.now();
  // The backlog grows for `seconds`, and then stays as long.
  for (let passed = 0; passed < 2 * seconds; passed = (performance.now() - beganMs) / 1000) {
    // Slowly at first, because the rate of each kind falls when the cluster is saturated.
    const ms = 1000 * seconds * Math.min(1, passed / seconds) ** 2;
    // The rate of updates keeps falling as the load rises. A quarter of the estimate makes them
    // wait about `seconds`; all of it would exceed the 60 s of the default timeout.
    for (const one of feeders) one.fill(one === updates ? ms / 4 : ms);
    scans.fill(0);
    if (passed > 1.5 * seconds && victim !== undefined) {
      victim.signal('SIGKILL');
      coverage.count('fault kill');
      victim = undefined;
    }
    await pause(STEP_MS);
  }
  while (all.some(({ begun, ended }) => ended < begun)) await pause(STEP_MS);

  for (const { name, ended, longestMs } of all) {
    say(`${name}: ${ended} calls, the longest took ${(longestMs / 1000).toFixed(1)} s`);
  }
  const faults = Array.from(failures, ([what, count]) => `${count} times ${what}`);
  if (!lock.held) faults.push(`the lock was lost: ${lock.signal.reason}`);
  const sums = await kvs
    .json<number>()
    .getr(Array.from({ length: HOT_KEYS }, (_, at) => `hot/${at}`));
  const sum = sums.reduce((total, one) => total + (one?.value ?? 0), 0);
  if (sum !== adds.ended) faults.push(`${adds.ended} additions gave ${sum}`);
  for (let left = 100; left > 0 && watched.length < updates.ended; left -= 1) await pause(STEP_MS);
  if (watched.length !== updates.ended || watched.some((value, at) => value !== at + 1)) {
    faults.push(`the watch saw ${watched.length} of ${updates.ended} updates, or not in order`);
  }
  for (const { name, pid } of cluster.servers.filter(({ alive }) => alive)) {
    say(`${name}: at most ${Math.round(peakBytes(pid) / MIB)} MiB`);
    if (peakBytes(pid) > PLANNED_BYTES) faults.push(`${name} took too much memory`);
  }
  await kvs.close();
  await watching;
  if (faults.length > 0) throw new Error(faults.join('\n'));
}
