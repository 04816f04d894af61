// A client that knows a view, and whose servers are away or played by the test.
import { afterEach } from '@jest/globals';

import { Client } from '../../src/client/client.js';
import { Connection } from '../../src/client/connection.js';
import type { HashedStore } from '../../src/client/store/hashed-store.js';
import type { KvsClient, OrderedNamespace } from '../../src/client/index.js';
import { PARTS } from '../../src/client/internal.js';
import type { OrderedStore } from '../../src/client/ordered/ordered-store.js';
import { Router } from '../../src/client/router.js';
import { ViewSource } from '../../src/client/view-source.js';
import { Code } from '../../src/core/common/codes.js';
import { Result } from '../../src/core/common/operation.js';
import type { OrderedAnswer, OrderedRequest } from '../../src/core/common/ordered.js';
import { FIRST_ORDERED, Mode } from '../../src/core/view/namespace.js';
import type { View } from '../../src/core/view/view.js';
import { rowOf, viewOf } from '../core/views.js';

const CARTS = { name: 'carts', mode: Mode.Causal, ttlMs: 0, replicas: 0, pool: 0, deleted: false };
const CONFIG = { ...CARTS, name: 'config', mode: Mode.Strong, history: { ms: 1000, bytes: 1000 } };

/** Has the causal namespace `carts` and the ordered namespace `config`. */
const VIEW: View = {
  ...viewOf(1, rowOf(1, [1]), [1]),
  namespaces: new Map([
    [1, { ...CARTS, number: 1 }],
    [FIRST_ORDERED, { ...CONFIG, number: FIRST_ORDERED }],
  ]),
};
/** What the tokens of `config` begin with. */
export const CONFIG_SCOPE = `${VIEW.clusterId}:${FIRST_ORDERED}:`;

const open: Client[] = [];
afterEach(async () => {
  for (const client of open.splice(0)) await client.close({ timeoutMs: 0 });
});

/** Returns a client that is closed after the test, and what is inside of it. */
export function offline(view = VIEW, timeoutMs = 5000) {
  const views = new ViewSource('127.0.0.1:1', '', timeoutMs);
  views.view = view;
  const client = new Client(new Connection(views, new Router(views, []), timeoutMs), 'default');
  open.push(client);
  return { kvs: client as unknown as KvsClient, views, stores: client[PARTS].binding.stores };
}

export type AskOrdered = (
  request: OrderedRequest,
) => Promise<OrderedAnswer & { readonly hasMore: boolean }>;

/** Returns `config`, whose requests `ask` answers. */
export function orderedWith(ask: AskOrdered, { kvs, stores } = offline()): OrderedNamespace {
  const store = stores.known('config') as OrderedStore;
  store.exempt = () => store;
  store.ask = async (request) => {
    const { hasMore: more, ...ordered } = await ask(request);
    return { ...Result.of({ code: Code.Ok, more }), ordered };
  };
  return kvs.namespace('config', { kind: 'ordered' });
}

export type AskHashed = (...request: Parameters<HashedStore['ask']>) => Promise<Partial<Result>>;

/** Returns the client, whose requests to `default` `ask` answers. */
export function hashedWith(ask: AskHashed, { kvs, stores } = offline()): KvsClient {
  (stores.known('default') as HashedStore).ask = async (kind, key, value, parts, read) =>
    read(Result.of({ code: Code.Ok, ...(await ask(kind, key, value, parts, read)) }));
  return kvs;
}
