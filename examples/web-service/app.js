// The routes, with a rate limit, sessions and a cache.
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
  const orders = kvs.json('orders/');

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
    // The client repeats this request after a failover, and the servers apply it once.
    const { value } = await orders.add(item);
    await receipts.add('receipt', { user, item, number: value });
    response.json({ ordered: value });
  });

  app.get('/report', async (request, response) => {
    response.json((await kvs.json().get('report'))?.value ?? null);
  });

  app.use((error, request, response, next) => {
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
