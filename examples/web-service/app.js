// The routes, with a rate limit, sessions, a cache and a checkout.
import { randomUUID } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';

import { KvsError } from '@kvsdb/client';
import { rateLimitStore } from '@kvsdb/client/rate-limit';
import { sessionStore } from '@kvsdb/client/session';
import express from 'express';
import { rateLimit } from 'express-rate-limit';
import session from 'express-session';

export function createSessions(kvs, secret) {
  return session({
    store: sessionStore(kvs, { base: session.Store }),
    secret,
    cookie: { maxAge: 3_600_000, sameSite: 'lax' },
    resave: false,
    saveUninitialized: false,
  });
}

export function createApp(kvs, config, sessions, receipts) {
  const app = express();
  const prices = kvs.json('prices/');
  const shop = kvs.json();

  app.use(
    rateLimit({
      store: rateLimitStore(kvs),
      windowMs: 60_000,
      limit: () => config.requestsPerMinute,
    }),
    sessions,
  );

  // A real service would check a password.
  app.post('/login/:user', (request, response, next) => {
    request.session.regenerate((error) => {
      if (error) return next(error);
      request.session.user = request.params.user;
      response.json({ user: request.session.user });
    });
  });

  app.post('/logout', (request, response, next) => {
    request.session.destroy((error) => (error ? next(error) : response.json({ user: null })));
  });

  app.get('/prices/:item', async (request, response) => {
    const { item } = request.params;
    const hit = await prices.get(item);
    if (hit !== null) return response.json({ price: hit.value, cached: true });
    const price = await askSupplier(item);
    await prices.set(item, price, { ttlMs: 600_000 });
    response.json({ price, cached: false });
  });

  app.post('/orders/:item', async (request, response) => {
    const [{ user }, { item }] = [request.session, request.params];
    if (user === undefined) return response.status(401).json({ error: 'log in' });
    // All three steps take effect, or none. The client repeats the request after a failover, and
    // the servers apply it once.
    const { sums } = await shop.setr([
      { key: `stock/${item}`, add: -1, ifNotNegative: true },
      { key: `orders/${item}`, add: 1 },
      { key: `purchases/${randomUUID()}`, value: { user, item } },
    ]);
    const [left, number] = sums;
    await receipts.add('receipt', { user, item, number });
    response.json({ ordered: number, left });
  });

  app.get('/report', async (request, response) => {
    response.json((await kvs.json().get('report'))?.value ?? null);
  });

  app.use((error, request, response, next) => {
    if (error.code === 'CONDITION_NOT_MET' && error.key?.startsWith('stock/')) {
      return response.status(409).json({ error: 'sold out' });
    }
    if (!(error instanceof KvsError && error.retryable) || response.headersSent) return next(error);
    response.status(503).json({ error: error.code, outcome: error.outcome });
  });

  return app;
}

/** Stands for a slow call to another system. */
async function askSupplier(item) {
  await sleep(200);
  return item.length * 100;
}
