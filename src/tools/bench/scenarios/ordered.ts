import { setTimeout as pause } from 'node:timers/promises';

import { count } from '../../../cli/output.js';
import { connect, Mode, type OrderedNamespace } from '../../../client/index.js';
import { ClientProcess } from '../../harness/client-process.js';
import type { LocalCluster } from '../../harness/local-cluster.js';
import { Latencies } from '../../../cli/workload/latencies.js';
import { spreadText, threeDigits } from '../compare/page.js';
import { spread } from '../compare/results.js';
import { ClusterSide } from '../growth/sides.js';
import type { Row } from '../growth/kept-rows.js';
import { chosenFrom, rateRow, tableOf } from '../growth/table.js';
import { inTurns, ROUNDS, WARM_ROUNDS } from '../growth/turns.js';
import { cpuMs } from '../lib/cpu.js';
import type { Delays, Rate, Task } from '../ordered/client.js';
import { measureLarge } from '../ordered/large.js';

const CLIENT = new URL('../ordered/client.js', import.meta.url);
const SERVERS = 3;
const RECORDS = 10_000;
const ORDERED = 'ordered';
const HASHED = 'hashed';
const IN_FLIGHT = [64, 1000];
const SCAN = { length: 100, inFlight: 64 } as const;
/** Time in which watchers that begin behind have missed changes. */
const BEHIND_MS = 10_000;
/** Events may be this much later than the last write. */
const EVENTS_MS = 30_000;
const TTL_MS = 10_000;

export interface OrderedOptions {
  /** Names of parts. */
  readonly only: readonly string[];
  /** For each point. */
  readonly seconds: number;
  readonly watchers: number;
  /** Changes per second. */
  readonly changes: number;
  readonly leases: number;
  /** Size of the large namespace; 0: none is filled. */
  readonly records: number;
}

interface Context extends OrderedOptions {
  readonly cluster: LocalCluster;
  readonly space: OrderedNamespace;
  readonly add: (row: Row) => void;
}

/** The parts of the table, in its order. */
const PARTS: Readonly<Record<string, (context: Context) => Promise<void>>> = {
  single: measureSingle,
  scans: measureScans,
  watchers: measureWatchers,
  behind: measureCatchUp,
  leases: measureLeases,
  large: (context) => (context.records > 0 ? measureLarge(context, CLIENT) : Promise.resolve()),
};

export const ORDERED_PARTS = Object.keys(PARTS);

/** Parses a list such as `scans,leases`. */
export function orderedPartsOf(list: string): string[] {
  return chosenFrom(ORDERED_PARTS, list);
}

/**
 * Measures an ordered namespace: reads and writes beside a hashed one, scans, watchers, leases, and
 * a large one if wanted. Prints one table. `note` receives each row when it is measured.
 */
export async function measureOrdered(
  cluster: LocalCluster,
  options: OrderedOptions,
  say: (line: string) => void,
  note: (line: string) => void,
): Promise<void> {
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  const rows: Row[] = [];
  const add = (row: Row): void => {
    rows.push(row);
    note(`${row.what}: ${row.result} (${row.figures})`);
  };
  const client = await connect({ leader: cluster.leaderAddress });
  try {
    await client.admin.createNamespace(HASHED, Mode.Strong);
    const history = { ms: 3_600_000, bytes: 2 ** 30 };
    await client.admin.createNamespace(ORDERED, Mode.Strong, { history });
    const space = await client.ordered(ORDERED);
    const context = { ...options, cluster, space, add };
    for (const part of options.only) await PARTS[part]!(context);
  } finally {
    client.close();
  }
  say(tableOf(rows));
}

/** Starts a process with a client of the namespace. */
async function clientOf({ cluster }: Context): Promise<ClientProcess<Task>> {
  const client = new ClientProcess<Task>(CLIENT);
  await client.ask({ do: 'connect', leader: cluster.leaderAddress, namespace: ORDERED });
  return client;
}

async function measureSingle({ cluster, seconds, add }: Context): Promise<void> {
  const [ordered, hashed] = [
    await ClusterSide.load(cluster, RECORDS, { name: ORDERED, isOrdered: true }),
    await ClusterSide.load(cluster, RECORDS, { name: HASHED, isOrdered: false }),
  ];
  for (const [work, goal] of [
    ['writes', 0.6],
    ['reads', 0.9],
  ] as const) {
    for (const inFlight of IN_FLIGHT) {
      const pair = await inTurns(ordered, hashed, { work, inFlight }, seconds);
      const what = `${work}, ${count(inFlight)} in flight, ordered / hashed (goal: ${goal}×)`;
      add(rateRow(what, 'hashed', pair));
    }
  }
  await Promise.all([ordered.stop(), hashed.stop()]);
}

async function measureScans(context: Context): Promise<void> {
  const { seconds, add } = context;
  const client = await clientOf(context);
  await client.ask({ do: 'fill', from: 0, to: RECORDS });
  for (const asArray of [false, true]) {
    const form = asArray ? '`toArray()`' : '`for await`';
    const rounds = await inRounds(seconds, (forMs) => {
      return client.ask<Rate>({ do: 'scan', records: RECORDS, asArray, ...SCAN, forMs });
    });
    add({
      what:
        `scans of ${SCAN.length} records by one client, ${SCAN.inFlight} in flight, ` +
        `${form} (goal: 20,000 a second)`,
      result: `${textOf(rounds, 'perSecond')} a second`,
      figures: delaysText(rounds),
    });
  }
  await client.kill();
}

async function measureWatchers(context: Context): Promise<void> {
  const { seconds, space, add, watchers: prefixes, changes: perSecond } = context;
  const [writer, watcher] = [await clientOf(context), await clientOf(context)];
  await watcher.ask({ do: 'watch', prefixes, after: await space.revision() });
  const rounds = await inRounds(seconds, async (forMs) => {
    const before = await space.revision();
    const rate = await writer.ask<Rate>({ do: 'change', prefixes, perSecond, forMs });
    const seen = await eventsOf(watcher, (await space.revision()) - before);
    return { ...rate, p50Ms: seen.quantile(0.5), p99Ms: seen.quantile(0.99) };
  });
  add({
    what:
      `from the start of a write to its event: ${count(prefixes)} watchers of separate prefixes, ` +
      `${count(perSecond)} changes a second (goal: p99 100 ms)`,
    result: delaysText(rounds),
    figures: `${textOf(rounds, 'perSecond')} changes a second`,
  });
  await Promise.all([writer.kill(), watcher.kill()]);
}

/** Starts all watchers at a revision that only the store has, as after a long cut. */
async function measureCatchUp(context: Context): Promise<void> {
  const { space, add, watchers: prefixes, changes: perSecond } = context;
  const [writer, watcher] = [await clientOf(context), await clientOf(context)];
  const after = await space.revision();
  await writer.ask({ do: 'change', prefixes, perSecond, forMs: BEHIND_MS });
  const missed = (await space.revision()) - after;
  const beganMs = performance.now();
  await watcher.ask({ do: 'watch', prefixes, after });
  await eventsOf(watcher, missed);
  const seconds = (performance.now() - beganMs) / 1000;
  add({
    what: `${count(prefixes)} watchers begin ${count(missed)} changes behind: up to date after`,
    result: `${seconds.toFixed(1)} s`,
    figures: `${rounded(missed / seconds)} changes a second`,
  });
  await Promise.all([writer.kill(), watcher.kill()]);
}

/** Waits for a number of events, and returns their delays. Throws if the number is another one. */
async function eventsOf(watcher: ClientProcess<Task>, changes: number): Promise<Latencies> {
  const seen = new Latencies();
  const endMs = performance.now() + EVENTS_MS;
  while (seen.count < changes && performance.now() < endMs) {
    seen.merge((await watcher.ask<Delays>({ do: 'delays' })).counts);
    await pause(50);
  }
  if (seen.count !== changes) throw new Error(`${seen.count} events of ${changes} changes`);
  return seen;
}

/** Measures several times, because the speed of the machine changes from second to second. */
async function inRounds(
  seconds: number,
  measure: (forMs: number) => Promise<Rate>,
): Promise<Rate[]> {
  await measure(WARM_ROUNDS * seconds * 1000);
  const rounds: Rate[] = [];
  while (rounds.length < ROUNDS) rounds.push(await measure(seconds * 1000));
  return rounds;
}

/** Compares the CPU time of the servers and the client with that before there were leases. */
async function measureLeases(context: Context): Promise<void> {
  const { cluster, leases, seconds, add } = context;
  const client = await clientOf(context);
  const servers = cluster.daemons.map(({ pid }) => pid);
  // Renewals come in bursts, so whole times to live are measured.
  const forMs = Math.ceil(seconds / (TTL_MS / 1000)) * TTL_MS;
  const shares = async (): Promise<readonly [number, number]> => {
    const before = [cpuMs(servers), cpuMs([client.pid])] as const;
    const beganMs = performance.now();
    await pause(forMs);
    const tookMs = performance.now() - beganMs;
    const [ofServers, ofClient] = [cpuMs(servers) - before[0], cpuMs([client.pid]) - before[1]];
    return [ofServers / tookMs, ofClient / tookMs];
  };
  const idle = await shares();
  await client.ask({ do: 'lease', leases, ttlMs: TTL_MS });
  await pause(TTL_MS / 2);
  const busy = await shares();
  const held = await client.ask<number>({ do: 'held' });
  if (held < leases) throw new Error(`${leases - held} of ${leases} leases have ended`);
  const [ofServers, ofClient] = [busy[0] - idle[0], busy[1] - idle[1]];
  add({
    what:
      `${count(leases)} leases of ${TTL_MS / 1000} s kept alive: share of a core ` +
      '(goal: under 10 %)',
    result: percent(ofServers + ofClient),
    figures:
      `servers ${percent(ofServers)}, client ${percent(ofClient)}; ` +
      `without leases they use ${percent(idle[0] + idle[1])}`,
  });
  await client.kill();
}

function percent(share: number): string {
  return `${(share * 100).toFixed(1)} %`;
}

function rounded(number: number): string {
  return count(Math.round(number));
}

/** Returns the median of the rounds, with the least and the most. */
function textOf(rounds: readonly Rate[], figure: keyof Rate): string {
  const text = figure === 'perSecond' ? rounded : threeDigits;
  return spreadText(spread(rounds.map((round) => round[figure]))!, text, '');
}

function delaysText(rounds: readonly Rate[]): string {
  return `p50 ${textOf(rounds, 'p50Ms')} ms, p99 ${textOf(rounds, 'p99Ms')} ms`;
}
