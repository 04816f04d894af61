// NestJS and Bull Board on an embedded store, for `node --test`.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createRequire } from 'node:module';
import { after, test } from 'node:test';

import { createBullBoard } from '@bull-board/api';
import { BullMQAdapter } from '@bull-board/api/bullMQAdapter';
import { ExpressAdapter } from '@bull-board/express';
import { bullmqBackend } from '@kvsdb/client/bullmq';
import { open } from '@kvsdb/server';
import { BullModule, getQueueToken, Processor, WorkerHost } from '@nestjs/bullmq';
import { Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { Queue, QueueEvents, Worker } from 'bullmq';
import express from 'express';

const require = createRequire(import.meta.url);
const kvs = await open({ dataDir: 'jobs-state' });
const options = { connection: {} };

after(() => kvs.close());

test('no Redis client is installed', () => {
  for (const name of ['ioredis', 'redis']) {
    assert.throws(() => require.resolve(name), { code: 'MODULE_NOT_FOUND' });
  }
});

test('a processor of NestJS runs a job', async (t) => {
  const backendFactory = bullmqBackend(kvs);
  class Doubler extends WorkerHost {
    async process(job) {
      return job.data * 2;
    }
  }
  Processor('numbers')(Doubler);
  class App {
    name = 'app';
  }
  const root = BullModule.forRoot({ ...options, backendFactory });
  const imports = [root, BullModule.registerQueue({ name: 'numbers' })];
  Module({ imports, providers: [Doubler] })(App);
  const app = await NestFactory.createApplicationContext(App, { logger: ['error'] });
  const events = new QueueEvents('numbers', options, backendFactory);
  t.after(() => Promise.all([app.close(), events.close()]));
  const job = await app.get(getQueueToken('numbers')).add('double', 21);
  assert.equal(await job.waitUntilFinished(events), 42);
});

test('Bull Board lists and retries a job, with the CommonJS form of the backend', async (t) => {
  const backend = require('@kvsdb/client/bullmq').bullmqBackend(kvs);
  const queue = new Queue('mail', options, backend);
  const serverAdapter = new ExpressAdapter();
  createBullBoard({ queues: [new BullMQAdapter(queue)], serverAdapter });
  const server = express().use(serverAdapter.getRouter()).listen(0, '127.0.0.1');
  t.after(() => Promise.all([server.close(), queue.close()]));
  await once(server, 'listening');
  const api = `http://127.0.0.1:${server.address().port}/api/queues`;

  const worker = new Worker('mail', () => Promise.reject(new Error('no route')), options, backend);
  const [job] = await Promise.all([queue.add('welcome', {}), once(worker, 'failed')]);
  await worker.close();
  const [shown] = (await (await fetch(`${api}?activeQueue=mail&status=failed`)).json()).queues;
  assert.deepEqual([shown.counts.failed, shown.jobs[0].failedReason], [1, 'no route']);
  assert.equal((await fetch(`${api}/mail/${job.id}/retry`, { method: 'PUT' })).ok, true);
  assert.equal(await job.getState(), 'waiting');
});
