// Runs the recipes of docs/frameworks.md, which the caller has written beside this file.
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { after, test } from 'node:test';
import { promisify } from 'node:util';

import { testCluster } from '@kvsdb/server/testing';
import { SpanStatusCode, trace } from '@opentelemetry/api';
import * as sdk from '@opentelemetry/sdk-trace-node';
import { io as connectTo } from 'socket.io-client';

const cluster = await testCluster();
after(() => cluster.close());
Object.assign(process.env, { KVS_URL: cluster.url, PORT: '0' });

test('the chat repeats what a client says', async (t) => {
  const { io, stop } = await import('./chat.js');
  t.after(stop);
  const socket = connectTo(`http://127.0.0.1:${io.httpServer.address().port}`);
  socket.emit('say', 'hello');
  assert.equal((await once(socket, 'said'))[0], 'hello');
  socket.close();
});

test('the subscriber gets every message', async () => {
  const { stdout } = await promisify(execFile)(process.execPath, ['news.js']);
  assert.equal(stdout, 'one\ntwo\nbye\n');
});

test('concurrent calls become children of their own spans, with their errors', async () => {
  const kvs = await cluster.connect();
  const exporter = new sdk.InMemorySpanExporter();
  const provider = new sdk.NodeTracerProvider({
    spanProcessors: [new sdk.SimpleSpanProcessor(exporter)],
  });
  provider.register();
  await import('./tracing.js');
  const request = (key) =>
    trace.getTracer('test').startActiveSpan(key, async (span) => {
      await kvs.set(key, 'text');
      await assert.rejects(kvs.add(key));
      return span.spanContext().spanId;
    });
  const parents = await Promise.all(['a', 'b'].map(request));
  await provider.forceFlush();
  for (const parent of parents) {
    const children = exporter
      .getFinishedSpans()
      .filter((span) => span.parentSpanContext?.spanId === parent)
      .map(({ name, status, attributes }) => [name, status.code, attributes['error.type']]);
    assert.deepEqual(children, [
      ['set', SpanStatusCode.UNSET, undefined],
      ['add', SpanStatusCode.ERROR, 'CANNOT_ADD'],
    ]);
  }
});
