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
import { type AskOrdered, orderedWith } from '../offline.js';

/** Emits each request by its type. Leases do not end by themselves. */
export class FakeQueue extends EventEmitter {
  keys: KeyVersion[] = [];
  refusal: (request: OrderedRequest) => Error | null = () => null;
  private readonly history: Change[] = [];

  /** `ahead`: keys of other processes. */
  constructor(ahead = 1) {
    super();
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
    return { ...answerAt(this.history.length, parts), hasMore: false };
  };

  remove(keys: readonly KeyVersion[]): void {
    this.keys = this.keys.filter((one) => !keys.includes(one));
    this.log(keys.map((one) => ({ ...one, value: null, created: 0, lease: 0 })));
  }

  private async carryOut(request: OrderedRequest): Promise<Partial<OrderedAnswer>> {
    if (request.type === 'changes') {
      if (request.after === this.history.length) await once(this, 'logged');
      return { changes: this.history.slice(request.after) };
    }
    if (request.type === 'read') {
      const versions = this.keys.filter(({ key }) => isInRange(key, request.range));
      return { results: [{ versions, count: versions.length }] };
    }
    if (request.type === 'renew') {
      return { leases: request.leases.map((lease) => ({ lease, ttlMs: 1 })) };
    }
    if (request.type === 'revoke') {
      this.remove(this.keys.filter(({ lease }) => lease === request.lease));
    }
    const [step] = request.type === 'transact' ? request.success : [];
    if (step?.type === 'put') this.put(step.key, step.lease);
    return { succeeded: true };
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
