import type { Buffer } from 'node:buffer';
import { unzip } from 'node:zlib';

import { type Share, Semaphore } from '../fair-queue.js';
import { MESSAGE_BYTES } from '../limits.js';

/** Encodings that a request may name; `unzip` detects which one it is. */
export const ENCODINGS: ReadonlySet<string> = new Set(['gzip', 'deflate']);

const semaphore = new Semaphore(1);

/**
 * Decompresses a message outside of the event loop. The result is null if the message is damaged or
 * too large. Runs one job at a time per process, because a few bytes can become many and the
 * storage needs the same threads.
 */
export function inflate(bytes: Buffer, share: Share, done: (plain: Buffer | null) => void): void {
  const leave = semaphore.enter(share, () =>
    unzip(bytes, { maxOutputLength: MESSAGE_BYTES }, (error, plain) => {
      leave();
      done(error === null ? plain : null);
    }),
  );
}
