import type { Socket } from 'node:net';

import type { AuditLog } from './audit-log.js';
import { type Identity, Role } from './identity.js';
import { TokenBucket } from './token-bucket.js';

/** Shortest interval between two searches for clients that can be forgotten, ms. */
const FORGET_MS = 1000;

/** What each client may use of one server; 0: unlimited. */
export interface ClientLimitOptions {
  /** Operations a second. */
  readonly operations: number;
  /** Bytes of requests and answers a second. */
  readonly bytes: number;
  readonly connections: number;
}

/** What one client uses, on all its connections together. */
interface Usage {
  readonly operations: TokenBucket;
  readonly bytes: TokenBucket;
  readonly sockets: Set<Socket>;
}

/** Limits what each client may use of a server, so that the others keep their speed. */
export class ClientLimits {
  /** By the name of the client, or by its address if the cluster has no certificates. */
  private readonly clients = new Map<string, Usage>();
  private lookedMs = -Infinity;

  constructor(
    private readonly options: ClientLimitOptions,
    /** See `AuditLog.isBehind`. */
    readonly isBehind: (user: string) => boolean = () => false,
  ) {}

  /** Number of clients that are remembered. */
  get size(): number {
    return this.clients.size;
  }

  /** Returns the limits for a call on the connection; null if the sender is a server. */
  quotaOf(sender: Identity, socket: Socket): Quota | null {
    if (sender.role === Role.Server) return null;
    return new Quota(this, sender, socket, this.options.connections);
  }

  /** The usage is forgotten some time after the client's last connection was closed. */
  usageOf(client: string): Usage {
    const known = this.clients.get(client);
    if (known !== undefined) return known;
    this.forget(performance.now());
    const { operations, bytes } = this.options;
    const usage = {
      operations: new TokenBucket(operations || Infinity),
      bytes: new TokenBucket(bytes || Infinity),
      sockets: new Set<Socket>(),
    };
    this.clients.set(client, usage);
    return usage;
  }

  /** Removes clients without connections that have no debt. Called before the map grows. */
  private forget(now: number): void {
    if (now - this.lookedMs < FORGET_MS) return;
    this.lookedMs = now;
    for (const [client, { operations, bytes, sockets }] of this.clients) {
      const isIdle = operations.isFull(now) && bytes.isFull(now);
      if (isIdle && sockets.size === 0) this.clients.delete(client);
    }
  }
}

/** Returns the limits of a daemon's clients; null if there are none. */
export function clientLimitsOf(
  options: ClientLimitOptions | undefined,
  audit: AuditLog | null,
): ClientLimits | null {
  if (options === undefined && audit === null) return null;
  return new ClientLimits(options ?? { operations: 0, bytes: 0, connections: 0 }, audit?.isBehind);
}

/** The limits of a client, for one of its calls. */
export class Quota {
  private readonly client: string;

  constructor(
    private readonly limits: ClientLimits,
    private readonly sender: Identity,
    private readonly socket: Socket,
    /** Most connections of the client; 0: unlimited. */
    private readonly connections: number,
  ) {
    this.client = sender.name === '' ? sender.address : sender.name;
  }

  /**
   * Counts the connection of the call, until it is closed. Returns why it is refused; null if it is
   * not.
   */
  admit(): string | null {
    const { client, connections, limits, socket } = this;
    if (limits.isBehind(this.sender.name))
      return (
        'the request was refused, because the audit log has not written the earlier requests ' +
        `of ${client} yet; try again later`
      );
    const { sockets } = limits.usageOf(client);
    if (sockets.has(socket)) return null;
    if (connections > 0 && sockets.size >= connections) {
      return `${client} has ${sockets.size} connections to this server, which is the limit`;
    }
    sockets.add(socket);
    socket.once('close', () => sockets.delete(socket));
    return null;
  }

  take(operations: number, bytes: number): void {
    const now = performance.now();
    const usage = this.limits.usageOf(this.client);
    usage.operations.take(operations, now);
    usage.bytes.take(bytes, now);
  }

  /** Time until the client may continue, ms. */
  get waitMs(): number {
    const now = performance.now();
    const { operations, bytes } = this.limits.usageOf(this.client);
    return Math.max(operations.waitMs(now), bytes.waitMs(now));
  }
}
