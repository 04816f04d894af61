// Namespaces and queues that have no space left.
import { randomBytes } from 'node:crypto';

import { expect } from '@jest/globals';
import type { Queue } from 'bullmq';

import type { OrderedNamespace } from '../../../src/client/index.js';
import { unique } from '../../support/shared-cluster.js';
import { stage } from './stage.js';

export async function withQuota(maxBytes: number): Promise<OrderedNamespace<string>> {
  const name = unique('limited');
  await stage.kvs.admin.namespaces.create(name, { kind: 'ordered', maxBytes });
  return stage.kvs.namespace(name, { kind: 'ordered' }).text();
}

/** Adds jobs of this size until one is refused for lack of space. Returns their number. */
export async function fill(queue: Pick<Queue, 'add'>, bytes: number): Promise<number> {
  for (let count = 0; ; count += 1) {
    try {
      await queue.add('job', randomBytes(bytes * 0.75).toString('base64'));
    } catch (error) {
      expect(error).toMatchObject({ code: expect.stringMatching(/^(QUOTA_EXCEEDED|DISK_FULL)$/) });
      return count;
    }
  }
}
