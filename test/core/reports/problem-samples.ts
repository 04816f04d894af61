// Each kind of problem with its exact words, and one sample for each branch of those.
import type { Problem } from '../../../src/core/reports/problem.js';

type Sample<Kind> = readonly [facts: Omit<Problem & { kind: Kind }, 'kind'>, text: string];
type Samples = { readonly [Kind in Problem['kind']]: readonly [Sample<Kind>, ...Sample<Kind>[]] };

const GIB = 2 ** 30;
const START = 'start it again, with the data directory that it had';
const MORE = 'each with its own directory: `kvs-server --leader=ADDRESS --data-dir=kvs-server-1`';
const CPU = 'server 2 is short of CPU time: give it more, or lower the load on its machine';
const RENEW = '`kvs-client cert create-node --force --certs-dir DIR`';
const RESUME = '`kvs-client server resume 1 2 --accept-data-loss`';

const WAITS = { replacedInMs: Infinity, isIrreplaceable: false };
const MISSING = { server: 3, silentMs: 5400, ...WAITS };
const FEW = { buckets: 32, wanted: 3, drained: 0, minInSync: 2, servers: [], mayLower: true };
const READ_ONLY = {
  buckets: 32,
  servers: [3, 2],
  copies: 1,
  isCopying: false,
  replacedInMs: Infinity,
  degradedInMs: Infinity,
};
const NO_WRITES = '32 buckets take no writes: too few in-sync replicas';
const ACCEPT =
  'to accept writes with one copy from now on: `kvs-client settings set min-in-sync=1`';
const NO_FAILOVER =
  'they were stopped, lack CPU time, or the view leader is cut off from them; no failover happens until they are back, or other servers report them as unreachable';
const DEAF = {
  server: 2,
  why: 'refused',
  isOut: true,
  hasBadCertificate: false,
  buckets: 0,
  allBuckets: 32,
};
const SLOW = {
  server: 2,
  reporter: 1,
  lagMs: 80,
  othersMs: 2,
  buckets: 0,
  probationMs: 30_000,
  peer: undefined,
};
const IS_SLOW = 'server 2 is slow: server 1 waited 80 ms for it, and 2 ms for the other replicas';
const PROBATION = 'it counts as healthy when it has kept up for 30 s';
const STALLED = { servers: [5, 6], stalledMs: 61_000, obstacle: null };
const NO_PROGRESS = 'the copy to server 5, 6 has made no progress for 61 s';
const disk = (server: number, limitBytes = 28 * GIB) => ({
  server,
  limitBytes,
  lackingBytes: 4 * GIB,
});
const SHORTAGE = { replicas: 12, bytes: 12 * GIB, disks: [disk(1)] };
const NO_FIT =
  '12 replicas (12.0 GiB) do not fit on the disks: server 1 may hold 28.0 GiB and would need 4.0 GiB more';
const MORE_SPACE = 'add a server, enlarge the disks, or delete records';
const REFUSED =
  'at 100 %, requests that need more are refused: see "Shared resources" in docs/limits.md';
const ZONE = {
  domain: 'zone',
  names: ['a'],
  buckets: 32,
  copies: 3,
  isAvoidable: false,
  hasShards: false,
} as const;
const EXPIRY = { endsMs: 1_895_097_600_000, day: '2030-01-20', isCa: false, hasEnded: false };
const NO_CHANGE = "the cluster's configuration cannot change";
const LED = { buckets: 2, led: 8, servers: [] };

/** Most texts are those without a view, in which no server has an address. */
const SAMPLES: Samples = {
  'writes-missing': [
    [
      { server: 3, buckets: 32 },
      'acknowledged writes are missing: the replicas of 32 buckets have continued from outdated disks, and server 3 keeps a copy with writes that they lack; to read that copy, stop the server and run `kvs-server --data-dir DIRECTORY --extract kept` on its machine, which says how to continue; to give the copy up, with the server started again: `kvs-client server resume 3 --accept-data-loss`',
    ],
  ],
  'copies-outdated': [
    [
      { buckets: 32, servers: [1, 2], away: [3] },
      `32 buckets wait, because the data directory of server 1, 2 is outdated: it lacks entries that were committed; start server 3, which may have them; or start a server with a newer copy of its directory; or give up the missing writes: ${RESUME}`,
    ],
    [
      { buckets: 32, servers: [1, 2], away: [] },
      `32 buckets wait, because the data directory of server 1, 2 is outdated: it lacks entries that were committed; start a server with a newer copy of its directory; or give up the missing writes: ${RESUME}`,
    ],
  ],
  'server-missing': [
    [
      { ...MISSING, replacedInMs: 29_100, removal: 'nothing' },
      `no heartbeat from server 3 for 5 s; in 30 s its copies are rebuilt on other servers; ${START}; or, if it is gone for good, stop waiting now: \`kvs-client server remove 3\``,
    ],
    [
      { ...MISSING, isIrreplaceable: true, removal: 'buckets' },
      `no heartbeat from server 3 for 5 s; the cluster waits for it, because no other server can take its place now; ${START}; or, if it is gone for good, see what would be lost: \`kvs-client server remove 3 --dry-run\``,
    ],
    [
      { ...MISSING, replacedInMs: 0, removal: 'refused' },
      `no heartbeat from server 3 for 5 s; in 1 s its copies are rebuilt on other servers; ${START}; removing it instead can lose data, and needs --accept-data-loss`,
    ],
    [
      { ...MISSING, silentMs: Infinity, removal: 'none' },
      `no heartbeat from server 3 since the view leader started; the cluster waits for it; ${START}`,
    ],
  ],
  'more-servers-missing': [
    [{ count: 11 }, '11 more servers send no heartbeats: see `kvs-client members`'],
  ],
  'tombstones-held': [
    [
      { server: 2, hasSuccessor: false, removal: 'causal-writes' },
      `causal namespaces cannot free the space of deleted keys (tombstones), because server 2 is down and may return; ${START}; or, if it is gone for good, give up the causal writes that only it has: \`kvs-client server remove 2\``,
    ],
    [
      { server: 2, hasSuccessor: true, removal: 'none' },
      'causal namespaces cannot free the space of deleted keys (tombstones), because server 2 is down and may return; a new server now uses its address; if its data directory is intact, start a server on it',
    ],
  ],
  'no-servers': [
    [{}, `no server has registered, so there is no place for data; start servers, ${MORE}`],
  ],
  'shards-lack-servers': [
    [
      { shards: 3, least: 2, present: 4 },
      `3 shards need 6 servers, 2 each; there are 4; start servers, ${MORE}`,
    ],
  ],
  'shards-not-seeded': [
    [
      { shards: 3 },
      `--shard-spread seeded cannot give each of 3 shards enough servers; use fewer shards, or add servers; start servers, ${MORE}`,
    ],
  ],
  'shard-empty': [[{ shard: 2 }, `shard 2 has no server left: add one; start servers, ${MORE}`]],
  'too-few-servers': [
    [
      { ...FEW, present: 1 },
      `32 buckets have fewer replicas than the 3 wanted, because the cluster has 1 server; start 2 more, ${MORE}; or accept fewer copies: \`kvs-client settings set replicas=1 min-in-sync=1\``,
    ],
    [
      { ...FEW, present: 2, drained: 2, servers: [3] },
      '32 buckets have fewer replicas than the 3 wanted, because the cluster has 2 servers besides 2 drained; use server 3 again: `kvs-client server drain 3 --undo`; or accept fewer copies: `kvs-client settings set replicas=2`',
    ],
    [
      { ...FEW, present: 2, mayLower: false },
      `32 buckets have fewer replicas than the 3 wanted, because the cluster has 2 servers; start 1 more, ${MORE}`,
    ],
  ],
  'shards-small': [
    [
      { shards: [1], least: 1, waitMs: 30_000 },
      `shard 1 has one server: if that fails, the shard is unavailable, and no other copy exists; start 1 more, ${MORE}`,
    ],
    [
      { shards: [1, 2, 3, 4, 5, 6, 7], least: 2, waitMs: 30_000 },
      `shards 1, 2, 3, 4, 5 and 2 more each have 2 servers: the failure of one stops the writes of its shard for 30 s or more; start 7 more, ${MORE}; or write with fewer copies meanwhile: \`kvs-client settings set min-in-sync=1\``,
    ],
  ],
  'buckets-dead': [
    [
      { buckets: 32, servers: [1, 2, 3], sealedBuckets: 0, standIns: [] },
      '32 buckets have no live replica: their newest data is on servers 1, 2, 3',
    ],
    [
      { buckets: 32, servers: [3], sealedBuckets: 16, standIns: [2] },
      '32 buckets have no live replica: their newest data is on server 3; 16 buckets were stopped cleanly, so it is enough to start server 2, provided that the copies there are complete',
    ],
  ],
  'buckets-unavailable': [
    [
      { buckets: 8 },
      'the keys of 8 buckets are unavailable: no replica serves them; `kvs-client status` names the servers to start',
    ],
  ],
  'buckets-under-replicated': [
    [{ buckets: 8 }, '8 buckets have fewer replicas in sync than wanted'],
  ],
  'log-unverified': [
    [
      { server: 1, servers: [2, 3] },
      'server 1 started again, and cannot serve until it has checked with other replicas that it lacks no writes: start servers 2, 3',
    ],
  ],
  'buckets-read-only': [
    [READ_ONLY, `${NO_WRITES}; they wait for servers 2, 3; ${ACCEPT}`],
    [{ ...READ_ONLY, isCopying: true }, `${NO_WRITES}; a copy is being made`],
    [
      { ...READ_ONLY, servers: [2], replacedInMs: 26_000, degradedInMs: 9000 },
      `${NO_WRITES}; they wait for server 2; in 26 s another server begins a copy; ${ACCEPT}`,
    ],
    [
      { ...READ_ONLY, servers: [], degradedInMs: 9000 },
      `${NO_WRITES}; in 9 s they take writes with one copy; ${ACCEPT}`,
    ],
    [
      { ...READ_ONLY, servers: [], copies: 2 },
      `${NO_WRITES}; to accept writes with 2 copies from now on: \`kvs-client settings set min-in-sync=2\``,
    ],
  ],
  'buckets-degraded': [
    [
      { buckets: 32, copies: 1, minInSync: 2, isCopying: false },
      '32 buckets take writes with fewer in-sync replicas than --min-in-sync: 1 instead of 2; losing a server may lose writes',
    ],
    [
      { buckets: 32, copies: 1, minInSync: 2, isCopying: true },
      '32 buckets take writes with fewer in-sync replicas than --min-in-sync: 1 instead of 2; losing a server may lose writes; a copy is being made',
    ],
  ],
  'mass-failure': [
    [
      { silent: 2, all: 3, isPartial: true },
      `2 of 3 servers stopped sending heartbeats, but no other server reports them as unreachable: ${NO_FAILOVER}`,
    ],
    [
      { silent: 1, all: 1, isPartial: false },
      `the only server with data stopped sending heartbeats: ${NO_FAILOVER}`,
    ],
  ],

  'commits-stalled': [
    [
      { server: 1, ids: [7, 0, 1, 2], servers: [2, 3], stalledMs: 12_000 },
      '4 buckets of the primary, server 1, commit no writes: buckets 0-2, 7 have made no progress for 12 s; the primary waits for server 2, 3; check the logs, CPU, disks and network there',
    ],
    [
      { server: 1, ids: [0, 2, 4, 6, 8, 10, 12, 14, 16], servers: [], stalledMs: 12_000 },
      '9 buckets of the primary, server 1, commit no writes: buckets 0, 2, 4, 6, 8, 10, 12, 14 and others have made no progress for 12 s; no replica is late; look for "slow operation" in the log output of the primary',
    ],
  ],
  // The next two kinds need addresses, so they are rendered with a view.
  'server-unreachable': [
    [
      DEAF,
      'server 2 sends heartbeats, but cannot be reached at db2:7401 (refused); it is given no data until it is reachable; check its --advertise and --listen, and firewalls',
    ],
    [
      { ...DEAF, isOut: false, buckets: 11, starved: 2 },
      `the view leader cannot connect to server 2 at db2:7401 (refused), which has the only in-sync copy of 11 of 32 buckets; the server stays in use, since other servers may reach it; ${CPU}; otherwise check its --advertise and --listen, and firewalls`,
    ],
    [
      { ...DEAF, hasBadCertificate: true, starved: 2 },
      `server 2 sends heartbeats, but cannot be reached at db2:7401 (refused); it is given no data until it is reachable; renew its certificate (${RENEW}) and copy the new files to the server`,
    ],
  ],
  'link-cut': [
    [
      { server: 1, peer: 2 },
      'servers 1 and 2 cannot reach each other, although both reach the view leader: check the network between db1:7401 and db2:7401',
    ],
    [
      { server: 1, peer: 2, starved: 2 },
      `servers 1 (db1:7401) and 2 (db2:7401) cannot reach each other, although both reach the view leader: ${CPU}`,
    ],
  ],
  'server-slow': [
    [
      SLOW,
      `${IS_SLOW}; writes do not wait for it; ${PROBATION}; check its disk, CPU and network; if it is only far away, and writes should wait for it: \`kvs-client settings set slow-after=off\``,
    ],
    [
      { ...SLOW, buckets: 16, starved: 2 },
      `${IS_SLOW}; writes to 16 buckets wait for it, because they have too few other replicas; ${PROBATION}; ${CPU}`,
    ],
    [
      { ...SLOW, peer: 3 },
      `${IS_SLOW}; writes do not wait for it; ${PROBATION}; servers 2 and 3 cannot reach each other: check the network between them`,
    ],
    [
      { ...SLOW, peer: 3, starved: 2 },
      `${IS_SLOW}; writes do not wait for it; ${PROBATION}; servers 2 and 3 cannot reach each other: ${CPU}`,
    ],
  ],
  'move-stalled': [
    [STALLED, `${NO_PROGRESS}: check its log, disk and network`],
    [{ ...STALLED, starved: 2 }, `${NO_PROGRESS}: ${CPU}`],
    [
      { ...STALLED, starved: 2, obstacle: { kind: 'rebalance-paused', buckets: 8 } },
      `${NO_PROGRESS}: rebalancing is paused: 8 buckets stay where they are; to continue: \`kvs-client rebalance resume\``,
    ],
  ],
  'clock-skew': [
    [
      { server: 2, aheadMs: 5000, count: 1 },
      "the clock of server 2 is 5 s ahead of the view leader's, so values may expire early or late: synchronise the clocks, for example with NTP",
    ],
    [
      { server: 2, aheadMs: -5000, count: 3 },
      "the clock of server 2 is 5 s behind the view leader's (3 servers differ), so values may expire early or late: synchronise the clocks, for example with NTP",
    ],
  ],
  'copy-kept': [
    [
      { server: 4 },
      'server 4 keeps a former copy of moved data, because some keys are damaged on the current replicas, whose log output lists them; to release the copy, overwrite or delete those keys, or restore their ordered namespace',
    ],
  ],
  'records-damaged': [
    [
      { server: 1, bucket: 5, isAlone: true },
      'records of bucket 5 on server 1 are damaged: the server has the only in-sync copy; its log output lists any keys that are lost',
    ],
    [
      { server: 1, bucket: 5, isAlone: false },
      'records of bucket 5 on server 1 are damaged: the server is fetching them from the other replicas; its log output lists any keys that are lost',
    ],
  ],
  'replicas-differ': [
    [
      { server: 1, peer: 2, bucket: 5, sequence: 99 },
      'bucket 5: server 2 and its primary, server 1, hold different records at log entry 99',
    ],
  ],

  'disk-full': [
    [
      { server: 2, buckets: 32 },
      'the disk of server 2 is nearly full: its 32 buckets take only deletes; free up disk space, or delete records',
    ],
    [
      { server: 2, buckets: 32, namespace: 'bullmq' },
      'the disk of server 2 is nearly full: its 32 buckets take only deletes; first compact the history of bullmq, the largest namespace, which deletes no keys; free up disk space, or delete records',
    ],
    [
      { server: 2, buckets: 0 },
      'the disk of server 2 is nearly full: it gets no buckets; free up disk space',
    ],
  ],
  'copies-do-not-fit': [
    [SHORTAGE, `${NO_FIT}; ${MORE_SPACE}`],
    [
      { ...SHORTAGE, disks: [disk(1), disk(2, 0), disk(3, 0), disk(4), disk(5)] },
      `${NO_FIT}, server 2 has no space for copies and would need 4.0 GiB more, server 3 has no space for copies and would need 4.0 GiB more, 2 more servers lack space; ${MORE_SPACE}`,
    ],
  ],
  'move-lacks-space': [
    [SHORTAGE, `${NO_FIT}; ${MORE_SPACE}; the move continues by itself once there is space`],
  ],
  'loss-irreparable': [
    [
      { ...SHORTAGE, lost: 4 },
      `the disks are too full to repair the loss of a server: if server 4 is lost, ${NO_FIT}; ${MORE_SPACE}`,
    ],
  ],
  'disk-fills-early': [
    [
      { server: 2, percent: 60, othersPercent: 24, weight: 0.4 },
      'the disk of server 2 fills much sooner than the others: it is 60 % full, and the others about 24 %; enlarge its disk, or restart it with --weight 0.4',
    ],
  ],
  'share-displaced': [
    [
      { server: 4, bytes: 16 * GIB, weight: 0 },
      'server 4 has no space for its share: 16.0 GiB are on other servers instead; enlarge its disk, or add a server',
    ],
  ],
  'bucket-heavy': [
    [
      { bucket: 7, bytes: 12 * GIB, percent: 28 },
      'bucket 7 holds 28 % of the data (12.0 GiB), and cannot be split, so adding servers does not help; keys with the same hash tag share a bucket, so use more distinct tags; `kvs-client locate KEY` shows the bucket of a key',
    ],
  ],
  quota: [
    [
      { namespace: 'shop', bytes: 0.9 * GIB, maxBytes: GIB, isFull: false, isOrdered: false },
      'namespace shop is nearly full (921.6 MiB of 1.0 GiB): at its quota it accepts only deletes; delete keys, or raise the quota: `kvs-client namespace set shop --max-size 2048MiB`',
    ],
    [
      { namespace: 'shop', bytes: 1.5 * GIB, maxBytes: GIB, isFull: true, isOrdered: true },
      'namespace shop is full (1.5 GiB of 1.0 GiB): it accepts only deletes; delete keys and then compact its history, or raise the quota: `kvs-client namespace set shop --max-size 3072MiB`',
    ],
  ],
  'shared-resource': [
    [
      { server: 1, user: 'eve', name: 'watches', percent: 90 },
      `user eve uses 90 % of its share of the watches on server 1; ${REFUSED}`,
    ],
    [
      { user: '', name: 'watches', percent: 90 },
      `clients use 90 % of the watches on the view leader; ${REFUSED}`,
    ],
  ],

  'copies-in-domain': [
    [
      { ...ZONE, loss: 'all-copies' },
      'the loss of zone "a" loses all copies of 32 buckets; run a server in another zone',
    ],
    [
      { ...ZONE, domain: 'machine', names: ['1', '2'], loss: 'writes', copies: 2 },
      'the loss of machine "1" or "2" stops the writes of 32 buckets, as too few copies would remain; run a server on another machine and keep 3 replicas, or write with one copy: `kvs-client settings set min-in-sync=1`',
    ],
    [
      { ...ZONE, names: [...'abcdefg'], loss: 'several-copies', isAvoidable: true },
      'the loss of zone "a" or "b" or "c" or "d" or "e" or one of 2 more takes several copies of 32 buckets at once; the rebalance that spreads these copies is not done: see `kvs-client rebalance status`',
    ],
    [
      { ...ZONE, loss: 'all-copies', copies: 2, isAvoidable: true, hasShards: true },
      'the loss of zone "a" loses all copies of 32 buckets; run a server in another zone, or move a server to another shard: `kvs-client shards add-member SHARD SERVER`',
    ],
  ],
  'leaders-in-domain': [
    [
      { domain: 'machine', names: ['a1'], leaders: 1, server: 1 },
      'the loss of machine "a1" stops reads and writes, because it runs the only view leader and server 1; give the view leader a machine of its own, or run a standby in another place: see docs/production.md',
    ],
    [
      { domain: 'zone', names: ['a'], leaders: 2, server: 1 },
      'the loss of zone "a" stops reads and writes, because it runs all live view leaders and server 1; give the view leader a zone of its own, or run a standby in another place: see docs/production.md',
    ],
  ],
  'no-standby': [
    [
      { addresses: [] },
      'no standby view leader is live, so none can take over; start one on another machine, with the same --view-store',
    ],
    [
      { addresses: ['a:1', 'b:2'] },
      'no standby view leader is live (silent: a:1, b:2), so none can take over; start one on another machine, with the same --view-store',
    ],
  ],
  'server-refused': [
    [{ name: 'a:1', agoMs: 2600, why: 'WHY' }, 'the server at a:1 was refused 3 s ago: WHY'],
  ],
  'certificate-ends': [
    [EXPIRY, `the view leader's certificate expires on 2030-01-20: create it again with ${RENEW}`],
    [
      { ...EXPIRY, server: 1, hasEnded: true },
      `the certificate of server 1 expired on 2030-01-20: create it again with ${RENEW}`,
    ],
    [
      { ...EXPIRY, isCa: true },
      'the CA of the cluster expires on 2030-01-20: see `kvs-client cert --help`',
    ],
  ],
  'view-store-nearly-full': [
    [
      {},
      "the cluster's metadata has nearly reached the size limit of the view store: remove users, permissions or tokens",
    ],
  ],
  'leader-disk-nearly-full': [
    [
      {},
      "the view leader's disk is nearly full: it takes no commands that change anything; free up space",
    ],
  ],
  'leader-disk-full': [
    [{ buckets: 0, why: 'WHY' }, `the view leader's disk is full: ${NO_CHANGE}; free up space`],
  ],
  'view-store-fails': [
    [
      { buckets: 8, why: 'WHY' },
      `${NO_CHANGE}, and the keys of 8 buckets wait for another primary: WHY`,
    ],
  ],

  'leader-silent': [
    [
      { why: 'WHY', isServing: true, isOfStore: false },
      'WHY; reads and writes continue, but no server can join, or take over from a failed one; start the view leader again, with its previous options and data directory',
    ],
    [
      { why: 'WHY', isServing: false, isOfStore: true },
      'WHY; no server can join, or take over from a failed one',
    ],
  ],
  'server-silent': [[{ server: 2 }, `no answer from server 2; ${START}`]],
  'client-refused': [[{ why: 'WHY' }, 'a client was refused: WHY']],

  'led-buckets-unserved': [
    [
      { ...LED, name: 'comparing_log' },
      '2 of the 8 buckets that this server leads are unavailable: the server has restarted, and is checking that it has all their writes',
    ],
    [
      { ...LED, name: 'no_lease', servers: [2, 3] },
      '2 of the 8 buckets that this server leads are unavailable: server 2, 3 does not answer',
    ],
    [
      { ...LED, name: 'too_few_replicas' },
      '2 of the 8 buckets that this server leads take no writes: there are too few in-sync replicas',
    ],
    [
      { ...LED, name: 'disk_full', servers: [1] },
      '2 of the 8 buckets that this server leads take only deletes: the disk of server 1 is nearly full',
    ],
  ],
  'disk-behind': [
    [{}, 'this server accepts few operations until its disk has caught up with the writes'],
  ],
  'leader-unheard': [
    [
      { why: 'WHY' },
      'the view leader does not answer (WHY): no other server can take over if this one fails',
    ],
  ],
  'peers-unheard': [
    [
      { servers: [1, 2] },
      'this server receives messages from neither the view leader nor server 1, 2',
    ],
  ],

  'one-copy': [[{ buckets: 16 }, 'the failure of one server can make 16 buckets unavailable']],
  'no-spare-copy': [
    [
      { buckets: 32, waitMs: 30_000 },
      'the failure of one server can stop the writes of 32 buckets for 30 s or more',
    ],
    [
      { buckets: 32, waitMs: Infinity },
      'the failure of one server can stop the writes of 32 buckets until a copy is back',
    ],
  ],

  'awaits-joins': [[{}, 'more servers may be about to join']],
  'awaits-missing': [[{}, 'servers are missing']],
  'awaits-servers': [
    [{ servers: [3], ...WAITS }, 'server 3 is down; the cluster waits for it'],
    [
      { servers: [2, 3], ...WAITS, isIrreplaceable: true },
      'servers 2, 3 are down; the cluster waits for them, because no other server can take their place now',
    ],
    [
      { servers: [2, 3], ...WAITS, replacedInMs: 9000 },
      'servers 2, 3 are down; in 9 s their copies are rebuilt on other servers',
    ],
  ],
  'awaits-counts': [
    [{ servers: [1, 2] }, 'servers have not yet counted the data that they must move: 1, 2'],
  ],
  'awaits-slow': [[{ servers: [1, 2] }, 'servers are slow: 1, 2']],
  'awaits-full': [[{ servers: [1, 2] }, 'disks of servers are nearly full: 1, 2']],
  'rebalance-paused': [
    [
      { buckets: 8 },
      'rebalancing is paused: 8 buckets stay where they are; to continue: `kvs-client rebalance resume`',
    ],
  ],
  'drain-unsaved': [[{}, 'the view leader has not saved the change yet']],
  'drain-holds-buckets': [[{ server: 4 }, 'server 4 still holds buckets']],
  'drain-unconfirmed': [
    [{ server: 4 }, 'server 4 has not yet confirmed the latest cluster configuration'],
  ],
  'drain-hands-over': [
    [{ server: 4, servers: [1, 2] }, 'server 4 hands its causal writes over to server 1, 2'],
  ],
  'drain-keeps-copies': [
    [
      { server: 4 },
      'server 4 keeps its copies until the new copies on other servers are complete and intact',
    ],
  ],
  'drained-has-writes': [
    [
      { server: 4 },
      'server 4 is down, and may have causal writes that no other server has: start it; if it is gone for good: `kvs-client server remove 4`',
    ],
  ],
  'drained-has-records': [
    [
      { server: 4 },
      'server 4 is down, and may have the last intact copy of a record: start or remove it',
    ],
  ],
  'drained-has-copies': [
    [{ server: 4 }, 'server 4 is down, and copies on other servers are incomplete'],
  ],
};

export const PROBLEMS = Object.entries(SAMPLES).flatMap(([kind, samples]) =>
  samples.map(([facts, text]) => ({ problem: { kind, ...facts } as Problem, text })),
);
