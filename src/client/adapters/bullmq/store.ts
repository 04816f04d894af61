import { randomBytes } from 'node:crypto';

import type { AnyNamespace } from '../../adapter-parts.js';
import type { KvsClient, OrderedNamespace } from '../../index.js';
import { Batcher, type Storage } from './batcher.js';
import { Cache } from './cache.js';
import { hasCode } from './errors.js';
import { Head } from './head.js';
import type { Keys } from './keys.js';

const NAMESPACE = 'bullmq';
/** About 130,000 small jobs. With the usual 1 GiB, disk and memory grow for half a million. */
export const HISTORY_BYTES = 256 * 1024 * 1024;
const MOST_HEADS = 1024;

/** What the queues and workers of one `bullmqBackend` share. It needs no closing. */
export class Store implements Storage {
  readonly id = randomBytes(9).toString('base64url');
  readonly namespace: OrderedNamespace<string>;
  readonly cache = new Cache();
  /** Workers have their own batcher, so that adding and running jobs do not wait for each other. */
  readonly workers: Batcher;
  readonly producers: Batcher;
  private readonly client: KvsClient | null;
  private readonly heads = new Map<string, Head>();
  private checked: Promise<void> | null = null;

  constructor(
    given: AnyNamespace,
    readonly root: string,
  ) {
    this.client = 'admin' in given ? (given as KvsClient) : null;
    const handle = this.client?.namespace(NAMESPACE, { kind: 'ordered' }) ?? given;
    this.namespace = handle.text() as OrderedNamespace<string>;
    this.workers = new Batcher(this);
    this.producers = new Batcher(this);
  }

  /** Resolves when the namespace exists and is ordered. After a failure it checks again. */
  ready(): Promise<void> {
    return (this.checked ??= this.check().catch((error: unknown) => {
      this.checked = null;
      throw error;
    }));
  }

  headOf(keys: Keys): Head {
    const head = this.heads.get(keys.name) ?? new Head(keys);
    this.heads.delete(keys.name);
    this.heads.set(keys.name, head);
    if (this.heads.size > MOST_HEADS) this.heads.delete(this.heads.keys().next().value!);
    return head;
  }

  private async check(): Promise<void> {
    try {
      await this.namespace.revision();
    } catch (error) {
      if (this.client === null || !hasCode(error, 'INVALID')) throw error;
      const history = { bytes: HISTORY_BYTES };
      await this.client.admin.namespaces.create(NAMESPACE, { kind: 'ordered', history });
      await this.namespace.revision();
    }
  }
}
