// Everything that `make bench` measures. To measure more, add a row.
import { count } from '../../cli/output.js';
import { type Mix, YCSB } from '../../cli/workload/mix.js';
import { BULLMQ } from './bullmq.js';
import { CACHES } from './caches.js';
import { COLD } from './cold.js';
import { type Comparison, comparison } from './comparison.js';
import { ADD_SERVER, DRAIN_SERVER, KILL_PRIMARY, RESTART_SERVER } from './events.js';
import { INTERFACES } from './interfaces.js';
import { LARGE } from './large/beyond-memory.js';
import { CAPACITY } from './large/capacity.js';
import { LARGE_ETCD } from './large/etcd-store.js';
import { MOVES } from './large/moves.js';
import { MIXED, READ, SCAN, transactions, WRITE } from './mixes.js';
import { PACKAGES } from './packages.js';
import { PRODUCTION } from './production/measure.js';
import type { Scenario } from './runner.js';
import { SCALE_OUT } from './scale-out.js';
import { SOCKET_IO } from './socket-io.js';
import type { Load } from './system.js';
import { CALLERS, LIVE_BYTES, VALUES } from './values.js';
import { OUTAGES, WEATHER } from './weather/measure.js';

/** Returns one load for each number of operations in flight. */
function at(mix: Mix, ...inFlight: number[]): Load[] {
  return inFlight.map((n) => ({ name: `${mix.about}, ${count(n)} in flight`, mix, inFlight: n }));
}

const [THREE, FOUR, SIX, ETCD] = ['3 servers', '4 servers', '6 servers', 'etcd'];
const GROWN = [FOUR, SIX];
const LOADED = { mix: WRITE, inFlight: 64, warmUps: 0.5 };
const HOT = { mix: transactions(2), records: 10, sides: GROWN, warmUps: 0.25 };
const CONTENDERS = { mix: WRITE, inFlight: 300, warmUps: 0.5 };
/** The scans come last, because they add records. */
const GROWTH: readonly Load[] = [
  { ...LOADED, name: '`get`', mix: READ, sides: [THREE, SIX] },
  { ...LOADED, name: '`set`', sides: [THREE, ...GROWN] },
  { ...LOADED, name: '`setr` of two keys', mix: transactions(2), warmUps: 1.25 },
  { ...HOT, name: '`setr` among 10 keys, 8 callers', inFlight: 8 },
  { ...HOT, name: '`setr` among 10 keys, 256 callers', inFlight: 256 },
  { ...CONTENDERS, name: 'lock of the library', lock: 'library', sides: GROWN },
  { ...CONTENDERS, name: "lock of etcd's API", lock: 'etcd', sides: [...GROWN, ETCD] },
  {
    ...LOADED,
    name: 'scan of 100 among 1,000,000 keys',
    mix: SCAN,
    records: 1_000_000,
    sides: [THREE, ...GROWN],
  },
];

const COMPARISONS: Readonly<Record<string, Comparison>> = {
  peers: {
    title: 'Few records beside etcd and Redis',
    sides: [{ name: 'kvs' }, { name: 'etcd', peer: 'etcd' }, { name: 'Redis', peer: 'redis' }],
    seconds: 1.5,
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
  millions: {
    // The README states these results.
    title: 'Reads and writes beside etcd',
    sides: [
      { name: 'kvs', records: 1_000_000 },
      { name: ETCD, peer: 'etcd', records: 1_000_000 },
    ],
    // Shorter turns would end before the writes reach the storage engine.
    seconds: 10,
    loads: [{ ...at(READ, 64)[0]!, startsRested: true }, ...at(WRITE, 64)],
  },
  caches: {
    title: 'Cache workloads beside Valkey',
    // Each load brings its own records.
    sides: [
      { name: 'kvs', records: 0 },
      { name: 'Valkey', peer: 'valkey', records: 0 },
    ],
    seconds: 1.5,
    loads: CACHES.map((mix, index) => ({
      name: `${mix.name}: ${mix.about}`,
      mix,
      inFlight: CALLERS,
      records: Math.min(100_000, Math.floor(LIVE_BYTES / mix.valueBytes)),
      startsEmpty: true,
      // Most code is compiled after the first load.
      warmUps: index === 0 ? 1 : 0.25,
    })),
  },
  scans: {
    title: 'Scans',
    sides: [
      { name: 'kvs', records: 1_000_000 },
      { name: ETCD, peer: 'etcd', records: 1_000_000 },
    ],
    seconds: 1.5,
    loads: [{ name: SCAN.about, mix: SCAN, inFlight: CALLERS, startsRested: true }],
  },
  growth: {
    title: 'Transactions across servers',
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
    loads: GROWTH,
  },
  checkout: {
    title: 'Checkouts on one hot key',
    sides: [
      // With the order of calls, the callers of one client would not contend at the servers.
      { name: THREE, clientOptions: { callOrder: false } },
      { name: FOUR, servers: 4, clientOptions: { callOrder: false } },
      { name: ETCD, peer: 'etcd' },
    ],
    loads: [
      { ...LOADED, name: '`setr` with adds', buysWith: 'steps' },
      { ...LOADED, name: '`update` of three keys', buysWith: 'update' },
    ],
  },
  failover: {
    title: 'A server is killed',
    sides: [{ name: '4 servers', servers: 4, records: 100_000 }],
    events: [KILL_PRIMARY, RESTART_SERVER],
  },
  join: {
    title: 'A server joins under load',
    sides: [{ name: '3 servers', records: 1_000_000 }],
    events: [ADD_SERVER, DRAIN_SERVER],
  },
  transactions: {
    title: 'Conflicting transactions',
    // Three servers share one log. With six, a transaction may need two-phase commit.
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
  order: {
    title: 'The order of calls',
    // What it costs that calls on one key keep their order. All callers share one client.
    sides: [
      { name: 'default' },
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
};

export const SCENARIOS: Readonly<Record<string, Scenario>> = {
  ...Object.fromEntries(Object.entries(COMPARISONS).map(([name, one]) => [name, comparison(one)])),
  'scale-out': SCALE_OUT,
  interfaces: INTERFACES,
  bullmq: BULLMQ,
  'socket-io': SOCKET_IO,
  values: VALUES,
  production: PRODUCTION,
  large: LARGE,
  capacity: CAPACITY,
  'large-etcd': LARGE_ETCD,
  cold: COLD,
  weather: WEATHER,
  outages: OUTAGES,
  moves: MOVES,
  packages: PACKAGES,
};
