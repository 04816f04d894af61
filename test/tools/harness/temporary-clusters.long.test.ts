import { existsSync, rmSync } from 'node:fs';

import { expect, test } from '@jest/globals';

import type { LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { withClusters } from '../../../src/tools/harness/temporary-clusters.js';

test('the directory is removed only after every process has ended', async () => {
  const kept: string[] = [];
  let hadFilesAtEnd = false;
  const { cluster, directory } = await withClusters(
    async (create, root) => {
      const started = create();
      const killAll = started.killAll.bind(started);
      started.killAll = async () => {
        await killAll();
        hadFilesAtEnd = existsSync(started.leader.directory);
      };
      await started.start(0);
      return { cluster: started, directory: root };
    },
    (path) => kept.push(path),
  );
  expect(cluster.leader.alive).toBe(false);
  expect(hadFilesAtEnd).toBe(true);
  expect(existsSync(directory)).toBe(false);
  expect(kept).toEqual([]);
});

test.each([
  ['stays on request', true],
  ['is removed otherwise', false],
])('after a failure the processes end, and the directory %s', async (_, keeps) => {
  const kept: string[] = [];
  let cluster: LocalCluster | undefined;
  let directory = '';
  const failing = withClusters(
    async (create, root) => {
      [cluster, directory] = [create(), root];
      await cluster.start(0);
      throw new Error('a promise is broken');
    },
    keeps ? (path) => kept.push(path) : undefined,
  );
  await expect(failing).rejects.toThrow('a promise is broken');
  const exists = existsSync(directory);
  rmSync(directory, { recursive: true, force: true });
  expect(cluster?.leader.alive).toBe(false);
  expect(exists).toBe(keeps);
  expect(kept).toEqual(keeps ? [directory] : []);
});
