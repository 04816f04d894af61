// What the cases of the public interface run on: one store, and a prefix for each case.
import { afterAll, afterEach, beforeAll, beforeEach, expect } from '@jest/globals';

import {
  connect,
  type KvsClient,
  type KvsError,
  type Namespace,
  type Watch,
} from '../../../src/client/index.js';
import { waitFor } from '../../../src/embedded/daemon.js';

export const HOUR_MS = 3_600_000;
export const TIMEOUT_MS = 60_000;
/** The namespaces that have all methods. Each but `default` is named as its kind. */
export const STRONG = ['default', 'hashed', 'ordered'] as const;
export const ALL = [...STRONG, 'causal'] as const;

/** A running store. */
export interface Deployment {
  readonly kvs: KvsClient;
  /** The URL or the addresses for further clients. */
  readonly url: string;
  /** Closes `kvs`, and removes the store. */
  stop(): Promise<void>;
}

export class Stage {
  /** No other case has keys or locks with this prefix. */
  prefix = '';
  private deployment!: Deployment;
  private readonly clients: KvsClient[] = [];

  constructor(start: () => Promise<Deployment>) {
    let cases = 0;
    beforeAll(async () => {
      this.deployment = await start();
      const { namespaces } = this.kvs.admin;
      await namespaces.create('hashed', { previous: true });
      await namespaces.create('ordered', { kind: 'ordered' });
      await namespaces.create('causal', { kind: 'causal' });
    });
    beforeEach(() => void (this.prefix = `case-${++cases}/`));
    afterEach(async () => {
      await Promise.all(this.clients.splice(0).map((one) => one.close({ timeoutMs: 0 })));
    });
    afterAll(() => this.deployment.stop());
  }

  get kvs(): KvsClient {
    return this.deployment.kvs;
  }

  /** Returns the keys of this case in a namespace. */
  text(name: string, kvs = this.kvs): Namespace<string> {
    return kvs.namespace(name).text(this.prefix);
  }

  /** Returns another client, which is closed after the case. */
  async connect(): Promise<KvsClient> {
    const client = await connect(this.deployment.url, { timeoutMs: TIMEOUT_MS });
    this.clients.push(client);
    return client;
  }
}

export function failureOf(call: Promise<unknown>): Promise<KvsError> {
  return call.then(
    () => Promise.reject(new Error('the call succeeded')),
    (error: KvsError) => error,
  );
}

export async function codeOf(call: Promise<unknown>): Promise<string> {
  return (await failureOf(call)).code;
}

export function until(what: string, condition: () => Promise<boolean>): Promise<void> {
  return waitFor(what, TIMEOUT_MS, condition);
}

/** Expects the result of a read. In a causal namespace the writes may reach its replica later. */
export async function expectRead(
  name: string,
  read: () => Promise<unknown>,
  wanted: unknown,
): Promise<void> {
  const check = async (): Promise<void> => expect(await read()).toEqual(wanted);
  const passes = (): Promise<boolean> =>
    check().then(
      () => true,
      () => false,
    );
  await (name === 'causal' ? until('the replicas to agree', passes).catch(check) : check());
}

/** Returns the remaining time to live in whole hours; null if the key does not exist. */
export async function hoursOf(keys: Pick<Namespace, 'ttl'>, key: string): Promise<number | null> {
  const ms = await keys.ttl(key);
  return ms && Math.ceil(ms / HOUR_MS);
}

/** Reads a watch until it has yielded this number of changes, as `KEY=VALUE` or `KEY deleted`. */
export async function changesOf(watch: Watch<string>, count: number): Promise<string[]> {
  const seen: string[] = [];
  while (seen.length < count) {
    const next = await watch.next();
    if (next.done === true) break;
    for (const { key, value, deleted } of next.value.changes) {
      seen.push(deleted ? `${key} deleted` : `${key}=${value}`);
    }
  }
  return seen;
}
