// Ways in which a cluster can be unwell that need processes to show: what `kvs-client status`,
// /readyz and the error of a client say (U1). The table is that of docs/troubleshooting.md; states
// that the view leader alone can tell are in test/core/view-leader/unwell.test.ts.
import { join } from 'node:path';
import { PassThrough } from 'node:stream';
import { text as textOf } from 'node:stream/consumers';

import { expect, jest, test } from '@jest/globals';

import { DEFAULT_BUCKETS } from '../../../src/core/common/limits.js';
import { count } from '../../../src/runtime/units.js';
import { processSurroundings, run } from '../../../src/cli/client/client-main.js';
import { freePort } from '../../../src/tools/harness/free-port.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { type ConnectOptions, connect } from '../../../src/client/index.js';
import { insecure } from '../../../src/tools/harness/grpc-js.js';
import { LeaderServiceClient } from '../../../src/wire/gen/kvs/v1/leader.js';
import {
  ANY,
  ANY_TEXT,
  membersOf,
  ordinalAt,
  patternOf,
  summaryPatternOf,
} from '../../support/reports.js';
import {
  afterTest,
  clientOf,
  newCluster,
  startCluster,
  temporaryDirectory,
  readyz,
  says,
} from '../support.js';
import { startWithFixedRoles, sumOf } from '../monitoring/support.js';

jest.setTimeout(180_000);

const TIMEOUT_MS = 2000;
const ALL = { buckets: DEFAULT_BUCKETS } as const;

function like(...parts: string[]): RegExp {
  return new RegExp(parts.join('[^]*'));
}

/** What `kvs-client status` prints. It runs in this process, which is faster. */
async function status(...target: string[]): Promise<string> {
  const shown = new PassThrough();
  const signal = new AbortController().signal;
  const surroundings = { ...processSurroundings(signal), stdout: shown, stderr: shown };
  const read = textOf(shown);
  const code = await run([...target, '--timeout', '2s', 'status'], surroundings);
  shown.end(`exit code ${code}`);
  return read;
}

/** What a client is told when it reads or writes. */
async function errorOf(options: ConnectOptions, operation: 'get' | 'set' = 'set'): Promise<string> {
  try {
    const client = await connect({ timeoutMs: TIMEOUT_MS, ...options });
    try {
      await (operation === 'set' ? client.set('k', 'v') : client.get('k'));
      return '';
    } finally {
      await client.close();
    }
  } catch (error) {
    const { code, message, hint } = error as { code: string; message: string; hint: string };
    return `${code}: ${message}; ${hint}`;
  }
}

async function freeAddress(): Promise<string> {
  return `127.0.0.1:${await freePort()}`;
}

test('addresses that are of no use, and what is there instead', async () => {
  const cluster = await startCluster(1);
  const { leaderAddress: leader, servers } = cluster;
  const web = cluster.leader.ports?.http ?? '';
  const nothing = await freeAddress();
  const rows: [ConnectOptions, RegExp, 'get'?][] = [
    [
      { addresses: nothing },
      /^UNAVAILABLE: .*connection refused at 127.*; start the process there/,
    ],
    [{ addresses: 'nowhere.invalid' }, /the name in nowhere.invalid:7400 was not found; correct/],
    [
      { addresses: web },
      new RegExp(`${web}: this is the HTTP port of a kvs view leader; .* is ${leader}`),
    ],
    [
      { gateways: leader },
      new RegExp(`${leader} is a view leader, not a server; give this address to`),
    ],
    [{ addresses: leader, gateways: leader }, /^$/, 'get'],
    // Known too late to be told at the connection.
    [
      { addresses: leader, gateways: web },
      new RegExp(`^UNAVAILABLE: .*${web}: this is the HTTP port of a kvs view leader`),
      'get',
    ],
    [
      { addresses: leader, gateways: nothing },
      new RegExp(`^UNAVAILABLE: .*refused at ${nothing}`),
      'get',
    ],
    [{ addresses: `${nothing},${servers[0]?.listen}`, timeoutMs: 20_000 }, /^$/],
  ];
  const told = await Promise.all(rows.map(([options, , kind]) => errorOf(options, kind)));
  for (const [at, [, pattern]] of rows.entries()) expect(told[at]).toMatch(pattern);
  expect(await status('--leader', nothing)).toMatch(/connection refused at 127.*start the process/);
  expect(await status('--leader', 'nowhere.invalid')).toMatch(/the name in .* was not found/);
  expect(await status('--leader', web)).toMatch(/is the HTTP port of a kvs view leader/);
  expect(await status('--server', leader)).toMatch(/is a view leader, not a/);
});

test('a cluster without servers, with too few, and with one that is refused', async () => {
  const cluster = newCluster();
  const { leader } = cluster;
  leader.spawn();
  await leader.ready();
  const target = ['--leader', leader.listen];
  const noServers = patternOf({ kind: 'no-servers' });
  expect(await status(...target)).toMatch(like('not founded: no server has registered', noServers));
  await says(leader, like(`^200 ready\n${noServers}`));
  expect(await errorOf({ addresses: leader.listen })).toMatch(
    /not founded yet: no server has registered; start servers/,
  );

  await cluster.addServer();
  await cluster.settled(1);
  const counts = { wanted: 3, present: 1, drained: 0, minInSync: 2, servers: [], mayLower: true };
  expect(await status(...target)).toMatch(
    like(patternOf({ kind: 'too-few-servers', ...ALL, ...counts })),
  );
  await says(cluster.servers[0], /^200 ready/);
  expect(await errorOf({ addresses: leader.listen, timeoutMs: 20_000 })).toBe('');

  const client = new LeaderServiceClient(leader.listen, insecure());
  afterTest(() => client.close());
  const stranger = {
    id: 'stranger',
    address: '127.0.0.1:9',
    zone: '',
    machine: '',
    weight: 1,
    incarnation: 1,
  };
  const request = { ...stranger, clusterId: 'another', epoch: 0, start: 1, view: undefined };
  await new Promise((resolve) => client.register(request, resolve));
  const why = `${ANY_TEXT}cluster another`;
  const refused = patternOf({ kind: 'server-refused', name: stranger.address, agoMs: ANY, why });
  expect(await status(...target)).toMatch(like(refused));
  await says(leader, like('^200 ready\n', refused));
  expect(await errorOf({ addresses: leader.listen })).toBe('');
});

test('a server whose view leader does not run', async () => {
  const [http, leader] = [await freeAddress(), await freeAddress()];
  const cluster = newCluster(temporaryDirectory(), [], ['--http', http]);
  cluster.leader.ports = { listen: leader, http: '', id: '', pid: 0 };
  const start = cluster.addServer().catch(() => undefined);
  // Its first answers may say that it starts.
  let said = '';
  const waits = `503 not ready: it waits for the view leader at ${leader}: `;
  await waitFor('the server to wait for its view leader', 30_000, async () => {
    said = await readyz(http).catch((error: Error) => String(error.cause ?? error));
    return said.includes(waits);
  }).catch((error: Error) => {
    throw new Error(`${error.message}; it says: ${said}\n${cluster.servers[0]?.logTail()}`);
  });
  expect(said).toContain(waits);
  await cluster.killAll();
  await start;
});

test('a cluster that loses most servers, then all', async () => {
  const cluster = await startCluster(3);
  const [one, two, three] = cluster.servers;
  const target = { addresses: cluster.leaderAddress };
  for (const server of cluster.servers) await says(server, /^200 ready\n$/);
  const whole = await cluster.status();
  const members = membersOf(whole);
  const [first, second, third] = cluster.servers.map(({ listen }) => ordinalAt(whole, listen)) as [
    number,
    number,
    number,
  ];
  await three?.kill();
  expect(await errorOf({ ...target, timeoutMs: 20_000 })).toBe('');
  await says(one, /^200 ready\n$/);
  const outlook = { replacedInMs: Infinity, isIrreplaceable: true, removal: 'nothing' } as const;
  const missing = summaryPatternOf(
    { kind: 'server-missing', server: third, silentMs: ANY, ...outlook },
    members,
  );
  await says(cluster.leader, like('^200 ready\n', missing));
  expect(await status('--leader', target.addresses)).toMatch(like(missing));

  await two?.kill();
  const unserved = { name: 'too_few_replicas', led: DEFAULT_BUCKETS, servers: [] } as const;
  await says(
    one,
    like(`^200 ready\n${patternOf({ kind: 'led-buckets-unserved', ...ALL, ...unserved })}`),
  );
  expect(await errorOf(target)).toMatch(
    /^NOT_ENOUGH_REPLICAS: .*1 of 3 in sync, 2 needed; down: server \d, \d; start the missing/,
  );
  const readOnly = (await cluster.status()).problems.find(
    ({ facts }) => facts?.kind === 'buckets-read-only',
  );
  expect(readOnly?.facts?.servers).toEqual([second, third].toSorted());
  expect(await status('--leader', target.addresses)).toMatch(
    like(
      `${count(DEFAULT_BUCKETS)} buckets without writes`,
      `${count(DEFAULT_BUCKETS)} of ${count(DEFAULT_BUCKETS)} buckets can be read, 0 take`,
      // The first step names the servers.
      RegExp.escape(readOnly!.steps[0]!),
    ),
  );

  await one?.kill();
  const standIns = { sealedBuckets: 0, standIns: [] };
  const dead = patternOf({ kind: 'buckets-dead', ...ALL, servers: [first], ...standIns }, members);
  await waitFor('the last server to count as silent', 30_000, async () => {
    return like('no server is up', dead).test(await status('--leader', target.addresses));
  });
  await says(cluster.leader, like('^200 ready\n', dead));
  expect(await errorOf(target, 'get')).toMatch(/^UNAVAILABLE: no answer in time: .*refused at/);
});

test('a cluster that loses its view leader: any server stands in for it', async () => {
  const cluster = await startCluster(3);
  const [one, two, three] = cluster.servers;
  const { leaderAddress: leader } = cluster;
  for (const server of cluster.servers) await says(server, /^200 ready\n$/);
  const whole = await cluster.status();
  const [members, third] = [membersOf(whole), ordinalAt(whole, three!.listen)];
  await cluster.leader.kill();
  await says(one, like(`^200 ready\n${patternOf({ kind: 'leader-unheard', why: ANY_TEXT })}`));
  expect(await errorOf({ addresses: leader })).toMatch(
    /connection refused at .*address of a running view leader or server/,
  );
  const known = `${leader},${one?.listen}`;
  expect(await errorOf({ addresses: known, timeoutMs: 20_000 })).toBe('');
  const silent = { why: `does not answer: ${ANY_TEXT}`, isServing: true, isOfStore: false };
  expect(await status('--leader', known)).toMatch(
    like(
      '3 up',
      'all buckets take reads and writes',
      patternOf({ kind: 'leader-silent', ...silent }),
      'code 0',
    ),
  );

  // Nothing takes over from a server that ends now, whether it was the primary or a secondary.
  await three?.kill();
  const facts = { name: 'no_lease', buckets: ANY, led: ANY, servers: [third] } as const;
  const unserved = patternOf({ kind: 'led-buckets-unserved', ...facts }, members);
  const gone = like(
    `${unserved}|${patternOf({ kind: 'peers-unheard', servers: [third] }, members)}`,
  );
  await waitFor('a server to name the one that is gone', 30_000, async () => {
    const told = await Promise.all([one, two].map((server) => readyz(server?.ports?.http)));
    return (
      told.every((text) => text.startsWith('200 ready')) && told.some((text) => gone.test(text))
    );
  });
  expect(await errorOf({ addresses: known }, 'get')).toMatch(/^UNAVAILABLE: no/);
  expect(await status('--leader', known)).toMatch(
    like(
      'last known view',
      '2 up, 1 down',
      patternOf({ kind: 'client-refused', why: 'UNAVAILABLE' }),
      'exit code 5',
    ),
  );
});

test('a log that commits nothing, although the view leader misses no server', async () => {
  const { cluster, servers } = await startWithFixedRoles();
  const [primary, , stopped] = servers;
  const client = await clientOf(cluster, 60_000);
  await client.set('k', 'v');
  stopped.signal('SIGSTOP');
  // The entry stays in the log if the client gives up.
  const write = client.set('k', 'w').catch(() => undefined);
  const now = await cluster.waitForStatus(
    'the stall',
    120_000,
    ({ stalled }) => stalled === DEFAULT_BUCKETS,
  );
  const ids = Array.from({ length: DEFAULT_BUCKETS }, (_, at) => at);
  const who = { server: ordinalAt(now, primary.listen), servers: [ordinalAt(now, stopped.listen)] };
  const warning = patternOf(
    { kind: 'commits-stalled', ids, ...who, stalledMs: ANY },
    membersOf(now),
  );
  expect(await status('--leader', cluster.leaderAddress)).toMatch(
    new RegExp(`${warning}[^]*exit code 5`),
  );
  await says(primary, new RegExp(`^200 ready\n[^]*${warning}`));
  expect(await sumOf([primary], 'kvs_commit_stalled_seconds')).toBeGreaterThanOrEqual(10);

  stopped.signal('SIGCONT');
  await write;
  await cluster.waitForStatus('the end of the stall', 60_000, ({ stalled }) => stalled === 0);
  expect(await sumOf([primary], 'kvs_commit_stalled_seconds')).toBe(0);
});

test('a view leader that lost its view waits for the servers', async () => {
  const cluster = newCluster();
  const { leader } = cluster;
  leader.spawn(['--recover', '--data-dir', join(leader.directory, 'empty')]);
  await leader.ready();
  expect(await readyz(leader.ports?.http)).toMatch(/^503 not ready: the view leader waits for/);
  expect(await errorOf({ addresses: leader.listen })).toMatch(
    /the view leader waits for the servers/,
  );
  expect(await status('--leader', leader.listen)).toMatch(
    /UNAVAILABLE: .*the view leader waits for the servers/,
  );
});
