import { once } from 'node:events';

import { commonStart, mayRead } from '../../../core/view/access.js';
import { keyIn } from '../../../core/view/namespace.js';
import { Memory } from '../../../transport/http2/memory.js';
import { scheduler } from '../../../transport/scheduler.js';
import { TRUSTED, userOf } from '../../../transport/security/identity.js';
import type { WatchResponse, WatchService } from '../../../wire/gen/etcd/rpc.js';
import { ERRORS, etcdErrorOf } from '../errors.js';
import type { EtcdCall, Send } from '../etcd-call.js';
import type { EtcdHandlers } from '../handlers.js';
import { HistoryHold } from '../history-hold.js';
import type { ServedStore } from '../served-store.js';
import { ALL_WATCHERS } from './follower.js';
import { askOnce, askPatiently, storeFor } from './requests.js';
import { SharedFeed } from './shared-feed.js';
import { type WatchHost, WatchStream } from './watch-stream.js';

const feeds = new WeakMap<ServedStore, SharedFeed>();

export const WATCH: EtcdHandlers<typeof WatchService> = {
  async watch(call, requests, send) {
    const { signal, sender, server } = call;
    const stream = new WatchStream(hostOf(call, send), feedOf(call));
    const stop = server.gateway.watch(() => {
      if (sender.isOver()) call.end(ERRORS.invalidToken);
      // First, because the permissions for a namespace are deleted with it.
      server.endIfReplaced(call);
      stream.checkPermissions();
      stream.flush();
    });
    signal.addEventListener('abort', stop);
    await stream.serve(requests);
    // The watchers continue after the last request, which is all that a client of JSON sends.
    if (!signal.aborted) await once(signal, 'abort');
  },
};

function hostOf(call: EtcdCall, send: Send<WatchResponse>): WatchHost {
  const { server, served, signal, memory, quota } = call;
  const user = userOf(call.sender) ?? '';
  const permissions = () => server.gateway.view!.users;
  return {
    user,
    settings: server.settings,
    signal,
    memory,
    quota,
    ask: askPatiently(call),
    hold: (range, revision) => new HistoryHold(call, range, revision),
    // `ENCODERS` has the encoder for these responses.
    send: send as Send<unknown>,
    header: (revision) => call.header(revision),
    permissions,
    epoch: () => server.gateway.view!.epoch,
    mayRead: (range) =>
      mayRead(permissions(), user, keyIn(served.space.number, commonStart(range))),
    turn: () => scheduler.turn(memory),
    end: (error) => call.end(etcdErrorOf(error)),
  };
}

function feedOf(call: EtcdCall): SharedFeed {
  const { server, served } = call;
  const known = feeds.get(served);
  if (known !== undefined) return known;
  const { gateway } = server;
  // The feed holds one answer of at most 3 MiB and one backlog, which count for no user.
  const memory = new Memory().share(() => undefined);
  memory.assign(ALL_WATCHERS.ownerName);
  memory.isNew = false;
  const caller = { sender: TRUSTED, memory, quota: null, cancelled: false };
  const feed = new SharedFeed({
    ask: askOnce(storeFor(call, caller)),
    epoch: () => gateway.view!.epoch,
  });
  feeds.set(served, feed);
  return feed;
}
