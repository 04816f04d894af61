// A process that wants a lock. Run by `lock.ts`.
import { connect, KvsError, type Lock, type OrderedNamespace } from '../../../client/index.js';
import { serveTasks, sharedMs } from '../../harness/client-process.js';

export type Task =
  | { readonly do: 'connect'; readonly leader: string; readonly namespace: string }
  /** Waits for the lock. Answers with `Taken`; null if the lease ended while it waited. */
  | { readonly do: 'lock'; readonly name: string; readonly ttlMs: number }
  /** Answers with the time at which the release began. */
  | { readonly do: 'release' }
  /** Writes a key under the lock. Answers with `Attempt`. */
  | { readonly do: 'write'; readonly key: string; readonly value: string };

/** Times are those of `sharedMs`. */
export interface Taken {
  readonly askedMs: number;
  readonly tookMs: number;
  readonly token: number;
}

export interface Attempt {
  /** `Lock.held` before the write. */
  readonly held: boolean;
  /** Code of the refusal; '' if the key was written. */
  readonly refusal: string;
}

const TIMEOUT_MS = 60_000;

let space: OrderedNamespace;
let lock: Lock;

async function take(name: string, ttlMs: number): Promise<Taken | null> {
  const askedMs = sharedMs();
  try {
    lock = await space.lock(name, { ttlMs });
    return { askedMs, tookMs: sharedMs(), token: lock.token };
  } catch (error) {
    // On a slow machine this process may have been unable to renew its lease.
    if (error instanceof KvsError && error.code === 'LOCK_TIMEOUT') return null;
    throw error;
  }
}

async function write(key: string, value: string): Promise<Attempt> {
  const { held } = lock;
  try {
    await space.set(key, value, { under: lock });
    return { held, refusal: '' };
  } catch (error) {
    if (error instanceof KvsError) return { held, refusal: error.code };
    throw error;
  }
}

serveTasks(async (task: Task) => {
  switch (task.do) {
    case 'connect': {
      const client = await connect({ addresses: task.leader, timeoutMs: TIMEOUT_MS });
      space = client.namespace(task.namespace, { kind: 'ordered' });
      return null;
    }
    case 'lock':
      return take(task.name, task.ttlMs);
    case 'release': {
      const beganMs = sharedMs();
      await lock.release();
      return beganMs;
    }
    case 'write':
      return write(task.key, task.value);
  }
});
