// The queue of the lock `a`, as a server keeps it.
import { EventEmitter, once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';

import type { OrderedNamespace } from '../../../src/client/index.js';
import {
  answerAt,
  type Change,
  isInRange,
  type KeyVersion,
  type LeaseId,
  type OrderedAnswer,
  type OrderedRequest,
} from '../../../src/core/common/ordered.js';
import { orderOf, passes } from '../../../src/core/ordered/page.js';
import { changeIn } from '../../../src/core/watches/watchers.js';
import { type AskOrdered, orderedWith } from '../offline.js';

/** Emits each request by its type. Leases do not end by themselves. */
export class FakeQueue extends EventEmitter {
  keys: KeyVersion[] = [];
  /** Most keys in the answer to a read. */
  pageKeys = Infinity;
  /** Number of keys in all answers to reads and watches. */
  sentKeys = 0;
  refusal: (request: OrderedRequest) => Error | null = () => null;
  private readonly history: Change[] = [];

  /** `ahead`: keys of other processes. */
  constructor(ahead = 1) {
    super();
    this.setMaxListeners(0);
    for (let lease = 1; lease <= ahead; lease += 1)
      this.put(`lock/a/${'0'.repeat(16)}/${lease}`, lease);
  }

  namespace(): OrderedNamespace {
    return orderedWith(this.answer);
  }

  readonly answer: AskOrdered = async (request) => {
    this.emit(request.type, request);
    const refusal = this.refusal(request);
    if (refusal !== null) throw await sleep(10, refusal);
    const parts = await this.carryOut(request);
    const { results = [], changes = [], revision = this.history.length } = parts;
    for (const { versions } of [...results, ...changes]) this.sentKeys += versions.length;
    return { ...answerAt(revision, parts), hasMore: results[0]?.hasMore ?? false };
  };

  remove(keys: readonly KeyVersion[]): void {
    this.keys = this.keys.filter((one) => !keys.includes(one));
    this.log(keys.map((one) => ({ ...one, value: null, created: 0, lease: 0 })));
  }

  private async carryOut(request: OrderedRequest): Promise<Partial<OrderedAnswer>> {
    if (request.type === 'changes') {
      for (let { after } = request; ; await once(this, 'logged')) {
        const later = this.history.slice(after);
        const changes = later.flatMap((one) => changeIn(one, request.range) ?? []);
        after = this.history.length;
        if (changes.length > 0) return { changes, revision: after };
      }
    }
    if (request.type === 'read') {
      const { range, options } = request;
      const { filter, limit, after } = options;
      const found = this.keys
        .filter((one) => isInRange(one.key, range) && (!filter || passes(one, filter)))
        .toSorted(orderOf(options));
      const rest = found.slice(found.findIndex(({ key }) => key === after) + 1);
      const versions = rest.slice(0, Math.min(limit, this.pageKeys));
      const hasMore = versions.length < rest.length;
      return {
        results: [{ versions, count: versions.length, hasMore }],
        revision: this.history.length,
      };
    }
    if (request.type === 'renew') {
      return { leases: request.leases.map((lease) => ({ lease, ttlMs: 1 })) };
    }
    if (request.type === 'revoke') {
      this.remove(this.keys.filter(({ lease }) => lease === request.lease));
    }
    const [step] = request.type === 'transact' ? request.success : [];
    const succeeded = step?.type !== 'put' || this.keys.length === 0;
    if (step?.type === 'put') this.put(step.key, step.lease);
    if (step?.type === 'delete')
      this.remove(this.keys.filter(({ key }) => key === step.range.start));
    return { succeeded, revision: this.history.length };
  }

  private put(key: string, lease: LeaseId): void {
    const created = this.history.length + 1;
    this.keys.push({ key, value: Buffer.alloc(0), created, modified: created, writes: 1, lease });
    this.log(this.keys.slice(-1));
  }

  private log(versions: readonly KeyVersion[]): void {
    this.history.push({ revision: this.history.length + 1, versions });
    this.emit('logged');
  }
}
