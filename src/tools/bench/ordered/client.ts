// Clients of an ordered namespace, in a process of their own. Run by the scenario `ordered`.
import { setTimeout as pause } from 'node:timers/promises';

import { connect, type Lease, type OrderedNamespace } from '../../../client/index.js';
import { serveTasks, sharedMs } from '../../harness/client-process.js';
import { type Counts, Latencies } from '../../../cli/workload/latencies.js';
import { textOf } from '../lib/texts.js';

export type Task =
  | { readonly do: 'connect'; readonly leader: string; readonly namespace: string }
  /** Writes the records `from` to `to` − 1, several in a transaction. */
  | { readonly do: 'fill'; readonly from: number; readonly to: number }
  /** Scans `length` records from random keys on. Answers with a `Rate`. */
  | {
      readonly do: 'scan';
      readonly records: number;
      readonly length: number;
      readonly inFlight: number;
      /** True: `toArray()`; false: `for await`. */
      readonly asArray: boolean;
      readonly forMs: number;
    }
  /** Watches each prefix on its own after a revision. */
  | { readonly do: 'watch'; readonly prefixes: number; readonly after: number }
  /** Answers with the `Delays` since the last time, and begins to count anew. */
  | { readonly do: 'delays' }
  /** Begins `perSecond` writes a second below random prefixes. Answers with a `Rate`. */
  | {
      readonly do: 'change';
      readonly prefixes: number;
      readonly perSecond: number;
      readonly forMs: number;
    }
  /** Takes leases, which are kept alive until the process ends. */
  | { readonly do: 'lease'; readonly leases: number; readonly ttlMs: number }
  /** Answers with the number of leases that are still held. */
  | { readonly do: 'held' };

export interface Rate {
  readonly perSecond: number;
  readonly p50Ms: number;
  readonly p99Ms: number;
}

/** From the start of a write in one process to its event in another one. */
export interface Delays {
  readonly events: number;
  readonly counts: Counts;
}

const TIMEOUT_MS = 60_000;
const VALUE_BYTES = 128;
/** Records of one transaction, and transactions in flight, while records are loaded. */
const FILL = { records: 100, inFlight: 4 } as const;
const GRANTS_AT_ONCE = 256;
/** Changed keys below each prefix. */
const KEYS = 10;
/** Writes in flight at most. Beyond it, the next ones begin late. */
const MOST_IN_FLIGHT = 2000;

let space: OrderedNamespace;
let delays = new Latencies();
const leases: Lease[] = [];

function keyOf(record: number): string {
  return `record/${String(record).padStart(9, '0')}`;
}

function prefixOf(prefix: number): string {
  return `watched/${String(prefix).padStart(6, '0')}/`;
}

/** Runs `work` in several loops until it returns false. */
async function inLoops(loops: number, work: () => Promise<boolean>): Promise<void> {
  const loop = async (): Promise<void> => {
    while (await work());
  };
  await Promise.all(Array.from({ length: loops }, loop));
}

async function fill(from: number, to: number): Promise<void> {
  let next = from;
  await inLoops(FILL.inFlight, async () => {
    const length = Math.min(FILL.records, to - next);
    if (length <= 0) return false;
    const first = next;
    next += length;
    const puts = Array.from({ length }, (_, at) => {
      const value = textOf(`${first + at} `, VALUE_BYTES);
      return { set: keyOf(first + at), value };
    });
    await space.transact({ do: puts });
    return true;
  });
}

async function scan(task: Task & { do: 'scan' }): Promise<Rate> {
  const { records, length, inFlight, asArray, forMs } = task;
  const latencies = new Latencies();
  const beganMs = performance.now();
  await inLoops(inFlight, async () => {
    const startMs = performance.now();
    if (startMs - beganMs > forMs) return false;
    const start = keyOf(Math.floor(Math.random() * Math.max(1, records - length)));
    let found = 0;
    const all = space.scan({ start, limit: length });
    if (asArray) for (const { key } of await all.toArray()) found += Math.sign(key.length);
    else for await (const { key } of all) found += Math.sign(key.length);
    if (found < Math.min(length, records)) throw new Error(`a scan found ${found} records`);
    latencies.add(performance.now() - startMs);
    return true;
  });
  return rateOf(latencies, beganMs);
}

function rateOf(latencies: Latencies, beganMs: number): Rate {
  return {
    perSecond: (latencies.count / (performance.now() - beganMs)) * 1000,
    p50Ms: latencies.quantile(0.5),
    p99Ms: latencies.quantile(0.99),
  };
}

async function watch(prefix: number, after: number): Promise<void> {
  for await (const { changes } of space.watch({ prefix: prefixOf(prefix) }, { after })) {
    const nowMs = sharedMs();
    for (const change of changes) {
      if ('value' in change) delays.add(nowMs - change.value.readDoubleBE(0));
    }
  }
}

/** Open loop. The time of a write is in its value. */
async function load({ prefixes, perSecond, forMs }: Task & { do: 'change' }): Promise<Rate> {
  const latencies = new Latencies();
  const failures: unknown[] = [];
  const open = new Set<number>();
  const write = async (number: number): Promise<void> => {
    const startMs = sharedMs();
    const value = Buffer.alloc(VALUE_BYTES);
    value.writeDoubleBE(startMs);
    open.add(number);
    try {
      await space.set(`${prefixOf(number % prefixes)}${number % KEYS}`, value);
      latencies.add(sharedMs() - startMs);
    } catch (error) {
      failures.push(error);
    }
    open.delete(number);
  };
  const beganMs = performance.now();
  for (let begun = 0; performance.now() - beganMs < forMs || open.size > 0;) {
    const passedMs = performance.now() - beganMs;
    const due = passedMs < forMs ? Math.floor((passedMs * perSecond) / 1000) : 0;
    while (begun < due && open.size < MOST_IN_FLIGHT) void write(begun++);
    await pause(1);
  }
  if (failures.length > 0) throw new Error(`${failures.length} writes failed: ${failures[0]}`);
  return rateOf(latencies, beganMs);
}

async function take(count: number, ttlMs: number): Promise<void> {
  let left = count;
  await inLoops(GRANTS_AT_ONCE, async () => {
    if (left <= 0) return false;
    left -= 1;
    leases.push(await space.lease(ttlMs));
    return true;
  });
}

serveTasks(async (task: Task) => {
  switch (task.do) {
    case 'connect': {
      const client = await connect({ leader: task.leader, timeoutMs: TIMEOUT_MS });
      space = await client.ordered(task.namespace);
      return null;
    }
    case 'fill':
      await fill(task.from, task.to);
      return null;
    case 'scan':
      return { ...(await scan(task)) };
    case 'watch':
      for (let prefix = 0; prefix < task.prefixes; prefix += 1) void watch(prefix, task.after);
      return null;
    case 'delays': {
      const { count: events } = delays;
      const counts = delays.toCounts();
      delays = new Latencies();
      return { events, counts };
    }
    case 'change':
      return { ...(await load(task)) };
    case 'lease':
      await take(task.leases, task.ttlMs);
      return null;
    case 'held':
      return leases.filter(({ held }) => held).length;
  }
});
