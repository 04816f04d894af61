import { randomBytes } from 'node:crypto';

/**
 * What the client library takes from its process, beside the clock and sockets. The simulator runs
 * many processes in one thread, and replaces these fields while one of them runs.
 */
export const thisProcess = {
  /** The values of `perProcess`. */
  values: new Map<object, unknown>(),
  /** Returns bytes that no other process draws. */
  randomBytes: (count: number): Buffer => randomBytes(count),
};

/** Returns the getter of a value that all clients of a process share. It is made on first use. */
export function perProcess<T>(create: () => T): () => T {
  return () => {
    const { values } = thisProcess;
    if (!values.has(create)) values.set(create, create());
    return values.get(create) as T;
  };
}
