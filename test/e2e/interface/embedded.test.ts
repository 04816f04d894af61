import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { open } from '../../../src/embedded/index.js';
import { TIMEOUT_MS } from './stage.js';
import { interfaceSuite } from './suite.js';

interfaceSuite(async () => {
  const dataDir = mkdtempSync(join(tmpdir(), 'kvs-interface-'));
  const kvs = await open({ dataDir, timeoutMs: TIMEOUT_MS });
  const { viewLeaders, servers } = await kvs.admin.status();
  const stop = async (): Promise<void> => {
    await kvs.close({ timeoutMs: 0 });
    rmSync(dataDir, { recursive: true, force: true });
  };
  return { kvs, url: [...viewLeaders, ...servers][0]!.address, stop };
});
