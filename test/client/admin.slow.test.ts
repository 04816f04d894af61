// What is known of a command to the view leader that got no answer (U1).

import type { sendUnaryData } from '@grpc/grpc-js';
import { afterEach, describe, expect, test } from '@jest/globals';

import { type Admin, connect } from '../../src/client/index.js';
import { leaderRelay } from '../../src/server/leader-relay.js';
import { Relay } from '../../src/tools/harness/relay.js';
import { LibraryChannel } from '../../src/transport/grpc/library-channel.js';
import { preconditionError, unavailableError } from '../../src/transport/grpc-errors.js';
import { Listener } from '../../src/transport/listener.js';
import { LeaderServiceService } from '../../src/wire/gen/kvs/v1/leader.js';

const undo: (() => unknown)[] = [];

afterEach(async () => {
  for (const step of undo.splice(0).toReversed()) await step();
});

type Serve = (done: sendUnaryData<object>, listener: Listener) => void;

function listening(handlersOf: (listener: Listener) => object): Promise<string> {
  const listener = new Listener([]);
  undo.push(() => listener.cut());
  listener.addService(LeaderServiceService, handlersOf(listener) as never);
  return listener.listen('127.0.0.1:0');
}

function leaderThat(serve: Serve): Promise<string> {
  return listening((listener) => {
    const handle = (_: unknown, done: sendUnaryData<object>): void => serve(done, listener);
    return { createNamespace: handle, listUsers: handle, reshard: handle };
  });
}

/** Returns the address of a view leader whose connection is reset when a command has arrived. */
async function resettingLeader(): Promise<string> {
  const relay: Relay = await Relay.to(await leaderThat(() => relay.cut()));
  undo.push(() => relay.close());
  return relay.address;
}

function relayTo(leader: string): Promise<string> {
  const client = new LibraryChannel(leader);
  undo.push(() => client.close());
  return listening(() =>
    leaderRelay(
      () => client,
      () => '',
    ),
  );
}

const UNKNOWN = { code: 'OUTCOME_UNKNOWN', outcome: 'unknown', exitCode: 6 };
const UNAVAILABLE = { code: 'UNAVAILABLE', outcome: 'not-done', exitCode: 5 };
/** Words that suggest that a call was sent. */
const MISLEADING = 'connection dropped, remote_addr=127.0.0.1:1';

describe.each([
  ['directly', (leader: string) => Promise.resolve(leader)],
  ['through a server', relayTo],
])('a command that is sent %s', (_, route) => {
  async function adminOf(leader: string): Promise<Admin> {
    const kvs = await connect({ addresses: await route(leader), timeoutMs: 1500, lazy: true });
    undo.push(() => kvs.close());
    return kvs.admin;
  }

  test.each<[string, () => Promise<string>, object]>([
    ['does not answer', () => leaderThat(() => undefined), UNKNOWN],
    ['closes the connection', () => leaderThat((__, listener) => listener.cut()), UNKNOWN],
    ['resets the connection', resettingLeader, UNKNOWN],
    ['fails while it works', () => leaderThat((done) => done({ code: 13 })), UNKNOWN],
    ['does not run', () => Promise.resolve('127.0.0.1:1'), UNAVAILABLE],
    [
      'has no view yet',
      () => leaderThat((done) => done(unavailableError('RECOVERING', MISLEADING))),
      UNAVAILABLE,
    ],
    [
      'refuses',
      () => leaderThat((done) => done(preconditionError('EXISTS', MISLEADING))),
      { code: 'EXISTS', outcome: 'not-done', exitCode: 1 },
    ],
  ])('to a view leader that %s', async (__, start, expected) => {
    const admin = await adminOf(await start());
    await expect(admin.namespaces.create('carts', { kind: 'causal' })).rejects.toMatchObject(
      expected,
    );
  });

  test('has no unknown outcome if it only reads', async () => {
    const admin = await adminOf(await resettingLeader());
    await expect(admin.users.list()).rejects.toMatchObject(UNAVAILABLE);
    await expect(admin.shards.resize(2, { dryRun: true })).rejects.toMatchObject(UNAVAILABLE);
  });
});
