import { performance } from 'node:perf_hooks';

import type { WireError } from '../wire/binary.js';
import type { Logger } from '../runtime/logger.js';

/** At most this number of lines per `FORGET_MS`. */
const MOST = 1000;
const FORGET_MS = 3_600_000;

/**
 * Logs why messages of servers were rejected, once an hour for each server and cause. A faulty
 * server reconnects again and again, and a forged message can claim any sender.
 */
export class Complaints {
  private readonly logged = new Set<string>();
  private sinceMs = performance.now();

  constructor(private readonly log: Pick<Logger, 'warn'>) {}

  /** `server`: the ordinal that the sender claims; 0 if it has not sent one. */
  readonly add = (server: number, { message }: WireError): void => {
    const now = performance.now();
    if (now - this.sinceMs > FORGET_MS) {
      this.logged.clear();
      this.sinceMs = now;
    }
    // Numbers are removed, because they may differ each time.
    const cause = `${server} ${message.replace(/\d+/g, '')}`;
    if (this.logged.has(cause) || this.logged.size >= MOST) return;
    this.logged.add(cause);
    this.log.warn(`refused a message of server ${server === 0 ? '?' : server}: ${message}`);
  };
}
