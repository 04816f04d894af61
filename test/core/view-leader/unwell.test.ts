// Ways in which a cluster can be unwell, and what `kvs-client status` says of each (U1): what is
// wrong, and what to do. The table is that of docs/troubleshooting.md, "Start with status";
// what needs processes is in test/e2e/faults/unwell.long.test.ts.
import { expect, test } from '@jest/globals';

import { founded, LeaderHarness } from '../leader-harness.js';

function without(harness: LeaderHarness, ...servers: number[]): LeaderHarness {
  for (const server of servers) harness.alive.delete(server);
  return harness;
}

/** Three servers that hold everything. */
function whole(): LeaderHarness {
  const harness = founded(3);
  harness.admitAll();
  harness.pass(500);
  return harness;
}

const states: Record<string, readonly [make: () => LeaderHarness, says: RegExp, remedy: RegExp]> = {
  'no server has registered': [
    () => new LeaderHarness(),
    /no server has registered/,
    /start servers, each with its own directory: `kvs-server --leader/,
  ],
  'too few servers for the shards': [
    () => founded(2, { policy: 'shards', shardCount: 3 }),
    /3 shards need 3 servers, 1 each; there are 2/,
    /there are 2/,
  ],
  'one copy where three are wanted': [
    () => founded(1),
    /32 buckets have fewer replicas than the 3 wanted, because the cluster has 1 server/,
    /start 2 more.*`kvs-client settings set replicas=1 min-in-sync=1`/,
  ],
  'a server is silent': [
    () => {
      const harness = without(whole(), 3);
      harness.pass(5000);
      return harness;
    },
    /no heartbeat from server 3 for 5 s/,
    /start it again.*gone for good.*`kvs-client server remove 3`/,
  ],
  'too few copies for writes': [
    () => {
      const harness = without(whole(), 2);
      harness.pass(5000);
      harness.alive.delete(3);
      harness.unheard.set(1, [3]);
      harness.pass(8000);
      return harness;
    },
    /32 buckets take no writes: too few in-sync replicas/,
    /they wait for servers 2, 3; to accept writes with one copy from now on/,
  ],
  'most servers vanish, and nothing misses them': [
    () => {
      const harness = without(whole(), 1, 2);
      harness.pass(5000);
      return harness;
    },
    /2 of 3 servers stopped sending heartbeats, but no other server reports them as unreachable/,
    /no failover happens until they are back/,
  ],
  'no server is left': [
    () => {
      const harness = without(whole(), 1, 2, 3);
      harness.pass(5000);
      return harness;
    },
    /32 buckets have no live replica/,
    /their newest data is on servers 1, 2, 3/,
  ],
  'a server is deaf': [
    () => {
      const harness = whole();
      harness.refusing.add(2);
      harness.unheard.set(1, [2]).set(2, [1, 3]).set(3, [2]);
      harness.pass(5000);
      return harness;
    },
    /server 2 sends heartbeats, but cannot be reached at host:2/,
    /check its --advertise and --listen, and firewalls/,
  ],
  'a link between two servers is cut': [
    () => {
      const harness = founded(2);
      harness.admitAll();
      harness.pass(500);
      harness.unheard.set(1, [2]).set(2, [1]);
      harness.pass(10_000);
      return harness;
    },
    /servers 1 and 2 cannot reach each other, although both reach the view leader/,
    /check the network between host:1 and host:2/,
  ],
  'a disk is full': [
    () => {
      const harness = whole();
      harness.full.add(2);
      harness.pass(500);
      return harness;
    },
    /the disk of server 2 is nearly full: its 32 buckets take only deletes/,
    /free up disk space, or delete records/,
  ],
  'a server waits to compare its log': [
    () => {
      const harness = without(whole(), 2, 3);
      harness.unverified.set(1, [...harness.view.logs.keys()]);
      harness.unheard.set(1, [2, 3]);
      harness.pass(5000);
      return harness;
    },
    /server 1 started again, and cannot serve until it has checked with other replicas/,
    /start servers 2, 3/,
  ],
  'the only copy is damaged': [
    () => {
      const harness = founded(1);
      harness.damaged.set(1, [5]);
      harness.pass(500);
      return harness;
    },
    /records of bucket 5 on server 1 are damaged/,
    /the server has the only in-sync copy/,
  ],
};

test.each(Object.entries(states))('%s', (_, [make, says, remedy]) => {
  const harness = make();
  const { warnings } = harness.leader.status(harness.now);
  const warning = warnings.find((one) => says.test(one));
  expect(warning ?? warnings.join('\n')).toMatch(says);
  expect(warning).toMatch(remedy);
});

test('a log without progress is named while its primary reports it, and changes no view', () => {
  const harness = whole();
  const { epoch, rows } = harness.view;
  const [primary, ...awaited] = rows[0]!.replicas as [number, ...number[]];
  const stall = { buckets: [7, 0, 1, 2], awaited, ms: 12_000 };
  // The report of a former primary does not count.
  for (const server of [1, 2, 3]) harness.stalls.set(server, stall);
  harness.pass(60_000);
  expect(harness.leader.status(harness.now)).toMatchObject({
    epoch,
    stalled: 4,
    warnings: [
      `4 buckets of the primary, server ${primary}, commit no writes: buckets 0-2, 7 have made ` +
        `no progress for 12 s; the primary waits for server ${awaited.join(', ')}; ` +
        'check the logs, CPU, disks and network there',
    ],
  });
  harness.stalls.delete(primary);
  harness.pass(100);
  expect(harness.leader.status(harness.now)).toMatchObject({ stalled: 0, warnings: [] });
});

test('a healthy cluster has no warnings', () => {
  const harness = whole();
  expect(harness.view.rows.every(({ replicas }) => replicas.length > 1)).toBe(true);
  harness.admitAll();
  harness.pass(500);
  const { warnings, underReplicated } = harness.leader.status(harness.now);
  expect({ warnings, underReplicated }).toEqual({ warnings: [], underReplicated: 0 });
});
