// The types of the peers accept the adapters.
import fastifySession from '@fastify/session';
import type { KvsClient } from '@kvsdb/client';
import { keyvStore } from '@kvsdb/client/keyv';
import { rateLimitStore } from '@kvsdb/client/rate-limit';
import { sessionStore } from '@kvsdb/client/session';
import { socketIoAdapter } from '@kvsdb/client/socket-io';
import { unstorageDriver } from '@kvsdb/client/unstorage';
import { rateLimit, type Store } from 'express-rate-limit';
import session from 'express-session';
import fastify from 'fastify';
import { Keyv } from 'keyv6';
import { Keyv as Keyv5, type KeyvStoreAdapter } from 'keyv';
import { Server } from 'socket.io';
import { createStorage } from 'unstorage';

declare const kvs: KvsClient;
const ordered = kvs.namespace('ordered', { kind: 'ordered' });

for (const handle of [kvs, kvs.json<{ a: 1 }>('a/'), ordered, ordered.text()]) {
  rateLimit({ store: rateLimitStore(handle) satisfies Store });
  session({ secret: '', store: sessionStore(handle, { base: session.Store, ttlMs: 1 }) });
  fastify().register(fastifySession, { secret: '', store: sessionStore(handle) });
  void new Keyv(keyvStore(handle));
  void new Keyv5(keyvStore(handle) satisfies KeyvStoreAdapter);
  createStorage({ driver: unstorageDriver(handle) });
}
void socketIoAdapter(ordered.json('a/')).then((adapter) => new Server({ adapter }));
// @ts-expect-error Socket.IO needs an ordered namespace.
void socketIoAdapter(kvs);
// @ts-expect-error express-session needs its base class.
session({ secret: '', store: sessionStore(kvs) });
// @ts-expect-error A causal namespace cannot count.
rateLimitStore(kvs.namespace('causal', { kind: 'causal' }));
