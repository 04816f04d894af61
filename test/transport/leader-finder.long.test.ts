// Servers and clients find the active view leader among fake ones (H1).
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';

import type { sendUnaryData, ServerWritableStream, ServiceError } from '@grpc/grpc-js';
import { afterEach, expect, test } from '@jest/globals';
import { pino } from 'pino';

import { Client } from '../../src/client/client.js';
import { Connection } from '../../src/client/connection.js';
import type { Admin } from '../../src/client/index.js';
import { Router } from '../../src/client/router.js';
import { ViewSource } from '../../src/client/view-source.js';
import type { View } from '../../src/core/view/view.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';
import { LeaderLink } from '../../src/server/leader-link.js';
import { leaderRelay } from '../../src/server/leader-relay.js';
import { codeOf, insecure } from '../../src/tools/harness/grpc-js.js';
import { Relay } from '../../src/tools/harness/relay.js';
import type { Resolve } from '../../src/transport/discovery/candidates.js';
import { standbyError } from '../../src/transport/grpc-errors.js';
import { Listener } from '../../src/transport/listener.js';
import { PLAIN } from '../../src/transport/security/credentials.js';
import { viewToWire, viewUpdateToWire } from '../../src/wire/convert-view.js';
import { LeaderServiceClient, LeaderServiceService } from '../../src/wire/gen/kvs/v1/leader.js';
import { rowOf, viewOf } from '../core/views.js';

const WAIT_MS = 20_000;
const undo: (() => unknown)[] = [];

afterEach(async () => {
  for (const step of undo.splice(0).toReversed()) await step();
});

/** A view leader on a shared store. Its view has the epoch `takeovers`. */
class Fake {
  address = '';
  /** 0: a standby. */
  takeovers = 0;
  isFrozen = false;
  storeProblem = '';
  isShared = true;
  /** The view leaders that it reports. */
  known: Fake[] = [];
  readonly calls: string[] = [];
  streams = 0;
  /** `seeker` of the last request. */
  seeker: string | undefined;

  async listen(address = '127.0.0.1:0'): Promise<this> {
    const listener = new Listener([]);
    undo.push(() => listener.cut());
    const unary = (name: string, answer: () => object) => {
      return (call: { request: { seeker?: string } }, done: sendUnaryData<object>): void => {
        this.seeker = call.request.seeker;
        this.calls.push(name);
        if (this.isFrozen) return;
        if (this.takeovers > 0 || name === 'listLeaders') done(null, answer());
        else done(standbyError(this.active));
      };
    };
    const stream = (call: ServerWritableStream<unknown, object>, first?: object): void => {
      if (this.takeovers === 0) call.emit('error', standbyError(this.active));
      else if (first !== undefined) call.write(first);
      this.streams += 1;
      call.on('cancelled', () => (this.streams -= 1));
    };
    listener.addService(LeaderServiceService, {
      listLeaders: unary('listLeaders', () => this.list()),
      getView: unary('getView', () => ({ view: viewToWire(this.view) })),
      deleteNamespace: unary('deleteNamespace', () => ({ epoch: this.takeovers })),
      listUsers: unary('listUsers', () => ({ users: [] })),
      register: unary('register', () => {
        return { ordinal: 1, clusterId: 'c', heartbeatIntervalMs: 1, view: viewToWire(this.view) };
      }),
      heartbeat: (call: never) => stream(call),
      watchView: (call: never) => {
        stream(call, {
          update: viewUpdateToWire({ type: 'viewUpdate', view: this.view, delta: null }),
        });
      },
    });
    this.address = await listener.listen(address);
    return this;
  }

  count(name: string): number {
    return this.calls.filter((call) => call === name).length;
  }

  private get view(): View {
    return viewOf(this.takeovers, rowOf(1, [1]), [1]);
  }

  private get active(): string {
    return this.known.findLast(({ takeovers }) => takeovers > 0)?.address ?? '';
  }

  private get role(): string {
    return this.takeovers > 0 ? 'active' : 'standby';
  }

  private list(): object {
    const { address: id, role, active, takeovers, storeProblem: problem } = this;
    const leaders = this.known.map((one) => {
      return {
        id: one.address,
        address: one.address,
        role: one.role,
        silentMs: 0,
        sinceMs: 0,
        zone: '',
        machine: '',
      };
    });
    const store = { name: 'store', shared: this.isShared, problem };
    return { id, role, active, leaders, store, takeovers, relayed: false };
  }
}

/** Returns an active view leader and a standby, which do not report each other. */
async function pair(): Promise<[Fake, Fake]> {
  const [first, second] = await Promise.all([new Fake().listen(), new Fake().listen()]);
  first.takeovers = 1;
  return [first, second];
}

/** A load balancer. Each connection leads to the next target; null swallows it. */
async function balancer(...targets: (Fake | null)[]): Promise<string> {
  const relay = await Relay.to((turn) => targets[turn % targets.length]?.address ?? 'stall');
  undo.push(() => relay.close());
  return relay.address;
}

function blackHole(): Promise<string> {
  return balancer(null);
}

function adminOf(views: ViewSource): Admin {
  return new Client(new Connection(views, new Router(views, []), 5000), 'default').admin;
}

function client(addresses: readonly string[], resolve?: Resolve): ViewSource {
  const views = new ViewSource(addresses.join(','), '', WAIT_MS, PLAIN, resolve);
  undo.push(() => views.close());
  return views;
}

/** Starts the link of a server. `epochs`: those of its registrations. */
function serverOf(addresses: readonly string[]): { link: LeaderLink; epochs: number[] } {
  const epochs: number[] = [];
  const request = { id: 'id', address: 'a', zone: '', weight: 1, incarnation: 1, start: 1 };
  const link = new LeaderLink(
    addresses,
    PLAIN,
    () => ({ ...request, machine: '', clusterId: '', view: null }),
    pino({ level: 'silent' }),
    ({ view }) => void epochs.push(view.epoch),
    () => undefined,
    () => undefined,
  );
  undo.push(() => link.close());
  link.start();
  return { link, epochs };
}

/** Returns the address of a server that relays calls to its view leader. */
function relayOf(link: LeaderLink): Promise<string> {
  const relay = new Listener([]);
  undo.push(() => relay.cut());
  const forward = leaderRelay(
    () => link.leader,
    () => '',
    () => link.relayed,
  );
  relay.addService(LeaderServiceService, forward);
  return relay.listen('127.0.0.1:0');
}

function until(condition: () => boolean): Promise<void> {
  return waitFor(String(condition), WAIT_MS, condition);
}

const ROUTES: [string, (first: Fake, second: Fake) => Promise<string[]>][] = [
  ['a list with a black hole', async (a, b) => [await blackHole(), b.address, a.address]],
  ['a load balancer with a dead machine', async (a, b) => [await balancer(null, b, a)]],
  [
    'the address of a standby',
    (a, b) => {
      a.known = [a, b];
      b.known = [a, b];
      return Promise.resolve([b.address]);
    },
  ],
];
const FAULTS: [string, (leader: Fake) => unknown][] = [
  ['is frozen', (leader) => (leader.isFrozen = true)],
  ['is cut off from the store', (leader) => (leader.storeProblem = 'no answer')],
];

test.each(
  ROUTES.flatMap((route) => FAULTS.map((fault) => [route[0], fault[0], route, fault] as const)),
)(
  'with %s, a server and a client leave a view leader that %s for its successor',
  async (_, __, [, route], [, fault]) => {
    const [first, second] = await pair();
    const { epochs } = serverOf(await route(first, second));
    const views = client(await route(first, second));
    expect((await views.current()).epoch).toBe(1);
    await until(() => first.streams === 2 && epochs.length > 0);
    await views.commands.listLeaders();
    fault(first);
    second.takeovers = 2;
    await until(() => {
      views.late();
      return epochs.at(-1) === 2 && views.view?.epoch === 2;
    });
    expect(await adminOf(views).namespaces.delete('carts')).toEqual({ epoch: 2 });
    expect(first.count('deleteNamespace')).toBe(0);
  },
);

test('a server leaves a deposed view leader that notices nothing', async () => {
  const [first, second] = await pair();
  const { epochs } = serverOf([first.address, second.address]);
  await until(() => first.streams === 1);
  second.takeovers = 2;
  await until(() => second.streams === 1);
  expect(epochs.at(-1)).toBe(2);
});

test('a server keeps its stream to a silent view leader that no standby replaces', async () => {
  const [first, second] = await pair();
  const { link, epochs } = serverOf([first.address, second.address]);
  await until(() => first.streams === 1);
  first.isFrozen = true;
  await until(() => 'details' in link.leader);
  const asked = second.count('listLeaders');
  await until(() => second.count('listLeaders') > asked + 30);
  first.isFrozen = false;
  await until(() => !('details' in link.leader));
  expect([first.streams, epochs]).toEqual([1, [1]]);
});

test('a server reports to a standby for as long as it misses the active view leader', async () => {
  const [first, second] = await pair();
  serverOf([first.address, second.address]);
  await until(() => first.streams === 1);
  first.isFrozen = true;
  await until(() => second.seeker === 'id');
  first.isFrozen = false;
  await until(() => second.seeker === undefined);
  expect(first.streams).toBe(1);
});

test('each record of a name is a candidate, and the name is resolved again', async () => {
  const first = await new Fake().listen();
  const [, port] = first.address.split(':');
  const second = await new Fake().listen(`[::1]:${port}`).catch(() => null);
  const other = second ?? (await new Fake().listen(`127.0.0.2:${port}`));
  const host = second === null ? '127.0.0.2' : '::1';
  other.takeovers = 1;
  let records: string[] | null = ['127.0.0.1'];
  const views = client([`leaders.test:${port}`], () =>
    records === null ? Promise.reject(new Error('EAI_AGAIN')) : Promise.resolve(records),
  );
  const connected = views.current();
  await until(() => first.count('listLeaders') > 0);
  records = ['127.0.0.1', host];
  expect((await connected).epoch).toBe(1);
  // The DNS server fails together with the active view leader.
  records = null;
  other.isFrozen = true;
  first.takeovers = 2;
  expect(await adminOf(views).namespaces.delete('carts')).toEqual({ epoch: 2 });
});

test.each(['directly', 'through a server'])(
  'a command that is sent %s waits for a takeover',
  async (route) => {
    const [first, second] = await pair();
    const addresses = [first.address, second.address];
    const { link } = serverOf(addresses);
    await until(() => first.streams === 1);
    const views = client(route === 'directly' ? addresses : [await relayOf(link)]);
    first.takeovers = 0;
    const asked = second.count('listLeaders');
    const answer = adminOf(views).namespaces.delete('carts');
    await until(() => second.count('listLeaders') > asked + 5);
    second.takeovers = 2;
    expect(await answer).toEqual({ epoch: 2 });
    expect(second.count('deleteNamespace')).toBe(1);
  },
);

test('a client that reaches only a standby names the remedy', async () => {
  const [first, second] = await pair();
  first.address = '127.0.0.1:1';
  second.known = [first, second];
  const views = client([await balancer(second)]);
  const remedy = {
    message: expect.stringMatching(/is a standby, and the active view leader at 127.0.0.1:1 does/),
    hint: expect.stringMatching(/forward the port of any server/),
  };
  await expect(views.current(0)).rejects.toMatchObject(remedy);
  await expect(views.commands.status(2000)).rejects.toMatchObject(remedy);
});

test('of the calls that a view leader takes with it, only reads are repeated', async () => {
  const [first, second] = await pair();
  const admin = adminOf(client([first.address, second.address]));
  const push = first.calls.push.bind(first.calls);
  first.calls.push = (name) => {
    first.isFrozen = name !== 'listLeaders';
    return push(name);
  };
  const outcomes = Promise.allSettled([admin.namespaces.delete('carts'), admin.users.list()]);
  await until(() => first.count('deleteNamespace') + first.count('listUsers') === 2);
  first.calls.push = push;
  first.isFrozen = true;
  second.takeovers = 2;
  expect(await outcomes).toMatchObject([{ reason: { code: 'OUTCOME_UNKNOWN' } }, { value: [] }]);
  expect(second.count('deleteNamespace')).toBe(0);
});

test('a server ends the calls that it has relayed to a former view leader', async () => {
  const [first, second] = await pair();
  const { link } = serverOf([first.address, second.address]);
  await until(() => first.streams === 1);
  const server = new LeaderServiceClient(await relayOf(link), insecure());
  undo.push(() => server.close());
  const push = first.calls.push.bind(first.calls);
  first.calls.push = (name) => {
    first.isFrozen ||= name === 'listUsers';
    return push(name);
  };
  let failure: ServiceError | null = null;
  const ask = (): void => {
    server.listUsers({}, { deadline: Date.now() + 10 * WAIT_MS } as never, (error) => {
      // The server refuses calls while a stall of the machine makes the view leader seem silent.
      if (first.isFrozen) failure = error;
      else ask();
    });
  };
  ask();
  await until(() => first.isFrozen);
  second.takeovers = 2;
  await until(() => failure !== null);
  expect(codeOf(failure!)).toBe('OUTCOME_UNKNOWN');
});

test('a view leader without a shared store is not checked again', async () => {
  const [only, other] = await pair();
  only.isShared = false;
  other.takeovers = 1;
  const { epochs } = serverOf([only.address]);
  await until(() => epochs.length === 1 && only.count('listLeaders') > 0);
  // A server of another cluster measures the time.
  const pass = async (): Promise<void> => {
    const asked = other.count('listLeaders');
    await until(() => other.count('listLeaders') > asked + 2);
  };
  serverOf([other.address]);
  await pass();
  const asked = only.count('listLeaders');
  await pass();
  expect(only.count('listLeaders')).toBe(asked);
});

test('a program exits although a connection to a black hole was never established', async () => {
  const [first] = await pair();
  const library = new URL('../../dist/client/index.js', import.meta.url);
  const program = `const { connect } = await import('${library.href}');
    const client = await connect({ addresses: process.argv[1], timeoutMs: ${WAIT_MS} });
    await client.close();
    console.log('closed');`;
  const leader = `${await blackHole()},${first.address}`;
  const options = ['--input-type=module', '-e', program, leader];
  const { stdout } = await promisify(execFile)(process.execPath, options, { timeout: WAIT_MS });
  expect(stdout).toBe('closed\n');
});
