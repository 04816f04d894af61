// Instances of web applications that use the adapters, and a browser for them.
import { once } from 'node:events';

import fastifyCookie from '@fastify/cookie';
import fastifySession from '@fastify/session';
import { rateLimitStore } from '@kvsdb/client/rate-limit';
import { sessionStore } from '@kvsdb/client/session';
import express from 'express';
import { rateLimit } from 'express-rate-limit';
import session from 'express-session';
import fastify from 'fastify';

export const LIMIT = 10;
export const HOUR_MS = 3_600_000;
const secret = 'a secret of at least 32 characters';
const keyGenerator = (request) => request.query.user;

/** `/limited` counts all requests, `/refunded` no successful ones, and `/failing` no others. */
export async function expressApp(handle) {
  const app = express();
  const limiter = (prefix, more) => {
    const store = rateLimitStore(handle, { prefix });
    return rateLimit({ windowMs: HOUR_MS, limit: LIMIT, keyGenerator, store, ...more });
  };
  const handler = (request, response) => response.status(429).json(request.rateLimit.used);
  const used = (request, response) => response.json(request.rateLimit.used);
  app.get('/limited', limiter(undefined, { handler }), used);
  app.get('/refunded', limiter('refunded/', { handler, skipSuccessfulRequests: true }), used);
  app.get('/failing', limiter('failing/', { skipFailedRequests: true }), handler);

  const store = sessionStore(handle, { base: session.Store });
  const cookie = { maxAge: HOUR_MS };
  app.use(
    session({ secret, store, cookie, rolling: true, resave: false, saveUninitialized: false }),
  );
  app.get('/login', (request, response, next) => {
    request.session.regenerate((error) => {
      if (error) return next(error);
      request.session.user = request.query.user;
      response.json(request.sessionID);
    });
  });
  app.get('/user', (request, response) => response.json(request.session.user ?? null));
  app.get('/save', (request, response, next) => {
    request.session.save((error) => (error ? next(error) : response.json(null)));
  });
  app.get('/logout', (request, response, next) => {
    request.session.destroy((error) => (error ? next(error) : response.json(null)));
  });
  const server = app.listen(0, '127.0.0.1');
  await once(server, 'listening');
  return instanceOf(server, store);
}

export async function fastifyApp(handle) {
  const app = fastify();
  const store = sessionStore(handle);
  const cookie = { maxAge: HOUR_MS, secure: false };
  await app.register(fastifyCookie);
  await app.register(fastifySession, { secret, store, cookie, saveUninitialized: false });
  app.get('/login', async (request) => {
    await request.session.regenerate();
    request.session.user = request.query.user;
    return JSON.stringify(request.session.sessionStoreId);
  });
  app.get('/user', async (request) => JSON.stringify(request.session.user ?? null));
  app.get('/logout', async (request) => {
    await request.session.destroy();
    return 'null';
  });
  await app.listen({ port: 0, host: '127.0.0.1' });
  return instanceOf(app.server, store);
}

function instanceOf(server, store) {
  // A connection that the server closes just as it is used again would fail a request.
  server.keepAliveTimeout = 0;
  const close = () => server.close().closeAllConnections();
  return { url: `http://127.0.0.1:${server.address().port}`, store, close };
}

/** Returns a function that requests a path and keeps the cookie, also after a logout. */
export function browser() {
  let cookie = '';
  return async (instance, path) => {
    const response = await fetch(instance.url + path, { headers: { cookie } });
    if (path.startsWith('/login')) [cookie] = response.headers.get('set-cookie').split(';');
    const text = await response.text();
    if (response.status >= 500) throw new Error(`${path}: ${text}`);
    return { status: response.status, body: JSON.parse(text) };
  };
}
