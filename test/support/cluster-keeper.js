// Runs a shared cluster, and sends its description to each connection of a socket. An idle cluster
// uses a seventh of a core, so it ends when no test has been connected for IDLE_MS.
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { createServer } from 'node:net';
import { join } from 'node:path';
import process from 'node:process';

import { makeCertificates } from '../../dist/tools/harness/certificates.js';
import { waitFor } from '../../dist/tools/harness/local-cluster.js';
import { exitOnInterrupt, withClusters } from '../../dist/tools/harness/temporary-clusters.js';

const IDLE_MS = 15_000;
const SERVERS = 3;
const [path, kind] = process.argv.slice(2);

let describe;
const description = new Promise((resolve) => (describe = resolve));
let users = 0;
let usedAtMs = performance.now();
const isIdle = () => users === 0 && performance.now() - usedAtMs > IDLE_MS;
const server = createServer(async (socket) => {
  users += 1;
  socket.on('error', () => undefined).resume();
  socket.once('close', () => {
    users -= 1;
    usedAtMs = performance.now();
  });
  socket.write(`${JSON.stringify(await description)}\n`);
});
// The keeper of another worker may have been faster.
await once(server.listen(path), 'listening').catch((error) => {
  if (error.code !== 'EADDRINUSE') throw error;
  process.exit();
});

exitOnInterrupt();
await withClusters(async (create, directory) => {
  const certsDir = kind === 'tls' ? makeCertificates(join(directory, 'certs')) : undefined;
  const cluster = create({ certsDir });
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  const [leader, ...servers] = cluster.daemons.map(({ ports }) => ports);
  describe({ leaderAddress: leader.listen, certsDir, leader, servers });
  // The end of the run removes the socket.
  await waitFor('the last test', Infinity, () => isIdle() || !existsSync(path));
  server.close();
}).catch((error) => {
  describe({ failure: String(error) });
  server.close();
});
