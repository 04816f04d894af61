import { setTimeout as pause } from 'node:timers/promises';

import { connect, type OrderedNamespace } from '../../../client/index.js';
import { internals } from '../../../client/internal.js';
import { ClientProcess } from '../../harness/client-process.js';
import type { LocalCluster } from '../../harness/local-cluster.js';
import { type Position, prefixOf, PREFIXES, START } from './digest.js';
import { judge } from './judge.js';
import type { Task as WatcherTask, Watcher } from './watcher.js';
import type { Task as WriterTask, Written } from './writer.js';
import { coverage } from '../coverage.js';

export interface WatchOptions {
  /** Number of transactions. */
  readonly changes: number;
  readonly watchers: number;
  /** Faults, evenly distributed over the changes. */
  readonly faults: number;
}

const SERVERS = 3;
const WRITERS = 8;
const WRITER_PROCESSES = 2;
const WATCHERS_EACH = 10;
/** One watcher in this number watches all keys, the others one prefix each. */
const WATCHES_ALL = 5;
/** One watcher in this number reads slowly. */
const READS_SLOWLY = 7;
const NAMESPACE = 'changes';
const HISTORY = { ms: 7 * 24 * 3_600_000, bytes: 2 ** 40 };
/** Longest time until a killed server is started again. */
const AWAY_MS = 2000;
const POLL_MS = 300;
const READY_MS = 60_000;
/** Every this many kills of servers, a process with watchers is killed, too. */
const KILLS_PER_WATCHER = 2;
/** Number of the fault after which the fourth server joins. */
const JOINS_AFTER = 2;
const TIMEOUT_MS = 60_000;

/** Ten watchers in a process of their own, which may be killed and replaced. */
class Watchers {
  private process: ClientProcess<WatcherTask> | null = null;

  constructor(
    private readonly leader: string,
    /** With their positions when they last reported. */
    public watchers: readonly Watcher[],
  ) {}

  async start(): Promise<void> {
    this.process = new ClientProcess<WatcherTask>(new URL('watcher.js', import.meta.url));
    const { leader, watchers } = this;
    await this.process.ask({ do: 'watch', leader, namespace: NAMESPACE, watchers });
  }

  async ask(what: 'report' | 'hurry'): Promise<void> {
    const positions = await this.process!.ask<Position[]>({ do: what });
    this.watchers = this.watchers.map((watcher, index) => {
      return { ...watcher, position: positions[index]! };
    });
    const broken = positions.find((position) => position.broken !== null);
    if (broken !== undefined) throw new Error(`W1: ${broken.broken}`);
  }

  async kill(): Promise<void> {
    await this.process?.kill();
  }
}

/**
 * Kills servers again and again while clients write and watch, and lets a fourth one join. Some
 * watchers are killed, too, and continue in another process. Throws unless every watcher got every
 * committed transaction of its keys once, whole and in order (W1).
 */
export async function watchUnderKills(
  cluster: LocalCluster,
  { changes, watchers: count, faults: faultCount }: WatchOptions,
  say: (line: string) => void,
): Promise<void> {
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  const leader = cluster.leaderAddress;
  const client = await connect({ addresses: leader, timeoutMs: TIMEOUT_MS });
  await client.admin.namespaces.create(NAMESPACE, { kind: 'ordered', history: HISTORY });
  const space = internals(client.namespace(NAMESPACE, { kind: 'ordered' })).detailed;
  const watchers = Array.from({ length: count }, (_, number): Watcher => {
    const prefix = number % WATCHES_ALL === 0 ? '' : prefixOf(number % PREFIXES);
    return { prefix, isSlow: number % READS_SLOWLY === 0, position: START };
  });
  const groups: Watchers[] = [];
  for (let from = 0; from < count; from += WATCHERS_EACH) {
    groups.push(new Watchers(leader, watchers.slice(from, from + WATCHERS_EACH)));
  }
  const writers = Array.from({ length: WRITER_PROCESSES }, () => {
    return new ClientProcess<WriterTask>(new URL('writer.js', import.meta.url));
  });
  try {
    await Promise.all(groups.map((group) => group.start()));
    const beganMs = performance.now();
    const seconds = (): string => `${((performance.now() - beganMs) / 1000).toFixed(0)} s`;
    const writing = Promise.all(
      writers.map((writer, index) => {
        const all = Array.from({ length: WRITERS }, (_, number) => number);
        return writer.ask<Written[]>({
          leader,
          namespace: NAMESPACE,
          writers: all.filter((number) => number % WRITER_PROCESSES === index),
          transactions: Math.ceil(changes / WRITERS),
        });
      }),
    );
    const isOver = writing.then(() => true);
    // The loop below notices a failure first.
    isOver.catch(() => undefined);
    const faults = new Faults(cluster, groups);
    let fault = 1;
    while (!(await Promise.race([isOver, pause(POLL_MS, false)]))) {
      const revision = await space.revision();
      if (fault > faultCount || revision < (changes * fault) / (faultCount + 1)) continue;
      fault += 1;
      say(`${seconds()}: ${revision} changes, ${await faults.next()}`);
    }
    const written = (await writing).flat();
    say(`${seconds()}: all written`);
    // The writers may outrun the faults. Slow watchers are still reading then.
    for (; fault <= faultCount; fault += 1) say(`${seconds()}: ${await faults.next()}`);
    const upTo = await caughtUp(space, groups);
    say(`${seconds()}: all watchers are at ${upTo}`);
    const { positions, tookEffect } = await judge(space, upTo, written);
    for (const { prefix, position } of groups.flatMap((group) => group.watchers)) {
      const { hash, transactions } = positions.get(prefix)!;
      coverage.count(
        `change in a watch of ${prefix === '' ? 'all keys' : 'a prefix'}`,
        position.transactions,
      );
      if (String(position.hash) === String(hash)) continue;
      const told = `${position.transactions} transactions instead of ${transactions}`;
      throw new Error(`W1: a watcher of "${prefix}" got ${told}, or others`);
    }
    const sum = (of: (one: Written) => number): number =>
      written.reduce((all, one) => all + of(one), 0);
    coverage.count(
      'transaction',
      sum((one) => one.acknowledged),
    );
    say(
      `${upTo - 1} changes: ${sum((one) => one.acknowledged)} acknowledged, ` +
        `${sum((one) => one.unknown.length)} unknown, of which ${tookEffect} took effect; ` +
        `${sum((one) => one.refused)} refused, ${sum((one) => one.failed)} not done. ` +
        `${faults.summary}. Each of ${count} watchers got every change of its keys once, whole ` +
        `and in order; checked after ${seconds()}`,
    );
  } finally {
    await Promise.all([...groups, ...writers].map((one) => one.kill()));
    await client.close();
  }
}

/** Waits until every watcher has got everything. Returns the newest revision. */
async function caughtUp(
  space: Pick<OrderedNamespace, 'revision'>,
  groups: readonly Watchers[],
): Promise<number> {
  for (;;) {
    // A write whose writer gave up may still take effect.
    const revision = await space.revision();
    for (const group of groups) await group.ask('hurry');
    const all = groups.flatMap(({ watchers }) => watchers);
    if (all.every(({ position }) => position.revision === revision)) return revision;
    await pause(POLL_MS);
  }
}

/** Harms one process at a time, so that two servers always have every change. */
class Faults {
  private kills = 0;
  private killedWatchers = 0;

  constructor(
    private readonly cluster: LocalCluster,
    private readonly groups: readonly Watchers[],
  ) {}

  get summary(): string {
    return `${this.kills} kills of servers, ${this.killedWatchers} watchers resumed elsewhere`;
  }

  /** Returns what was done. */
  async next(): Promise<string> {
    for (const group of this.groups) await group.ask('report');
    if (this.kills >= JOINS_AFTER && this.cluster.servers.length === SERVERS) {
      await this.cluster.addServer();
      coverage.count('fault join');
      return 'a server joined';
    }
    const { servers } = this.cluster;
    const victim = servers[Math.floor(Math.random() * servers.length)]!;
    await victim.kill();
    this.kills += 1;
    coverage.count('fault kill of a server');
    await pause(Math.random() * AWAY_MS);
    victim.spawn();
    const group = this.groups[this.kills % this.groups.length]!;
    const alsoWatchers = this.kills % KILLS_PER_WATCHER === 0;
    if (alsoWatchers) {
      await group.kill();
      coverage.count('fault kill of watchers');
      await group.start();
      this.killedWatchers += group.watchers.length;
    }
    await victim.ready(READY_MS);
    return `kill -9 ${victim.name}${alsoWatchers ? ` and ${group.watchers.length} watchers` : ''}`;
  }
}
