// One instance of the service. All state is in kvs, so any number of instances can run.
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';

import { connect } from '@kvsdb/client';

import { createApp } from './app.js';
import { liveConfig } from './config.js';
import { reportForever } from './report.js';

const { KVS_TOKEN_FILE } = process.env;
const token = KVS_TOKEN_FILE ? readFileSync(KVS_TOKEN_FILE, 'utf8') : undefined;
// Connects to KVS_URL, by default 127.0.0.1:7400. Calls wait this long for a failover.
const kvs = await connect({ token, timeoutMs: 30_000 });
const config = await liveConfig(kvs, { requestsPerMinute: 100, reportEveryMs: 5000 });
// The first instance chooses the secret that signs cookies, and later ones read it.
const secret = await kvs.text().update('secret', (old) => old ?? randomBytes(32).toString('hex'));

const app = createApp(kvs, config, secret.value);
const server = app.listen(process.env.PORT ?? 3000, '127.0.0.1', (error) => {
  if (error) throw error;
  console.log(`http://127.0.0.1:${server.address().port}`);
});

const stopping = new AbortController();
const reporting = reportForever(kvs, config, stopping.signal);

for (const signal of ['SIGINT', 'SIGTERM']) {
  process.once(signal, async () => {
    stopping.abort();
    await Promise.all([reporting, new Promise((resolve) => server.close(resolve))]);
    await kvs.close();
  });
}
