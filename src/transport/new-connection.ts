import { Buffer } from 'node:buffer';
import type { Socket } from 'node:net';

import type { MemoryShare } from './http2/memory.js';

/** A connection that a `Listener` has accepted, of any protocol. */
export interface AcceptedConnection {
  /** Null until the protocol is known. */
  readonly memory: MemoryShare | null;
  /** True if no request is open. */
  readonly isIdle: boolean;
  /** Accepts no more requests. The connection closes when the open ones are answered. */
  drain(): void;
  /** Aborts what has taken too long. Called twice a second. */
  endOverdue(now: number): void;
  close(why: string): void;
}

/** A client that sends nothing for this time is cut off, ms. */
const SILENT_MS = 10_000;
/** The start of a method of HTTP/1.1. The preface of HTTP/2 begins with `PRI`. */
const METHOD = /^(?!PR)[A-Z]{2}/;

/**
 * A connection until its first two bytes show the protocol. They decide with TLS, too, because a
 * client need not offer a protocol in its handshake.
 */
export class NewConnection implements AcceptedConnection {
  readonly memory = null;
  readonly isIdle = true;
  private readonly dueMs = performance.now() + SILENT_MS;

  /** `begin` must add a listener for `data`, which then receives everything from the first byte. */
  constructor(
    private readonly socket: Socket,
    begin: (isHttp1: boolean) => void,
  ) {
    let first: Buffer | null = null;
    const look = (chunk: Buffer): void => {
      first = first === null ? chunk : Buffer.concat([first, chunk]);
      if (first.length < 2 || socket.destroyed) return;
      socket.off('data', look);
      begin(METHOD.test(first.toString('latin1', 0, 2)));
      socket.emit('data', first);
    };
    socket.on('data', look);
  }

  drain(): void {
    this.close();
  }

  endOverdue(now: number): void {
    if (now >= this.dueMs) this.close();
  }

  close(): void {
    this.socket.destroy();
  }
}
