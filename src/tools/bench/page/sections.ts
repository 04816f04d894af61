// What docs/benchmarks.md shows of each scenario. The notes state no result, so that they stay true
// after a new measurement.
import type { Figure } from '../figures.js';

export interface Section {
  /** What a reader must know to judge the figures, in Markdown. */
  readonly notes: string;
  /** Each has a bar for each side of the rows that match. `name` is that of its files. */
  readonly charts?: readonly { name: string; title: string; figure: Figure; rows?: RegExp }[];
  /** The figures of the table. It has a column for each side, or for each figure if one side. */
  readonly table?: readonly Figure[];
  /** The sides with which kvs is compared. */
  readonly others?: readonly string[];
  /** The figures in which losses are searched. Default: those of the table. */
  readonly compared?: readonly Figure[];
}

/** By the name of the scenario, in the order of the page and of `make bench BENCH=all`. */
export const SECTIONS: Readonly<Record<string, Section>> = {
  peers: {
    notes: `Reads are linearizable and writes are durable. kvs flushes a write on all three
replicas, and etcd on a majority. Redis has \`appendfsync always\`, and \`WAIT 2\` follows each
\`SET\`. The clients of etcd and Redis are written in Go. The library of kvs sends concurrent
operations together. Other languages make one call for each, as h2load does in the unary rows.`,
    charts: [
      { name: 'reads', title: 'Reads', figure: 'perSecond', rows: /reads/ },
      { name: 'writes', title: 'Writes', figure: 'perSecond', rows: /^(?:unary )?writes/ },
    ],
    table: ['perSecond'],
    others: ['etcd', 'Redis'],
    compared: ['perSecond', 'p99Ms'],
  },
  millions: {
    notes: `The same clients use 2,000,000 records, in turns that are long enough to include the
work of the storage engine. The files fit in memory. etcd is restarted before its reads.`,
    table: ['perSecond'],
    others: ['etcd'],
    compared: ['perSecond', 'p99Ms'],
  },
  order: {
    notes: `Calls of one client on one key [keep their order](nodejs.md#the-order-of-calls), so
a read of a hot key waits for the write before it. The skewed loads are YCSB's A and B.`,
    table: ['perSecond'],
    others: ['`callOrder: false`'],
  },
  caches: {
    notes: `Sizes, skew and times to live are those of
[Twitter's cache clusters](https://github.com/twitter/cache-trace) (Yang, Yue and Rashmi, OSDI 2020;
CC BY 4.0), with 32 callers. Valkey is set up as Redis above, with a client in Node.js. Its reads
can return a write that no replica has yet.`,
    table: ['perSecond'],
    others: ['Valkey'],
  },
  values: {
    notes: `32 callers overwrite up to 64 MiB of random values. CPU time includes compaction and
the idle time between turns. Disk figures are those of the fullest replica, and the space in use
leaves out the write-ahead log and the file \`reserve\` of kvs. The file of etcd shrinks only when
an operator defragments it.`,
    table: ['serverMicroseconds', 'writtenPerByte', 'diskPerByte', 'leftPercent'],
    others: ['etcd'],
  },
  overwrites: {
    notes: `One storage engine with 64 MiB of cache overwrites random records among 2,000,000. The
bytes include its compactions, but not the write-ahead log of a server.`,
    table: ['writtenPerWrite'],
  },
  large: {
    notes: `One server has a hard memory limit, which includes the page cache. 256 callers write
random values of 1 KiB in random order. The mixed load has 64 callers: 50 % gets, 45 % sets and 5 %
scans of 10 records. Every answer is checked. The last two rows show the second server.`,
    table: ['perSecond', 'seconds', 'p99Ms', 'longestMs', 'memoryMiB', 'failed'],
  },
  cold: {
    notes: `Each read of a table or a value file is delayed by 1 ms. A server has 64 MiB of memory
for 245 MB of values, which have 4 KiB unless stated. Half of a mixed load are writes. The probe is
another client, which reads and writes cached keys.`,
    table: ['perSecond', 'probeP99Ms', 'blockingReads', 'failed'],
  },
  scans: {
    notes: '32 callers read consecutive keys among 1,000,000, which are hashed in kvs.',
    table: ['serverMicroseconds'],
    others: ['etcd'],
  },
  growth: {
    notes: `Three servers share one log. With more, a \`setr\` may need two-phase commit. All share
the same cores, so the table shows CPU time. Most rows have 100,000 keys and 64 callers with
\`callOrder: false\`; a lock has 300 contenders. etcd has three members.`,
    table: ['serverMicroseconds', 'idleMsPerSecond'],
    others: ['etcd', '3 servers'],
  },
  moves: {
    notes: `A fourth server joins three with 2,000,000 records, and writes its share durably into
its engine. A new replica of Valkey gets all records as one file, and loads it into memory. CPU time
is that of all servers, for the keys and values that move.`,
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
a slow one is taken out. In a turn of 10 s, that one wait decides the p99.`,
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
  backups: {
    notes: `The values are random and have 64 KiB. A plain copy is one request of the same S3
library. A restore downloads the backup twice, because it checks it first. A cut resets the
connection. The memory is that of \`kvs-client\`.`,
    table: ['seconds', 'megabytesPerSecond', 'memoryMiB'],
  },
};
