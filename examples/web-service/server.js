// One instance of the service. All state is in kvs, so any number of instances can run.
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';

import { connect } from '@kvsdb/client';

import { createApp, createSessions } from './app.js';
import { liveConfig } from './config.js';
import { startReceipts } from './receipts.js';
import { reportForever } from './report.js';

const { KVS_TOKEN_FILE } = process.env;
const token = KVS_TOKEN_FILE ? readFileSync(KVS_TOKEN_FILE, 'utf8') : undefined;
// Connects to KVS_URL, by default 127.0.0.1:7400. Calls wait this long for a failover.
const kvs = await connect({ token, timeoutMs: 30_000 });
const config = await liveConfig(kvs, { requestsPerMinute: 100, reportEveryMs: 5000 });
// The first instance chooses the secret that signs cookies, and later ones read it.
const secret = await kvs.text().update('secret', (old) => old ?? randomBytes(32).toString('hex'));

const sessions = createSessions(kvs, secret.value);
const { queue, io, worker } = await startReceipts(kvs);
const app = createApp(kvs, config, sessions, queue);
const server = app.listen(process.env.PORT ?? 3000, '127.0.0.1', (error) => {
  if (error) throw error;
  console.log(`http://127.0.0.1:${server.address().port}`);
});
io.attach(server).engine.use(sessions);

const stopping = new AbortController();
const reporting = reportForever(kvs, config, stopping.signal);

for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, async () => {
    stopping.abort();
    await Promise.all([reporting, worker.close()]);
    await io.close(); // also closes the HTTP server
    await queue.close();
    await kvs.close();
  });
}
