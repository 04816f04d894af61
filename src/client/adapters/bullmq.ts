import type { BackendFactory, IQueueBackend } from 'bullmq';

import { type AnyNamespace, checkAdapter } from '../adapter-parts.js';
import { ANY, check, fields, listOf, optional } from '../arguments.js';
import type { Action, Condition } from '../index.js';
import { Backend } from './bullmq/backend.js';
import { Store } from './bullmq/store.js';
import { OWN_WRITES } from './bullmq/transaction.js';

export interface BullmqBackendOptions {
  /** Prefix of the keys. Default: `bullmq/`. */
  readonly prefix?: string | undefined;
}

/** Writes that commit with a job. Keys are those of the backend's handle; values are text. */
export interface JobTransaction {
  /** The conditions of `OrderedNamespace.transact`. Default: none. */
  readonly if?: readonly Condition<string>[] | undefined;
  /** The steps of `OrderedNamespace.transact`. Their results are not returned. */
  readonly do: readonly Action<string>[];
}

const TRANSACTION = fields<JobTransaction>({ if: optional(listOf(ANY)), do: listOf(ANY) });

/**
 * Returns a backend for BullMQ 6. `namespace` is the handle of an ordered namespace, or the client.
 * With the client, the jobs are in the namespace `bullmq`, which the first call creates if its user
 * is an administrator. With a handle of another kind, all calls fail with `INVALID`.
 *
 * The queues and workers of one backend share their commits, so create one for each process.
 *
 * @example
 * setDefaultBackendFactory(bullmqBackend(kvs));
 * const queue = new Queue('mail', { connection: {} });
 */
export function bullmqBackend(
  namespace: AnyNamespace,
  options: BullmqBackendOptions = {},
): BackendFactory<IQueueBackend, object> {
  checkAdapter(namespace, options);
  const store = new Store(namespace, options.prefix ?? 'bullmq/');
  return (name, settings, role) =>
    new Backend(store, name, settings, role?.withBlockingConnection === true);
}

/**
 * Returns the options of a job that is added in one transaction with other writes to its namespace.
 * If a condition does not hold, or the job is a duplicate, the call that adds it fails with
 * `CONDITION_NOT_MET` and changes nothing. Only a backend of `bullmqBackend` knows this option.
 *
 * @example
 * await queue.add('ship', 7, withTransaction({ do: [{ set: 'order/7', value: 'paid' }] }));
 */
export function withTransaction<Options extends object = object>(
  transaction: JobTransaction,
  options?: Options,
): Options {
  check('transaction', transaction, TRANSACTION);
  return { ...options, [OWN_WRITES]: transaction } as Options;
}
