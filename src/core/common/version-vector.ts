import { MAX_ORDINAL, type Ordinal } from './ids.js';

/**
 * Version vector (Parker et al. 1983): for each server the number of a write, which stands for all
 * its writes up to that one. A server numbers its causal writes, over all buckets, in rising
 * order. The vector of a bucket may have a second entry for a server: see `provisional`.
 */
export type Vector = ReadonlyMap<Ordinal, number>;

const PROVISIONAL = MAX_ORDINAL + 1;

/** The entry for removed servers. Its number is an epoch: see `view/absorption.ts`. */
export const ABSORBED: Ordinal = MAX_ORDINAL;

export const NOTHING_SEEN: Vector = new Map();

/** True when `vector` has all that `other` has. */
export function covers(vector: Vector, other: Vector): boolean {
  for (const [server, number] of other) if ((vector.get(server) ?? 0) < number) return false;
  return true;
}

/** Returns the higher number of the two for each server. */
export function joined(vector: Vector, other: Vector): Vector {
  if (covers(vector, other)) return vector;
  const both = new Map(vector);
  for (const [server, number] of other) raise(both, server, number);
  return both;
}

/** Returns the vector with the writes of `server` up to `number` added. */
export function including(vector: Vector, server: Ordinal, number: number): Vector {
  if ((vector.get(server) ?? 0) >= number) return vector;
  return new Map(vector).set(server, number);
}

/**
 * Returns the entry that counts the writes which a server accepted before it had confirmed its disk
 * (see `Confirmation`). It stands only for the writes that this disk has, not for lost ones.
 */
export function provisional(server: Ordinal): Ordinal {
  return server + PROVISIONAL;
}

/** Returns the server that an entry belongs to. */
export function serverOf(entry: Ordinal): Ordinal {
  return entry % PROVISIONAL;
}

/** Number of the last write of the server, provisional or not; 0 if none. */
export function lastOf(vector: Vector, server: Ordinal): number {
  return Math.max(vector.get(server) ?? 0, vector.get(provisional(server)) ?? 0);
}

/** True if the last write of the server is provisional. */
export function isProvisional(vector: Vector, server: Ordinal): boolean {
  return (vector.get(provisional(server)) ?? 0) > (vector.get(server) ?? 0);
}

export function raise(vector: Map<Ordinal, number>, server: Ordinal, number: number): void {
  if (number > (vector.get(server) ?? 0)) vector.set(server, number);
}
