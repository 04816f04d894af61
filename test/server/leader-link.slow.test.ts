import { afterEach, expect, test } from '@jest/globals';
import { type sendUnaryData, status } from '@grpc/grpc-js';
import { pino } from 'pino';

import { Relay } from '../../src/tools/harness/relay.js';
import { type Credentials, PLAIN } from '../../src/transport/security/credentials.js';
import { LeaderLink } from '../../src/server/leader-link.js';
import { unavailableError } from '../../src/transport/grpc-errors.js';
import { Listener } from '../../src/transport/listener.js';
import { viewToWire } from '../../src/wire/convert-view.js';
import { LeaderServiceService, type RegisterRequest } from '../../src/wire/gen/kvs/v1/leader.js';
import { rowOf, viewOf } from '../core/views.js';

const SERVER = {
  id: 'id',
  address: 'a',
  zone: '',
  machine: '',
  weight: 1,
  incarnation: 1,
  start: 1,
};
const undo: (() => unknown)[] = [];

afterEach(async () => {
  for (const step of undo.splice(0).toReversed()) await step();
});

/**
 * A view leader. `objection`: why it refuses the next registration; '' if it does not. `hold`
 * decides when an answer is sent.
 */
async function leader(
  objection = () => '',
  hold = (answer: () => void) => answer(),
): Promise<number> {
  const listener = new Listener([]);
  undo.push(() => listener.cut());
  const methods = Object.keys(LeaderServiceService);
  const refuseAll = Object.fromEntries(methods.map((name) => [name, () => undefined]));
  listener.addService(LeaderServiceService, {
    ...refuseAll,
    listLeaders: (_: unknown, done: (error: null, response: unknown) => void) =>
      done(null, { id: '', role: 'active', active: '', leaders: [], takeovers: 0, relayed: false }),
    register: (_: unknown, done: (error: unknown, response?: unknown) => void) => {
      const details = objection();
      if (details !== '') {
        done({ code: status.UNAUTHENTICATED, details });
        return;
      }
      const view = viewToWire(viewOf(1, rowOf(1, [1]), [1]));
      hold(() => done(null, { ordinal: 1, clusterId: 'c', heartbeatIntervalMs: 100, view }));
    },
  } as never);
  const address = await listener.listen('127.0.0.1:0');
  return Number(address.split(':').at(-1));
}

/** Returns a relay to the port, whose first `lost` connections are silent. */
async function lossy(port: number, lost: number): Promise<Relay> {
  const relay = await Relay.to((earlier) => (earlier < lost ? 'stall' : `127.0.0.1:${port}`));
  undo.push(() => relay.close());
  return relay;
}

/** Returns the number that the view leader gives the server. */
function register(port: number, credentials: Credentials): Promise<number> {
  return new Promise((resolve, reject) => {
    const link = new LeaderLink(
      [`127.0.0.1:${port}`],
      credentials,
      () => ({ ...SERVER, clusterId: '', view: null }),
      pino({ level: 'silent' }),
      ({ ordinal }) => resolve(ordinal),
      () => undefined,
      reject,
    );
    undo.push(() => link.close());
    link.start();
  });
}

test('an attempt to register whose packets were lost is begun again, on another connection', async () => {
  const relay = await lossy(await leader(), 1);
  expect(await register(relay.port, PLAIN)).toBe(1);
  expect(relay.accepted).toBeGreaterThan(1);
});

test('a registration succeeds although each answer arrives after the next attempt', async () => {
  let former = (): void => undefined;
  const hold = (answer: () => void): void => {
    former();
    former = answer;
  };
  expect(await register(await leader(() => '', hold), PLAIN)).toBe(1);
});

test('a member sends its view only to a view leader that recovers, and needs none in return', async () => {
  const view = viewOf(4, rowOf(1, [1]), [1]);
  const requests: RegisterRequest[] = [];
  const listener = new Listener([]);
  undo.push(() => listener.cut());
  listener.addService(LeaderServiceService, {
    register: ({ request }: { request: RegisterRequest }, done: sendUnaryData<unknown>) => {
      requests.push(request);
      if (request.view === undefined) done(unavailableError('RECOVERING', 'it waits'));
      else done(null, { ordinal: 1, clusterId: 'test', heartbeatIntervalMs: 100 });
    },
  });
  const address = await listener.listen('127.0.0.1:0');
  const registered = await new Promise((resolve, reject) => {
    const describe = () => ({ ...SERVER, clusterId: 'test', view });
    const log = pino({ level: 'silent' });
    const link = new LeaderLink([address], PLAIN, describe, log, resolve, reject, reject);
    undo.push(() => link.close());
    link.start();
  });
  expect(registered).toMatchObject({ ordinal: 1, view });
  expect(requests[0]).toMatchObject({ epoch: 4, viewAtMs: view.atMs, view: undefined });
});

test('new certificates are used for the next attempt, although the connection is open', async () => {
  const certificates = { version: 1 };
  /** The number of connections at each attempt. */
  const opened: number[] = [];
  const port = await leader(() => {
    opened.push(relay.accepted);
    certificates.version += 1;
    return certificates.version === 2 ? 'the certificate is not accepted any more' : '';
  });
  const relay = await lossy(port, 0);
  const credentials = {
    ...PLAIN,
    get version() {
      return certificates.version;
    },
  };
  expect(await register(relay.port, credentials)).toBe(1);
  expect(opened[1]).toBeGreaterThan(opened[0]!);
});
