import { EventEmitter } from 'node:events';

import { status } from '@grpc/grpc-js';
import { expect, test } from '@jest/globals';

import type { ViewUpdate } from '../../src/core/protocol/messages.js';
import { LEADER_SERVICE, leaderService } from '../../src/leader/service.js';
import { VIEW_WATCHES } from '../../src/leader/watches.js';
import { StreamCall } from '../../src/transport/grpc/stream-call.js';
import { type Identity, TRUSTED, userCalled } from '../../src/transport/security/identity.js';
import { viewUpdateFromWire } from '../../src/wire/convert-view.js';
import type { WatchViewResponse } from '../../src/wire/gen/kvs/v1/leader.js';
import { rowOf, viewOf } from '../core/views.js';
import { userOf } from '../transport/security/support.js';
import { until } from '../transport/support.js';

const MOST_WATCHES = VIEW_WATCHES.bound * VIEW_WATCHES.share;

/** The view leader's service with a view, and its watchers. */
function serve() {
  const view = { ...viewOf(1, rowOf(1, [1]), [1]), users: new Map([userOf('ann')]) };
  const watchers = new Set<(update: ViewUpdate) => void>();
  const watch = (watcher: (update: ViewUpdate) => void): (() => void) => {
    watcher({ type: 'viewUpdate', view, delta: null });
    watchers.add(watcher);
    return () => watchers.delete(watcher);
  };
  const { watchView } = leaderService(
    { driver: { view, watch, onEnd: () => () => undefined }, obstacle: '' } as never,
    100,
  );
  const open = (sender: Identity) => {
    const heard: WatchViewResponse[] = [];
    const errors: unknown[] = [];
    const call = Object.assign(new EventEmitter(), {
      sender,
      write: (response: WatchViewResponse) => heard.push(response),
    });
    call.on('error', (error) => errors.push(error));
    watchView(call as never);
    return { call, heard, errors };
  };
  return { view, watchers, open, watchView };
}

test('an update is converted and encoded once for all watchers that see all, without users', () => {
  const { view, watchers, open } = serve();
  const watches = [userCalled('root', ''), userCalled('monitor', ''), TRUSTED].map(open);
  const update: ViewUpdate = { type: 'viewUpdate', view: { ...view, epoch: 2 }, delta: null };
  for (const watcher of watchers) watcher(update);
  const [first, ...others] = watches.map(({ heard }) => heard);
  expect(first!.map((one) => viewUpdateFromWire(one.update!).view?.epoch)).toEqual([1, 2]);
  expect(viewUpdateFromWire(first![1]!.update!).view?.users.size).toBe(0);
  const { responseSerialize } = LEADER_SERVICE.watchView;
  for (const heard of others) {
    for (const [index, response] of heard.entries()) {
      expect(response).toBe(first![index]);
      expect(responseSerialize(response)).toBe(responseSerialize(first![index]!));
    }
  }
});

test('all tenants share one delta, without its reason and the sizes of a move', () => {
  const { view, watchers, open } = serve();
  const watches = ['ann', 'bob', 'root'].map((name) => open(userCalled(name, '')));
  const change = { ...view.change, recordsExpected: 7001, bytesExpected: 7002, bytesSent: 7003 };
  const delta = {
    ...view,
    fromEpoch: 1,
    toEpoch: 2,
    members: [],
    rows: [],
    change,
    reason: 'canary',
  };
  for (const watcher of watchers) watcher({ type: 'viewUpdate', view: null, delta });
  const [ann, bob, root] = watches.map(({ heard }) => heard[1]);
  expect(ann).toBe(bob);
  expect(JSON.stringify(ann)).not.toMatch(/canary|700\d/);
  expect(JSON.stringify(root)).toMatch(/canary.*7002/);
});

test('a user has a limited number of watches, and others are not affected', () => {
  const { watchers, open } = serve();
  const all = Array.from({ length: MOST_WATCHES }, () => open(userCalled('ann', '')));
  expect(open(userCalled('ann', '')).errors).toMatchObject([
    { code: status.RESOURCE_EXHAUSTED, details: expect.stringContaining(`${MOST_WATCHES}`) },
  ]);
  const bob = open(userCalled('bob', ''));
  expect(bob.errors).toEqual([]);
  expect(watchers.size).toBe(MOST_WATCHES + 1);
  bob.call.emit('cancelled');
  const [first] = all;
  first!.call.emit('cancelled');
  first!.call.emit('close');
  expect(open(userCalled('ann', '')).errors).toEqual([]);
  expect(open(userCalled('ann', '')).errors).toHaveLength(1);
});

test('updates reach clients in their turns and in order, so they delay no heartbeat', async () => {
  const { view, watchers, watchView } = serve();
  const epochs: unknown[] = [];
  const call = Object.assign(Object.create(StreamCall.prototype) as StreamCall, {
    sender: TRUSTED,
    stream: { memory: { ownerName: '' } },
    write: ({ update }: WatchViewResponse) => epochs.push(viewUpdateFromWire(update!).view?.epoch),
  });
  watchView(call as never);
  for (const epoch of [2, 3]) {
    for (const watcher of watchers) {
      watcher({ type: 'viewUpdate', view: { ...view, epoch }, delta: null });
    }
  }
  expect(epochs).toEqual([1]);
  await until(() => epochs.length === 3);
  expect(epochs).toEqual([1, 2, 3]);
});
