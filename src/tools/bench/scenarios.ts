// Everything that `make bench` measures, except `values` and `weather`. To measure more, add a row.
import { count } from '../../cli/output.js';
import { RequestKind, type Mix, READS, UPDATES, YCSB } from '../../cli/workload/mix.js';
import { ADD_SERVER, DRAIN_SERVER, KILL_PRIMARY, RESTART_SERVER } from './events.js';
import { IDLE } from './runner.js';
import type { Goal, Load, Scenario } from './scenario.js';

const UNIFORM = { by: 'zipf', exponent: 0 } as const;
const READ: Mix = { ...READS, about: 'reads', skew: UNIFORM };
export const WRITE: Mix = { ...UPDATES, about: 'writes', skew: UNIFORM };
const MIXED: Mix = { ...YCSB[0]!, about: 'half reads, half writes', skew: UNIFORM };
export const SCAN: Mix = {
  ...READ,
  about: 'scans of 100 records',
  shares: [[RequestKind.Scan, 1]],
};

const ADD: Mix = { ...WRITE, about: 'adds', shares: [[RequestKind.Add, 1]] };

function transactions(keys: number): Mix {
  const about = `transactions of ${keys} writes`;
  return { ...WRITE, about, shares: [[RequestKind.Transaction, 1]], transactionKeys: keys };
}

/** Returns one load for each number of operations in flight. */
function at(mix: Mix, ...inFlight: number[]): Load[] {
  return inFlight.map((n) => ({ name: `${mix.about}, ${count(n)} in flight`, mix, inFlight: n }));
}

const [THREE, FOUR, SIX, ETCD] = ['3 servers', '4 servers', '6 servers', 'etcd'];
const GROWN = [FOUR, SIX];
const BUSY = { mix: WRITE, inFlight: 64, warmUps: 0.5 };
const HOT = { mix: transactions(2), records: 10, sides: GROWN, warmUps: 0.25 };
const CONTENDERS = { mix: WRITE, inFlight: 300, warmUps: 0.5 };
/** The scans come last, because they add records. */
const GROWTH = {
  get: { ...BUSY, name: '`get`', mix: READ, sides: [THREE, SIX] },
  set: { ...BUSY, name: '`set`', sides: [THREE, ...GROWN] },
  setr: { ...BUSY, name: '`setr` of two keys', mix: transactions(2), warmUps: 1.25 },
  few: { ...HOT, name: 'the same on 10 keys, 8 callers', inFlight: 8 },
  many: { ...HOT, name: 'the same on 10 keys, 256 callers', inFlight: 256 },
  lock: { ...CONTENDERS, name: 'lock of the library', lock: 'library', sides: GROWN },
  etcdLock: { ...CONTENDERS, name: "lock of etcd's API", lock: 'etcd', sides: [...GROWN, ETCD] },
  scan: {
    ...BUSY,
    name: 'scan of 100 among 1,000,000 keys',
    mix: SCAN,
    records: 1_000_000,
    sides: [THREE, ...GROWN],
  },
} as const satisfies Record<string, Load>;

function cpuGoal(about: string, row: string, over: Goal['over'], most: number): Goal {
  return { about, row, over, figure: 'serverMicroseconds', sides: GROWN, bound: ['at most', most] };
}

function growthGoals({ set, setr, few, many, scan, lock, etcdLock }: typeof GROWTH): Goal[] {
  const ofEtcd = { row: etcdLock.name, side: ETCD };
  return [
    cpuGoal('CPU of a `setr` ÷ two `set`, µs', setr.name, { row: set.name, times: 2 }, 2.5),
    cpuGoal('CPU of a `setr` ÷ etcd, µs', setr.name, { side: ETCD }, 1),
    {
      about: '10 keys: commits/s with 256 callers ÷ with 8',
      row: many.name,
      over: { row: few.name },
      figure: 'perSecond',
      sides: GROWN,
      bound: ['at least', 1],
    },
    cpuGoal('CPU of a scan ÷ three servers, µs', scan.name, { side: THREE }, 2),
    cpuGoal('CPU of a contender, library ÷ etcd, µs', lock.name, ofEtcd, 1),
    cpuGoal("CPU of a contender, etcd's API ÷ etcd, µs", etcdLock.name, ofEtcd, 1),
    {
      ...cpuGoal('CPU of an idle server ÷ etcd, ms/s', IDLE.row, { side: ETCD }, 2),
      figure: 'idleMsPerSecond',
    },
  ];
}

export const SCENARIOS: Readonly<Record<string, Scenario>> = {
  peers: {
    title: 'Beside etcd and Redis',
    notes: `Reads are linearizable and writes are durable. Each system has three members.

- **kvs** flushes a write on all three replicas before it answers. Its library sends concurrent
  operations together in one frame. Clients in other languages make one call for each operation:
  see the unary rows, where the same client (h2load, one key) calls kvs and etcd.
- **etcd** has default settings, and flushes on a majority. Its own client in Go calls the leader.
- **Redis** has \`appendfsync always\`, and neither snapshots nor rewrites. A client in Go sends
  \`SET\` and \`WAIT 2\` together. \`WAIT\` confirms that the replicas have received the write, not
  that they have flushed it.`,
    sides: [{ name: 'kvs' }, { name: 'etcd', peer: 'etcd' }, { name: 'Redis', peer: 'redis' }],
    // Reads come first, because after many writes etcd's reads cost more until it is restarted.
    loads: [
      ...at(READ, 1000, 64, 1),
      { name: 'unary reads, 64 in flight', mix: READ, inFlight: 64, isUnary: true },
      ...at(WRITE, 1000, 64, 1),
      {
        name: 'writes, 64 clients in 16 processes',
        mix: WRITE,
        inFlight: 64,
        clients: 64,
        processes: 16,
      },
      { name: 'unary writes, 64 in flight', mix: WRITE, inFlight: 64, isUnary: true },
      ...at(transactions(64), 16),
    ],
  },
  growth: {
    title: 'Six servers beside three',
    notes: `Three servers share one log. With more, a \`setr\` may need two-phase commit. All
servers share the cores of one machine, so compare CPU time, not throughput. Unless a row says
otherwise, there are 100,000 keys and 64 callers. They share one client with \`callOrder: false\`,
so that they contend as those of many processes do. It has the default timeout.

- **etcd** has three members. For a \`setr\` it gets a transaction of two puts.
- **Locks.** 300 contenders ask for one lock at once, each with its own lease, and release it as
  soon as they have it. An operation is one contender. With etcd's API they use all servers.
- **Idle** servers are measured first, with 100 records, when the scrub rests. Only this figure
  leaves out the view leader.`,
    sides: [
      ...[3, 4, 6].map((servers) => ({
        name: `${servers} servers`,
        servers,
        records: 100_000,
        clientOptions: { callOrder: false, timeoutMs: 5000 },
      })),
      { name: ETCD, peer: 'etcd', records: 100_000 },
    ],
    seconds: 1.5,
    hasIdleRow: true,
    loads: Object.values(GROWTH),
    goals: growthGoals(GROWTH),
  },
  failover: {
    title: 'A server is killed',
    notes: 'The cluster has 100,000 records.',
    sides: [{ name: '4 servers', servers: 4, records: 100_000 }],
    events: [KILL_PRIMARY, RESTART_SERVER],
  },
  join: {
    title: 'A server joins a million records',
    sides: [{ name: '3 servers', records: 1_000_000 }],
    events: [ADD_SERVER, DRAIN_SERVER],
  },
  servers: {
    title: 'More servers',
    notes: 'All servers share the cores of one machine, so compare CPU time, not throughput.',
    sides: [3, 6, 9].map((servers) => ({ name: `${servers} servers`, servers })),
    loads: at(MIXED, 1000, 64),
  },
  records: {
    title: 'More records',
    sides: [{ name: '1,000,000 records', records: 1_000_000 }, { name: '10,000 records' }],
    loads: [...at(READ, 1000), ...at(WRITE, 1000)],
  },
  transactions: {
    title: 'Conflicting transactions',
    notes: 'Three servers share one log. With six, a transaction may need two-phase commit.',
    sides: [3, 6].map((servers) => ({ name: `${servers} servers`, servers })),
    loads: [
      ...at(transactions(2), 64, 1),
      { name: 'the same on 4 keys, 64 in flight', mix: transactions(2), inFlight: 64, records: 4 },
    ],
  },
  ordered: {
    title: 'Ordered namespaces',
    sides: [{ name: 'ordered', namespace: 'ordered' }, { name: 'hashed' }],
    loads: [...at(READ, 64), ...at(SCAN, 64), ...at(WRITE, 1000, 64)],
  },
  causal: {
    title: 'Causal namespaces',
    sides: [{ name: 'causal', namespace: 'causal' }, { name: 'strong' }],
    loads: [{ name: 'writes, 64 clients', mix: WRITE, inFlight: 64, clients: 64 }, ...at(WRITE, 1)],
  },
  hot: {
    title: 'One hot key',
    notes: 'The CPU time of an operation must not grow with the number in flight.',
    sides: [{ name: 'ordered', namespace: 'ordered' }, { name: 'hashed' }],
    loads: [
      ...at(ADD, 100, 500, 2000),
      { name: 'adds, 500 clients', mix: ADD, inFlight: 500, clients: 500 },
      ...at(WRITE, 500),
    ].map((load) => ({ ...load, records: 1 })),
  },
  order: {
    title: 'The order of calls',
    notes: 'What it costs that calls on one key keep their order. All callers share one client.',
    sides: [
      { name: 'in order' },
      { name: '`callOrder: false`', clientOptions: { callOrder: false } },
    ],
    loads: [
      ...YCSB.slice(0, 2).flatMap((mix) => at({ ...mix, about: `Zipf, ${mix.about}` }, 64)),
      ...at({ ...MIXED, about: `uniform, ${YCSB[0]!.about}` }, 64),
    ],
  },
  tls: {
    title: 'TLS',
    sides: [{ name: 'TLS', hasTls: true }, { name: 'plain' }],
    loads: [...at(READ, 64), ...at(WRITE, 64)],
  },
  ycsb: {
    title: 'The workloads of YCSB',
    notes: 'Keys are drawn with the skew that YCSB defines. 64 operations are in flight.',
    sides: [{ name: 'kvs' }],
    loads: YCSB.map((mix) => ({ name: `${mix.name}: ${mix.about}`, mix, inFlight: 64 })),
  },
};
