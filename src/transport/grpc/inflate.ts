import type { Buffer } from 'node:buffer';
import { unzip } from 'node:zlib';

import { MESSAGE_BYTES } from '../limits.js';

/** Encodings that a request may name; `unzip` detects which one it is. */
export const ENCODINGS: ReadonlySet<string> = new Set(['gzip', 'deflate']);

interface Job {
  readonly bytes: Buffer;
  readonly done: (plain: Buffer | null) => void;
}

/** Waiting jobs by their owner. */
const waiting = new Map<object, Job[]>();
let isBusy = false;

/**
 * Decompresses a message outside of the event loop. The result is null if the message is damaged or
 * too large. Runs one job at a time per process, because a few bytes can become many and the
 * storage needs the same threads. Owners take turns.
 */
export function inflate(bytes: Buffer, owner: object, done: Job['done']): void {
  const jobs = waiting.get(owner);
  if (jobs === undefined) waiting.set(owner, [{ bytes, done }]);
  else jobs.push({ bytes, done });
  if (!isBusy) next();
}

function next(): void {
  const [owner, jobs] = waiting.entries().next().value ?? [];
  const job = jobs?.shift();
  isBusy = job !== undefined;
  if (owner === undefined || jobs === undefined || job === undefined) return;
  waiting.delete(owner);
  if (jobs.length > 0) waiting.set(owner, jobs);
  unzip(job.bytes, { maxOutputLength: MESSAGE_BYTES }, (error, plain) => {
    next();
    job.done(error === null ? plain : null);
  });
}
