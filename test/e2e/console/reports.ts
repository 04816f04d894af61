// Answers of the console's calls for clusters that are too large to start in a test.
import type { CallAnswer, ClusterReport, LoadPoint } from '../../../src/console/protocol.js';
import { reasonOf } from '../../../src/core/reports/event-texts.js';
import { explain } from '../../../src/core/reports/problem-texts.js';

const BUCKETS = 2048;
const NOW_MS = Date.now();

export type Situation = 'healthy' | 'down' | 'moving';
type Read = 'cluster' | 'epochs' | 'load' | 'clients' | 'preview';
export type Answers = { readonly [Name in Read]: CallAnswer<Name> };

/** `size` is a multiple of 3, one third in each zone. The last server is down, or receives data. */
export function answersOf(size: number, situation: Situation): Answers {
  const ordinals = Array.from({ length: size }, (_, at) => at + 1);
  const lacking = situation === 'healthy' ? 0 : size;
  const sets = size / 3;
  const buckets = Array.from({ length: BUCKETS }, (_, at) => at);
  const logs = Array.from({ length: sets }, (_, set) => {
    const target = ordinals.slice(3 * set, 3 * set + 3);
    const replicas = target.filter((one) => one !== lacking);
    return { buckets: buckets.filter((one) => one % sets === set), replicas, target };
  });
  const share = BUCKETS / sets;
  const isDown = situation === 'down';
  const addressOf = (ordinal: number): string =>
    `kvs-${ordinal}.kvs.default.svc.cluster.local:7401`;
  const launch = { dataDir: '/data', options: ['--leader=kvs-leader:7400'] };
  const members = new Map(ordinals.map((one) => [one, { address: addressOf(one), launch }]));
  const cluster: ClusterReport = {
    user: 'administrator',
    isPartial: false,
    ageMs: null,
    clusterId: '0c1f6a52-7d0e-4c6b-9a57-3f1d2b8e4a90',
    epoch: size,
    policy: 'ring',
    copies: '3 replicas each',
    health: isDown ? { level: 'warning', text: 'serving' } : { level: 'good', text: 'ok' },
    problems: isDown ? [explain({ kind: 'server-silent', server: size }, members)] : [],
    up: size - Number(isDown),
    down: Number(isDown),
    records: 123_456_789,
    backupMs: 0,
    underReplicated: lacking === 0 ? 0 : share,
    unavailable: 0,
    servers: ordinals.map((ordinal) => ({
      ordinal,
      id: `id-${ordinal}`,
      address: addressOf(ordinal),
      zone: `eu-west-1${'cab'[ordinal % 3]}`,
      machine: `node-${ordinal}`,
      build: '0.1.0',
      state: isDown && ordinal === lacking ? 'down' : 'up',
      drained: false,
      buckets: ordinal === lacking ? 0 : share,
      primaries: ordinal % 3 === 1 ? share : 0,
      held: { records: 12_345_678, bytes: 123e9 },
      freeBytes: 456e9,
      recordsToGet: 12_345_678,
      recordsGot: 1_234_567,
    })),
    leaders: [{ address: 'kvs-leader:7400', role: 'active', isLive: true }],
    logs,
    move: { ...MOVE, number: size, phase: PHASES[situation] },
    namespaces: [{ name: 'default', kind: 'hashed', replicas: 3, ttlMs: 0, size: null }],
  };
  return {
    cluster,
    epochs: ordinals.map((epoch) => {
      const events = [{ kind: 'server-joined', server: epoch } as const];
      const reason = reasonOf(events, members);
      return { epoch, atMs: NOW_MS + epoch, reason, events, subject: 'servers', viewChange: 0 };
    }),
    load: {
      points: Array.from({ length: 12 }, (_, at) => pointAt(at, isDown && at === 6 ? 9000 : 0)),
      servers: Object.fromEntries(ordinals.map((ordinal) => [ordinal, 12_345])),
    },
    clients: {
      slow: ordinals.slice(0, 20).map((server) => ({ ...SLOW, server })),
      watches: [{ user: 'administrator', namespace: 'default', range: 'flags/*', lagMs: 1234 }],
      hasMoreWatches: false,
      silent: [],
    },
    preview: {
      shortage: '',
      replicas: size,
      replicasLeast: size,
      records: 12_345_678,
      bytes: 123e9,
      seconds: 1234,
      evennessBefore: 1,
      evennessAfter: 1.02,
      moves: ordinals.map((from) => ({ from, to: size + 1, replicas: 1, records: 1, bytes: 1e9 })),
      loads: [
        ...ordinals.map((server) => ({ server, replicasBefore: share, replicasAfter: share - 1 })),
        { server: size + 1, replicasBefore: 0, replicasAfter: size },
      ],
    },
  };
}

const PHASES = { healthy: 'idle', down: 'blocked', moving: 'moving' } as const;
const MOVE = {
  cancelled: false,
  paused: false,
  replicasPlanned: 2048,
  replicasMoved: 1024,
  replicasLeast: 2048,
  recordsPlanned: 12_345_678,
  recordsMoved: 1_234_567,
  bytesPlanned: 123e9,
  bytesMoved: 12e9,
  recordsChecked: 0,
  recordsToCheck: 0,
  elapsedMs: 123_000,
  secondsLeft: 1234,
  waitsFor: '',
  rateBytes: 0,
};
const SLOW = {
  ageMs: 12_000,
  durationMs: 1234,
  operation: 'set',
  namespace: 'default',
  key: 'sessions/0c1f6a52-7d0e-4c6b-9a57-3f1d2b8e4a90',
  user: 'administrator',
  code: 'OK',
  step: 'waiting for the disk',
};

function pointAt(at: number, failures: number): LoadPoint {
  const latencies = { readP50Ms: 0.2, readP99Ms: 2, writeP50Ms: 1, writeP99Ms: 9 };
  return { atMs: NOW_MS + 5000 * at, reads: 50_000, writes: 20_000, failures, ...latencies };
}
