import { describe, expect, test } from '@jest/globals';

import { problemText } from '../../src/core/reports/problem-texts.js';
import type { Problem } from '../../src/core/reports/problem.js';
import { NO_CHANGE, MemberState, tableOf, type View } from '../../src/core/view/view.js';
import { factsToWire, problemToWire } from '../../src/wire/convert-report.js';
import type { GetStatusResponse } from '../../src/wire/gen/kvs/v1/leader.js';
import { Code } from '../../src/core/common/codes.js';
import { KvsError } from '../../src/runtime/kvs-error.js';
import { rowOf, viewOf } from '../core/views.js';
import { ANY_TEXT, patternOf } from '../support/reports.js';
import { kvsClient } from './support.js';

const member = (ordinal: number, state: MemberState) => ({
  ordinal,
  id: `id-${ordinal}`,
  address: `127.0.0.1:${ordinal}`,
  zone: '',
  machine: '',
  weight: 1,
  state,
  incarnation: 1,
  drained: false,
  shard: 0,
  pinned: false,
  givenUp: 0,
  certificate: '',
});

const row = { target: [1, 2], floor: 2, founded: 0, before: [], ending: null };
const view: View = {
  clusterId: 'c',
  epoch: 5,
  parameters: {
    bucketCount: 2,
    replicaCount: 2,
    minInSync: 2,
    policy: 'ring',
    shardCount: 0,
    shardSpread: 'even',
    leaseMs: 700,
    graceMs: 800,
    rebalanceRateBytes: 0,
    rebalancePaused: false,
    slowAfterMs: 0,
  },
  members: new Map([
    [1, member(1, MemberState.Up)],
    [2, member(2, MemberState.Down)],
  ]),
  ...tableOf([
    { log: 7, buckets: [0], epoch: 1, replicas: [1, 2], ...row },
    { log: 8, buckets: [1], epoch: 5, replicas: [1], ...row },
  ])!,
  namespaces: new Map(),
  users: new Map(),
  change: NO_CHANGE,
  reason: 'server 2 is down',
  atMs: 0,
};

const work = { recordsToSend: 0, recordsSent: 0, bytesSent: 0, recordsToGet: 0, recordsGot: 0 };
const disk = {
  dataBytes: 8192,
  logBytes: 5 * 2 ** 20,
  reserveBytes: 0,
  freeBytes: 2 ** 34,
  minFreeBytes: 2 ** 28,
  fileSystem: '',
};
const held = {
  disk,
  buckets: 2,
  primaries: 2,
  records: 1500,
  bytes: 4096,
  isSilent: false,
  unheardSecondaries: [],
  isRepairing: false,
  drainWaitsFor: '',
  ...work,
};
const status: GetStatusResponse = {
  leaders: [],
  store: undefined,
  clusterId: 'c',
  epoch: 5,
  reason: 'server 2 is down',
  members: [
    {
      member: member(1, MemberState.Up),
      ...held,
      primaryRecords: 0,
      silentMs: 0,
      isUnreachable: false,
    },
    {
      member: member(2, MemberState.Down),
      ...held,
      primaryRecords: 0,
      silentMs: 0,
      isUnreachable: false,
    },
    {
      member: member(3, MemberState.Replaced),
      ...held,
      primaryRecords: 0,
      silentMs: 0,
      isUnreachable: false,
    },
  ],
  bucketCount: 2,
  replicaCount: 2,
  copies: [{ least: 1, most: 2 }],
  poolReplicas: [],
  backupMs: 0,
  namespaces: [],
  records: 1500,
  underReplicated: 1,
  unavailable: 0,
  stalled: 0,
  viewChange: {
    phase: 'moving',
    replicasPlanned: 4,
    replicasMoved: 1,
    recordsPlanned: 3000,
    recordsMoved: 700,
    bytesPlanned: 8192,
    bytesMoved: 2048,
    replicasLeast: 3,
    recordsChecked: 0,
    recordsToCheck: 0,
    elapsedMs: 1500,
    number: 4,
    cancelled: false,
    secondsLeft: 4.5,
    waitsFor: '',
    paused: false,
    rateBytes: 0,
  },
  brake: '',
  events: [],
  // As from a view leader of 0.1, which sends only words.
  problems: [],
  warnings: ['one bucket has fewer copies than wanted'],
};

test('ok-to-stop refuses a primary whose secondaries do not hear each other (M3)', async () => {
  const all = [1, 2, 3];
  const client = { view: () => Promise.resolve(viewOf(5, rowOf(1, all), all)) };
  const members = all.map((ordinal) => ({
    ...status.members[0]!,
    member: member(ordinal, MemberState.Up),
    unheardSecondaries: ordinal === 3 ? [2] : [],
  }));
  const fakes = { client, status: { ...status, members } };
  const { code, stdout } = await kvsClient(['server', 'ok-to-stop', '1'], fakes);
  expect([code, stdout]).toEqual([4, expect.stringContaining('servers 2 and 3 cannot reach')]);
  expect((await kvsClient(['server', 'ok-to-stop', '2'], fakes)).code).toBe(0);
});

test('ok-to-stop refuses a server from which another one may be repairing (M3)', async () => {
  const all = [1, 2, 3];
  const client = { view: () => Promise.resolve(viewOf(5, rowOf(1, all), all)) };
  const members = all.map((ordinal) => ({
    ...status.members[0]!,
    member: member(ordinal, MemberState.Up),
    isRepairing: ordinal === 3,
  }));
  const fakes = { client, status: { ...status, members } };
  const { code, stdout } = await kvsClient(['server', 'ok-to-stop', '1'], fakes);
  expect([code, stdout]).toEqual([
    4,
    expect.stringContaining('server 3 may need data from server 1 to repair'),
  ]);
  expect((await kvsClient(['server', 'ok-to-stop', '3'], fakes)).code).toBe(0);
});

describe('status', () => {
  test('is a screen for people', async () => {
    const { code, stdout } = await kvsClient(['status'], { status });
    expect(code).toBe(0);
    expect(stdout.split('\n')).toEqual([
      'cluster      c',
      'health       serving, with fewer servers or copies than wanted',
      'epoch        5 (server 2 is down)',
      'servers      1 up, 1 down',
      'buckets      2, 1 to 2 replicas each (2 wanted)',
      '             1 under-replicated, 0 unavailable',
      'tried        all buckets take reads and writes',
      'records      1,500',
      'last backup  none',
      'view change  moving █████··············· 700 of 3,000 records sent (23 %), 2.0 KiB, 1 of 4 replicas handed over, 1.5 s, 5 s left',
      'warning      one bucket has fewer copies than wanted',
      '',
    ]);
  });

  test('shows the age of the last backup', async () => {
    const fakes = { status: { ...status, backupMs: Date.now() - 26.5 * 3_600_000 } };
    expect((await kvsClient(['status'], fakes)).stdout).toContain('last backup  26h ago');
    const { stdout } = await kvsClient(['status', '-o', 'json'], fakes);
    expect(Math.floor(JSON.parse(stdout).backup_age_seconds / 3600)).toBe(26);
  });

  test('claims nothing about buckets that it could not try', async () => {
    const denied = await kvsClient(['status'], { status, trial: { isDenied: true } });
    expect(denied.stdout).not.toContain('take reads and writes');
    const pooled = await kvsClient(['status'], { status: { ...status, poolReplicas: [1] } });
    expect(pooled.stdout).toContain('tried        2 buckets take reads and writes');
    const stalled = await kvsClient(['status'], { status: { ...status, stalled: 1 } });
    expect(stalled.stdout).toContain('tried        servers answer, but writes to 1 bucket wait');
  });

  test('has stable names for programs', async () => {
    const { stdout } = await kvsClient(['status', '-o', 'json'], { status });
    expect(JSON.parse(stdout)).toMatchObject({
      ok: false,
      epoch: 5,
      servers: 2,
      servers_up: 1,
      buckets: 2,
      records: 1500,
      under_replicated: 1,
      view_change: { phase: 'moving', replicas_planned: 4, replicas_least: 3, seconds: 1.5 },
    });
  });

  test('shows the warnings of a view leader that sends no problems', async () => {
    const { stdout } = await kvsClient(['status', '-o', 'json'], { status });
    const facts = {
      kind: 'other',
      servers: [],
      namespace: null,
      user: null,
      figures: {},
      names: {},
    };
    const [text] = status.warnings;
    const { problems, warnings, events } = JSON.parse(stdout);
    expect(problems).toEqual([{ ...facts, severity: 'warning', remedies: [], text }]);
    expect([warnings, events]).toEqual([[text], []]);
  });

  describe('with typed problems', () => {
    const outlook = { replacedInMs: Infinity, isIrreplaceable: true };
    const found: Problem[] = [
      { kind: 'server-missing', server: 2, silentMs: 5000, removal: 'nothing', ...outlook },
      { kind: 'no-servers' },
    ];
    const problems = found.map((one) => problemToWire(one, view.members));
    const warnings = found.map((one) => problemText(one, view.members));
    const events = [
      factsToWire({ kind: 'server-down', server: 2, cause: 'silent', silentMs: 1200 }),
    ];
    const fakes = { status: { ...status, problems, warnings, events } };
    const flags = ['--leader', '127.0.0.1:7777'];
    const remove = 'kvs-client server remove 2 --leader 127.0.0.1:7777';
    const start = 'kvs-server --leader=127.0.0.1:7777 --data-dir=kvs-server-3';

    test('gives programs their facts, and remedies that lead to this cluster', async () => {
      const shown = JSON.parse((await kvsClient([...flags, 'status', '-o', 'json'], fakes)).stdout);
      const none = { namespace: null, user: null };
      expect(shown.events).toEqual([
        {
          kind: 'server-down',
          servers: [2],
          ...none,
          figures: { silentMs: 1200 },
          names: { cause: 'silent' },
        },
      ]);
      expect(shown.problems).toEqual([
        {
          kind: 'server-missing',
          servers: [2],
          ...none,
          figures: { silentMs: 5000, isIrreplaceable: 1 },
          names: { removal: 'nothing' },
          severity: 'warning',
          remedies: [remove.split(' ')],
          text: shown.warnings[0],
        },
        {
          kind: 'no-servers',
          servers: [],
          ...none,
          figures: {},
          names: {},
          severity: 'critical',
          remedies: [start.split(' ')],
          text: shown.warnings[1],
        },
      ]);
      expect(shown.warnings).toEqual([
        warnings[0]!.replace(/`.*`/, `\`${remove}\``),
        warnings[1]!.replace(/`.*`/, `\`${start}\``),
      ]);
    });

    test('gives each step with a command a line of its own', async () => {
      const { stdout } = await kvsClient([...flags, 'status'], fakes);
      const [missing, none] = problems;
      const stepLine = (step = '', command = '') =>
        ' '.repeat(15) + step.replace(/`.*`/, `\`${command}\``);
      expect(stdout.split('\n').slice(-5, -1)).toEqual([
        `warning      ${[missing!.summary, ...missing!.steps.slice(0, -1)].join('; ')}`,
        stepLine(missing!.steps.at(-1), remove),
        `warning      ${none!.summary}`,
        stepLine(none!.steps[0], start),
      ]);
    });
  });

  test.each([
    [{ underReplicated: 0, members: status.members.slice(0, 1), warnings: [] }, 'ok'],
    [{ underReplicated: 0, members: status.members.slice(0, 1) }, 'serving, with warnings'],
    [{ unavailable: 1 }, '1 bucket unavailable'],
    [{ stalled: 1 }, '1 bucket without writes'],
    [{ members: [] }, 'not founded: no server has registered'],
    [{ members: status.members.slice(1, 2) }, 'no server is up'],
  ])('%j', async (change, health) => {
    const { code, stdout } = await kvsClient(['status'], { status: { ...status, ...change } });
    expect(code).toBe(/^(ok|serving)/.test(health) ? 0 : 5);
    expect(stdout.split('\n')[1]).toBe(`health       ${health}`);
  });
});

describe('without the view leader', () => {
  const members = new Map([1, 2, 3].map((ordinal) => [ordinal, member(ordinal, MemberState.Up)]));
  const rows = [0, 1].map((at) => ({
    log: at + 7,
    buckets: [at],
    epoch: 1,
    replicas: [1, 2],
    ...row,
  }));
  const last = { ...view, members, ...tableOf(rows)! };
  const fakesWithout = (dead: number) => ({
    status: KvsError.ofCode(Code.Unavailable, 'the view leader does not answer'),
    // The trial cannot see everything: a client may lack permissions, or a lease may still run.
    trial: { view: last },
    client: { view: () => Promise.resolve(last) },
    answering: [1, 2, 3].filter((one) => one !== dead).map((one) => `127.0.0.1:${one}`),
  });

  test.each([
    ['no server', 0, '3 up, 0 down', 0],
    ['the primary', 1, '2 up, 1 down', 5],
    ['a secondary', 2, '2 up, 1 down', 5],
    ['a server without data', 3, '2 up, 1 down', 0],
  ])('status reports what it has observed when %s is dead', async (_, dead, servers, code) => {
    const told = await kvsClient(['status'], fakesWithout(dead));
    expect(told).toMatchObject({ code, stdout: expect.stringContaining(servers) });
    expect(told.stdout).toContain('the last known view');
    const facts = { why: ANY_TEXT, isServing: code === 0, isOfStore: false };
    expect(told.stdout).toMatch(new RegExp(patternOf({ kind: 'leader-silent', ...facts })));
    const { stdout } = await kvsClient(['status', '-o', 'json'], fakesWithout(dead));
    expect(JSON.parse(stdout)).toMatchObject({ serving: code === 0, last_known_view: true });
  });

  test.each(['members', 'view'])('%s marks the view as the last known one', async (command) => {
    const { stdout, stderr } = await kvsClient([command, '-o', 'wide'], fakesWithout(2));
    expect(stdout).toMatch(/id-1 +\S+ +up .*\n.*id-2 +\S+ +silent/);
    expect(stderr).toContain('this is the last known view');
    const relayed = await kvsClient(['--server', '127.0.0.1:1', command], fakesWithout(2));
    expect(relayed.stdout).toMatch(/ 2 +\S+ +unknown/);
  });
});

describe('members', () => {
  test('are a table for people', async () => {
    expect((await kvsClient(['members'], { status })).stdout.split('\n').slice(0, 2)).toEqual([
      'SERVER  ADDRESS      STATE     BUCKETS  PRIMARIES  RECORDS  SIZE     FREE',
      '     1  127.0.0.1:1  up              2          2     1500  4.0 KiB  16.0 GiB',
    ]);
    const { stdout } = await kvsClient(['members', '-o', 'wide'], { status });
    expect(stdout.split('\n').slice(0, 2)).toEqual([
      'SERVER  ID    ADDRESS      STATE     ZONE  MACHINE  WEIGHT  BUCKETS  PRIMARIES  RECORDS  SIZE     DATA     LOG      FREE      BUILD',
      '     1  id-1  127.0.0.1:1  up                            1        2          2     1500  4.0 KiB  8.0 KiB  5.0 MiB  16.0 GiB  -',
    ]);
  });

  test('are an object a line for programs; servers do not know the records', async () => {
    const client = { view: () => Promise.resolve(view) };
    const argv = ['members', '-o', 'json'];
    const silence = KvsError.ofCode(Code.Unavailable, 'the view leader does not answer');
    const { stdout } = await kvsClient(argv, { client, status: silence });
    expect(
      stdout
        .trimEnd()
        .split('\n')
        .map((line) => JSON.parse(line)),
    ).toEqual([
      {
        server: 1,
        id: 'id-1',
        address: '127.0.0.1:1',
        state: 'up',
        zone: '',
        machine: '',
        weight: 1,
        buckets: 2,
        primaries: 2,
        records: null,
        bytes: null,
        disk_data_bytes: null,
        disk_log_bytes: null,
        disk_free_bytes: null,
        build: null,
        last_known_view: true,
      },
      expect.objectContaining({ id: 'id-2', state: 'down', buckets: 1, primaries: 0 }),
    ]);
  });
});

test('a drain is not reported as finished because another cluster lacks the server', async () => {
  const [first] = status.members;
  const answers = [0, 1].map(() => ({
    ...status,
    members: [{ ...first!, member: { ...member(1, MemberState.Up), drained: true } }],
  }));
  const other = { ...status, clusterId: 'other', members: [] };
  const drainServer = (): Promise<unknown> => Promise.resolve({ epoch: 6, buckets: 2 });
  const told = await kvsClient(['server', 'drain', '1'], {
    status: () => answers.pop() ?? other,
    client: { admin: { servers: { drain: drainServer } } },
  });
  expect(told).toMatchObject({
    code: 6,
    stdout: '',
    stderr: expect.stringContaining('WRONG_CLUSTER'),
  });
});

test('`rebalance status` shows its table only while data moves', async () => {
  const moving = await kvsClient(['rebalance', 'status'], { status });
  expect(moving.stdout).toMatch(/^SERVER {2,}TO SEND /m);
  expect(moving.stdout).not.toContain('…');
  const viewChange = { ...status.viewChange!, phase: 'idle' };
  const done = await kvsClient(['rebalance', 'status'], { status: { ...status, viewChange } });
  expect(done.stdout).not.toContain('TO SEND');
  expect(done.stdout).toMatch(/\ntransfers none: no server is sending or receiving data\n$/);
});

test.each([
  ['prints the least possible move', 3, 0, 'moved 4 replicas (least possible 3), 9 records'],
  ['omits a least possible move of 0', 0, 0, 'moved 4 replicas, 9 records'],
  ['omits the least possible move with shards', 1, 2, 'moved 4 replicas, 9 records'],
])('`rebalance wait` %s', async (_, replicasLeast, shard, expected) => {
  const members = [{ ...status.members[0]!, member: { ...member(1, MemberState.Up), shard } }];
  const viewChange = { ...status.viewChange!, phase: 'idle', replicasMoved: 4 };
  const lastMove = { replicasMoved: 4, replicasLeast, recordsMoved: 9, elapsedMs: 100 };
  const fakes = { status: { ...status, members, viewChange, lastMove } };
  expect((await kvsClient(['rebalance', 'wait'], fakes)).stdout).toContain(expected);
});

test('`rebalance wait` omits a move after which a server has restarted', async () => {
  const viewChange = { ...status.viewChange!, phase: 'idle', replicasMoved: 0 };
  const lastMove = { replicasMoved: 4, replicasLeast: 4, recordsMoved: 9, elapsedMs: 100 };
  const fakes = { status: { ...status, viewChange, lastMove } };
  const { stdout } = await kvsClient(['rebalance', 'wait', '-o', 'json'], fakes);
  expect(Object.keys(JSON.parse(stdout))).toEqual(['epoch', 'servers']);
});

test.each(['idle', 'waiting'])('JSON has no counts of a former change when %s', async (phase) => {
  const members = [{ ...status.members[0]!, recordsToSend: 9, recordsSent: 9 }];
  const fakes = { status: { ...status, members, viewChange: { ...status.viewChange!, phase } } };
  const told = async (...argv: string[]): Promise<unknown> =>
    JSON.parse((await kvsClient([...argv, '-o', 'json'], fakes)).stdout);
  expect(await told('rebalance', 'status')).toMatchObject({
    planned: 0,
    records: 0,
    seconds: 0,
    servers: [{ expected: 0, sent: 0 }],
  });
  expect(await told('status')).toMatchObject({ view_change: { replicas_moved: 0, seconds: 0 } });
});

test.each([
  [
    'placement preview --add 1',
    {
      moves: [{ from: 1, to: 4 }],
      servers: [
        { server: 1, id: 'id-1' },
        { server: 4, id: null },
      ],
    },
  ],
  ['server ok-to-stop id-2', { servers: [2] }],
  ['server drain id-2 --undo', { server: 2 }],
  ['server drain id-2 --no-wait', { server: 2 }],
  ['server remove id-2', { server: 2, older: [{ server: 1 }] }],
  ['shards of id-2', { server: 2 }],
  ['shards add-member 1 id-2', { server: 2 }],
])('the JSON of %s names servers by number', async (line, expected) => {
  const load = { replicasBefore: 1, replicasAfter: 1, primariesBefore: 1, primariesAfter: 1 };
  const preview = () => ({
    moves: [{ from: 1, to: 4, replicas: 1, records: 1, bytes: 1 }],
    loads: [1, 4].map((server) => ({ server, ...load, bytesBefore: 1, bytesAfter: 1 })),
    shortage: '',
    replicasLeast: 1,
    seconds: 0,
  });
  const older = [{ server: 'id-1', buckets: 1, records: 1 }];
  const command = () => ({ epoch: 6, buckets: 1, bucketsLost: 0, older });
  const admin = {
    rebalance: { preview },
    servers: { drain: command, remove: command },
    shards: { list: () => [{ shard: 1, members: [{ id: 'id-2' }] }], addServer: command },
  };
  const client = { admin, view: () => Promise.resolve(view) };
  const members = status.members.map((one) => ({
    ...one,
    member: { ...one.member!, drained: true },
  }));
  const fakes = { status: { ...status, members }, client };
  const { stdout } = await kvsClient([...line.split(' '), '-o', 'json'], fakes);
  expect(JSON.parse(stdout)).toMatchObject(expected);
});

const DRAINED = { drained: true, emptied: { lastWrite: 0 } };

describe('a server without buckets whose drain has not ended (D5)', () => {
  const draining = { ...member(2, MemberState.Up), drained: true };
  const statusWith = (more: object): GetStatusResponse => {
    const first = status.members[0]!;
    const own = { member: { ...draining, ...more }, buckets: 0, drainWaitsFor: 'a holder' };
    const viewChange = { ...status.viewChange!, phase: 'idle' };
    return { ...status, viewChange, members: [first, { ...first, ...own }] };
  };
  const left = viewOf(5, rowOf(1, [1, 3]), [1, 2, 3]);
  const answer = {
    epoch: 5,
    replicas: 0,
    buckets: 0,
    bucketsLost: 0,
    older: [],
    mayHaveCausalWrites: true,
  };
  const command = (): Promise<unknown> => Promise.resolve(answer);
  const client = {
    view: () => Promise.resolve({ ...left, members: new Map(left.members).set(2, draining) }),
    admin: { servers: { drain: command, choose: command, remove: command } },
  };

  test.each([
    ['server drain 2 --no-wait', /is draining.*waits: a holder/],
    ['members', /draining/],
    ['server ok-to-stop 2', /must not stop: the drain/],
    ['server remove 2', /may have causal writes/],
  ])('is not reported as safe by %s', async (line, text) => {
    const { stdout } = await kvsClient(line.split(' '), { status: statusWith({}), client });
    expect(stdout).toMatch(text);
  });

  test.each(['server drain 2', 'view change --servers 1'])(
    'is awaited by %s, also if replaced',
    async (line) => {
      const answers = [1, 2, 3, 4].map(() => statusWith({ state: MemberState.Replaced }));
      const fakes = { status: () => answers.pop() ?? statusWith(DRAINED), client };
      const { code } = await kvsClient(line.split(' '), fakes);
      expect([answers, code]).toEqual([[], 0]);
    },
  );
});

test.each([
  ['stopped', MemberState.Down, '1,2'],
  ['yet to join', MemberState.Up, '1,2,127.0.0.1:3,db4:7411'],
] as const)(
  'view change does not wait for a move while a server is %s',
  async (_, state, names) => {
    const removed = { ...member(3, MemberState.Replaced), givenUp: 4 };
    const known = [member(1, MemberState.Up), member(2, state)];
    const members = [...known, removed].map((one) => ({
      ...status.members[0]!,
      member: one,
    }));
    const sent: string[] = [];
    const choose = (ids: string[]): object => ({ epoch: 5, replicas: sent.push(...ids) });
    const { code, stdout } = await kvsClient(['view', 'change', `--servers=${names}`], {
      status: { ...status, members, viewChange: { ...status.viewChange!, phase: 'moving' } },
      client: { admin: { servers: { choose } } },
    });
    expect([code, sent]).toEqual([0, ['id-1', 'id-2']]);
    expect(stdout.includes('no server has joined at db4:7411 yet')).toBe(names.includes('db4'));
  },
);

test('view change drains no server while a named address is unknown', async () => {
  const sent: string[] = [];
  const choose = (ids: string[]): object => ({ epoch: 5, replicas: sent.push(...ids) });
  const { stderr } = await kvsClient(['view', 'change', '--servers=1,tpyo:2', '--no-wait'], {
    status: {
      ...status,
      members: [1, 2].map((one) => ({
        ...status.members[0]!,
        member: member(one, MemberState.Up),
      })),
    },
    client: { admin: { servers: { choose } } },
  });
  expect(stderr).toMatch(/tpyo:2.*nothing was changed/);
  expect(sent).toEqual([]);
});

test('an address names the server that runs there, also if a newer one has had it', async () => {
  const returned = member(1, MemberState.Up);
  const { address } = returned;
  const members = [returned, { ...member(2, MemberState.Down), address }].map((one) => ({
    ...status.members[0]!,
    member: one,
  }));
  const sent: string[] = [];
  const choose = (ids: string[]): object => ({ epoch: 5, replicas: sent.push(...ids) });
  await kvsClient(['view', 'change', '--servers', address, '--no-wait'], {
    status: { ...status, members },
    client: { admin: { servers: { choose } } },
  });
  expect(sent).toEqual(['id-1']);
});

test('a server is named by its number, its id or its address', async () => {
  const removed: string[] = [];
  const removeServer = (id: string): Promise<unknown> => {
    removed.push(id);
    return Promise.resolve({ epoch: 6, buckets: 0, bucketsLost: 0, older: [] });
  };
  const { id, address } = member(2, MemberState.Down);
  for (const name of ['2', id, address, 'unknown']) {
    await kvsClient(['server', 'remove', name], {
      status,
      client: { admin: { servers: { remove: removeServer } } },
    });
  }
  expect(removed).toEqual([id, id, id, 'unknown']);
});

describe('view', () => {
  test('once', async () => {
    const client = { view: () => Promise.resolve(view) };
    const { stdout } = await kvsClient(['view', '-o', 'json'], { client });
    expect(JSON.parse(stdout)).toMatchObject({
      epoch: 5,
      reason: 'server 2 is down',
      at: '1970-01-01T00:00:00.000Z',
      members: [{ id: 'id-1', buckets: 2, primaries: 2 }, { id: 'id-2' }],
    });
    const text = (await kvsClient(['view'], { client })).stdout;
    expect(text).toContain('epoch    5\n');
    expect(text).toMatch(/^SERVER +ADDRESS +STATE +BUCKETS +PRIMARIES\n +1 +\S+ +up +2 +2$/m);
  });

  test('--watch prints a line an epoch until Ctrl-C', async () => {
    const interrupt = new AbortController();
    const client = {
      watchView: (onView: (view: View) => void) => {
        onView(view);
        onView({ ...view, epoch: 6, reason: 'server 2 is up' });
        setImmediate(() => interrupt.abort());
        return () => undefined;
      },
    };
    const told = await kvsClient(['view', '--watch'], { client, interrupted: interrupt.signal });
    expect(told.code).toBe(130);
    expect(told.stdout.split('\n')).toEqual([
      'epoch 5  1970-01-01T00:00:00.000Z  1 up, 1 down  server 2 is down',
      'epoch 6  1970-01-01T00:00:00.000Z  1 up, 1 down  server 2 is up',
      '',
    ]);
  });
});

test('locate shows the path from the key to its servers', async () => {
  const client = {
    view: () => Promise.resolve(view),
    admin: {
      locate: () => {
        const replicas = ['127.0.0.1:1', '127.0.0.1:2'];
        return Promise.resolve({ bucket: 0, epoch: 1, primary: '127.0.0.1:1', replicas });
      },
    },
  };
  const { stdout } = await kvsClient(['locate', 'a', '-o', 'json'], { client });
  expect(JSON.parse(stdout)).toEqual({
    key: 'a',
    hash: 1_009_084_850,
    bucket: 0,
    epoch: 1,
    primary: '127.0.0.1:1',
    replicas: ['127.0.0.1:1', '127.0.0.1:2'],
    servers: [1, 2],
  });
});

describe('view leaders', () => {
  const store = { name: 'etcd://a:2379/kvs', shared: true, problem: 'no answer' };
  const leaders = [
    { id: 'x', address: 'a:7400', role: 'active', silentMs: 9000, sinceMs: 1000 },
    { id: 'y', address: 'b:7400', role: 'standby', silentMs: 0, sinceMs: 0 },
  ].map((leader) => Object.assign(leader, { zone: '', machine: '' }));
  const list = {
    id: 'y',
    role: 'standby',
    active: '',
    leaders,
    store,
    takeovers: 1,
    relayed: false,
  };

  test('`leader list` ends with 5 if only a standby answers', async () => {
    const { code, stdout, stderr } = await kvsClient(['leader', 'list'], { leaders: list });
    expect(stdout).toMatch(
      /a:7400 +active +silent +9.0 s[^]*b:7400 +standby +up[^]*fails: no answer/,
    );
    expect([code, stderr]).toEqual([5, expect.stringContaining('no active view leader answers')]);
  });

  test('`status` has the same fields as `leader list`', async () => {
    const listed = await kvsClient(['leader', 'list', '-o', 'json'], { leaders: list });
    const shown = await kvsClient(['status', '-o', 'json'], {
      status: { ...status, leaders, store },
    });
    const since = '1970-01-01T00:00:01.000Z';
    const first = {
      id: 'x',
      address: 'a:7400',
      active: true,
      since,
      state: 'silent',
      silent_ms: 9000,
      build: null,
      zone: '',
      machine: '',
    };
    expect(JSON.parse(listed.stdout.split('\n')[0]!)).toEqual({ ...first, store });
    expect(JSON.parse(shown.stdout)).toMatchObject({ leaders: [first, { active: false }], store });
  });
});

test('rebalance wait gives a view leader that is still starting the time of --timeout', async () => {
  const refused = KvsError.ofCode(Code.Unavailable, 'the view leader does not answer');
  let asked = 0;
  const late = (): GetStatusResponse => {
    if (asked++ === 0) throw refused;
    return { ...status, viewChange: undefined };
  };
  const waited = await kvsClient(['rebalance', 'wait'], { status: late });
  expect(waited).toMatchObject({ code: 0, stdout: 'epoch 5: 1 server\n' });
  const failed = await kvsClient(['rebalance', 'wait', '--timeout', '100ms'], { status: refused });
  expect(failed.code).toBe(5);
});
