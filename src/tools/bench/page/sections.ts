// What docs/benchmarks.md shows of each scenario. The notes state no result, so that they stay true
// after a new measurement.
import type { Figure } from '../figures.js';

export interface Section {
  /** What a reader must know to judge the figures, in Markdown. */
  readonly notes: string;
  /** Each has a bar for each side of the rows that match. */
  readonly charts?: readonly {
    /** The name of its files. */
    name: string;
    title: string;
    figure: Figure;
    rows?: RegExp;
    /** True if the bars of a row are divided by its first one. */
    isRelative?: boolean;
  }[];
  /** The figures of the table. It has a column for each side, or for each figure if one side. */
  readonly table?: readonly Figure[];
  /** The rows that the table leaves out. */
  readonly omitted?: RegExp;
  /** The sides with which kvs is compared. */
  readonly others?: readonly string[];
  /** The figures in which losses are searched. Default: those of the table. */
  readonly compared?: readonly Figure[];
}

/** What kvs is for. The page shows these before the losses. */
export const LEADING: Readonly<Record<string, Section>> = {
  'scale-out': {
    notes: `These are peak rates, with 1,024 callers for each server. One machine stands for
several: each server's event loop is limited to 0.15 of a core, or 0.1 for reads, so only the ratios
apply to real machines. A \`setr\` writes two keys, which are random or share a
[hash tag](nodejs.md#hash-tags). The reads are measured after each team has
[shared the role](placement.md#teams) of its primary.`,
    charts: [
      {
        name: 'growth',
        title: 'Throughput as a multiple of 3 servers',
        figure: 'perSecond',
        isRelative: true,
      },
    ],
    table: ['perSecond'],
    others: ['3 servers'],
    compared: ['perSecond'],
  },
  join: {
    notes: `A fourth server joins three, and leaves again. Meanwhile a client starts 1,000
operations per second, and checks every read.`,
    table: ['seconds', 'p50Ms', 'p99Ms', 'longestMs', 'failed'],
  },
  growth: {
    notes: `On more than three servers, a \`setr\` may need two-phase commit, which costs CPU time.
Most rows have 100,000 keys and 64 callers with \`callOrder: false\`. A lock has 300 contenders.
The idle clusters are in their first minutes.`,
    table: ['serverMicroseconds', 'idleMsPerSecond'],
    others: ['etcd', '3 servers'],
  },
  large: {
    notes: `One server has a hard memory limit, which includes the page cache. 256 callers write
random values of 1 KiB in random order. The mixed load has 64 callers: 50 % gets, 45 % sets and 5 %
scans of 10 records. Every answer is checked. The last two rows show the second server.`,
    omitted: /^write up to [235689] GB|^[\d.]+ GB: /,
    table: ['perSecond', 'seconds', 'p99Ms', 'longestMs', 'memoryMiB', 'failed'],
  },
  millions: {
    notes: `Reads are linearizable and writes are durable: kvs flushes on all three replicas, and
etcd on a majority. The library of kvs sends concurrent operations together. etcd has its Go client,
and is restarted before its reads. The files fit in memory.`,
    table: ['perSecond'],
    others: ['etcd'],
    compared: ['perSecond', 'p99Ms'],
  },
};

/** By the name of the scenario, in the order of the page and of `make bench BENCH=all`. */
export const SECTIONS: Readonly<Record<string, Section>> = {
  ...LEADING,
  checkout: {
    notes: `64 callers with \`callOrder: false\` each take an item from one stock, debit a balance
and write an order, without hash tags. The totals are checked. In both rows, etcd has the STM of its
Go client, which prefetches the keys. Updates commit one after the other, and on four servers each
needs the rounds of replication of a two-phase commit.`,
    table: ['perSecond', 'p99Ms'],
    others: ['etcd'],
  },
  caches: {
    notes: `Sizes, skew and times to live are those of
[Twitter's cache clusters](https://github.com/twitter/cache-trace) (Yang, Yue and Rashmi, OSDI 2020;
CC BY 4.0), with 32 callers. Valkey has \`appendfsync always\`, two replicas for which each write
waits, and a client in Node.js. Its reads can return a write that no replica has yet.`,
    table: ['perSecond'],
    others: ['Valkey'],
  },
  interfaces: {
    notes: `One caller at a time. The CPU time is that of the caller and all daemons, and in the
first three rows that of the command. Each row names its peer after the colon. Valkey has
\`appendfsync always\` and two replicas, for which each write waits.

Starts are spent on loading code and starting processes. Bulk commands and \`getMany\` pay for the
work on each record, and a large value is checked and written twice on each replica.
Among more keys, a get and a set cost the same. A short scan costs more once the records are in
LevelDB, because it opens an iterator and reads on another thread. A small restore runs mostly
unoptimised code, and a \`getr\` of keys on several servers has to wake each of them.`,
    table: ['cpuMs'],
    others: ['peer'],
  },
  bullmq: {
    notes: `Each worker process has a concurrency of 16, and runs empty jobs of 100 bytes from a
backlog. Each must run exactly once. For the p50, another process adds single jobs for an idle
worker. PostgreSQL is one server that flushes each commit. Valkey has \`appendfsync always\` and two
replicas, for which BullMQ does not wait.`,
    table: ['perSecond', 'p50Ms'],
    others: ['PostgreSQL', 'Valkey'],
  },
  'socket-io': {
    notes: `One Socket.IO server broadcasts 100 bytes to a client of another one, in one process.
kvs delivers a message when three servers have flushed it. Valkey has \`appendfsync always\` and two
replicas, for which its adapter does not wait.`,
    table: ['perSecond', 'p50Ms'],
    others: ['Valkey'],
  },
  scans: {
    notes: '32 callers read consecutive keys among 1,000,000, which are hashed in kvs.',
    table: ['serverMicroseconds'],
    others: ['etcd'],
  },
  moves: {
    notes: `A fourth server joins three with 2,000,000 records, and stores its share durably. A new
replica of Valkey loads all records from one file into memory. CPU time is that of all servers.
Both cores are busy: kvs decompresses, verifies, counts and compresses each record.`,
    table: ['cpuMsPerMegabyte', 'megabytesPerSecond'],
    others: ['Valkey'],
  },
  production: {
    notes: `Both systems hold 100,000 pods of 1 to 4 KiB, and are called through etcd's API with
TLS. A server of kvs may use 2 GiB; etcd has no limit. Meanwhile a probe sends small requests every
50 ms, which fail after 5 s.`,
    charts: [{ name: 'kubernetes', title: 'Heavy requests', figure: 'seconds', rows: /^(?!idle)/ }],
    others: ['etcd'],
    compared: ['seconds', 'cpuSeconds', 'probeP99Ms', 'memoryMiB'],
  },
  weather: {
    notes: `A client starts 200 writes and 200 reads per second, whether or not earlier ones have
ended, and checks every read. For etcd, the primary is its leader. Its client here repeats writes at
a new leader, which etcd's own client does not. kvs commits on all replicas, so writes wait until
a slow one is taken out. A replica whose delays are below \`--slow-after\` stays.`,
    charts: [{ name: 'faults', title: 'All operations', figure: 'longestMs' }],
    table: ['writeP99Ms'],
    others: ['etcd'],
    compared: ['writeP99Ms', 'readP99Ms', 'longestMs'],
  },
  outages: {
    notes: `The same load runs on three network namespaces, each with a server and a view leader. In
turns, one is killed or cut off. In the first row it may also have the leader of the view's etcd.`,
    table: ['writeP99Ms', 'longestMs', 'withoutEtcdLeaderMs', 'failed'],
  },
};
