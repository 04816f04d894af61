import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import { createInterface } from 'node:readline';

import { connect } from '../../../src/client/index.js';
import { environment } from '../../../src/embedded/daemon.js';
import { BIN } from '../../../src/embedded/programs.js';
import { TIMEOUT_MS } from './stage.js';
import { interfaceSuite } from './suite.js';

interfaceSuite(async () => {
  const command = [join(BIN, 'kvs-server.js'), '--dev', '--listen', '127.0.0.1:0'];
  const server = spawn(process.execPath, command, {
    env: environment({}),
    stdio: ['ignore', 'pipe', 'ignore'],
  });
  const exited = once(server, 'exit');
  const [line] = await Promise.race([once(createInterface(server.stdout), 'line'), exited]);
  const url = String(line).replace('KVS_URL=', '');
  const kvs = await connect(url, { timeoutMs: TIMEOUT_MS });
  const stop = async (): Promise<void> => {
    await kvs.close({ timeoutMs: 0 });
    server.kill();
    await exited;
  };
  return { kvs, url, stop };
});
