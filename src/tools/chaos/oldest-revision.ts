// The check of an entry of docs/known-failures.md. A seed of the simulator would lose the case with
// the next change of the protocol.
import { setTimeout as pause } from 'node:timers/promises';

import { KvsError } from '../../client/index.js';
import { testCluster } from '../../embedded/testing.js';

/** The history is trimmed in the background, and not in the first 15 s of a primary. */
const SECONDS = 40;

const cluster = await testCluster();
try {
  const kvs = await cluster.connect();
  await kvs.admin.namespaces.create('full', { kind: 'ordered', maxBytes: 1024 });
  const keys = kvs.namespace('full', { kind: 'ordered' });
  const { version } = await keys.set('key', 'x'.repeat(1024));
  await keys.compact(version);
  for (let second = 0; second < SECONDS; second += 1) {
    await pause(1000);
    try {
      const watch = await keys.watch({ key: 'key' }, { after: version - 1 });
      await watch.next().finally(() => watch.return?.());
    } catch (cause) {
      if (!(cause instanceof KvsError) || cause.oldestRevision !== version) throw cause;
      const what = `a watch from ${version} was refused although that is the oldest revision`;
      throw new Error(what, { cause });
    }
  }
} finally {
  await cluster.close();
}
