import { type Answered, OrderedStore } from '../../client/ordered/ordered-store.js';
import { Code } from '../../core/common/codes.js';
import type { OrderedRequest } from '../../core/common/ordered.js';
import { STATUS } from '../../transport/grpc/call-error.js';
import { PartedMessage } from '../../transport/grpc/parted-message.js';
import type { MemoryShare } from '../../transport/http2/memory.js';
import type { Quota } from '../../transport/security/client-limits.js';
import type { Identity } from '../../transport/security/identity.js';
import type { ResponseHeader } from '../../wire/gen/etcd/rpc.js';
import { GatewayCall, type IncomingCall } from '../gateway/gateway-call.js';
import { ERRORS, type EtcdError, etcdErrorOf } from './errors.js';
import type { EtcdServer } from './etcd-server.js';
import type { ServedStore } from './served-store.js';

/**
 * Time for each operation. It is below the 7 s of etcd, so that a client with that deadline still
 * has time to try another member.
 */
export const OPERATION = { timeoutMs: 6500 } as const;
/** Added to the deadline, so that the client reports its own timeout, as it does with etcd. */
const LATE_MS = 200;
/** The codes under which the metrics count refusals, by gRPC status. */
const REFUSALS: Partial<Record<number, Code>> = {
  [STATUS.UNAVAILABLE]: Code.Unavailable,
  [STATUS.PERMISSION_DENIED]: Code.NotAllowed,
  [STATUS.RESOURCE_EXHAUSTED]: Code.Overloaded,
};

/** The server's end of a call, over gRPC or JSON. */
export interface EtcdCaller extends IncomingCall {
  /** True if the request has the metadata `hasleader`. */
  readonly needsLeader: boolean;
  /** Infinity if there is none. */
  getDeadline(): Date | number;
}

/**
 * Sends responses of a stream, which the transport does not change. `written` is called when the
 * system has taken them or the call is over: a handler that waits for it has back-pressure. A
 * `PartedMessage` is one encoded response, and later ones wait behind it. If it fails, the call
 * fails with the EtcdError that its parts throw.
 */
export type Send<Response> = (
  responses: readonly (Response | PartedMessage)[],
  written?: () => void,
) => void;

/** What a call needs of a row of `ETCD_METHODS`. */
export interface Runnable {
  /** False if the handler uses neither `store` nor `ask`. */
  readonly needsStore: boolean;
  readonly responseStream: boolean;
  handle(call: EtcdCall, input: unknown, send: Send<unknown>): unknown;
}

const NO_STREAM: Send<unknown> = () => undefined;

/** One call of etcd's API as its handler sees it, whatever the transport. */
export class EtcdCall implements IncomingCall {
  readonly sender: Identity;
  readonly memory: MemoryShare;
  readonly quota: Quota | null;
  readonly needsLeader: boolean;
  /** The namespace of the caller. */
  served!: ServedStore;
  /** Its operations carry the caller's identity, and are retried exactly once (D4). */
  store!: OrderedStore<GatewayCall>;
  private ended: EtcdError | null = null;
  private keptBytes = 0;
  private isDone = false;
  private controller: AbortController | null = null;

  constructor(
    readonly server: EtcdServer,
    private readonly caller: EtcdCaller,
  ) {
    this.sender = caller.sender;
    this.memory = caller.memory;
    this.quota = caller.quota;
    this.needsLeader = caller.needsLeader;
  }

  get cancelled(): boolean {
    return this.ended !== null || this.caller.cancelled;
  }

  /**
   * Aborted with an EtcdError when the client is gone, the store is replaced or has no leader
   * (`hasleader`), or the server stops. A handler that waits must return or throw then.
   */
  get signal(): AbortSignal {
    if (this.controller === null) {
      this.controller = new AbortController();
      if (this.ended === null) this.server.add(this);
      else this.controller.abort(this.ended);
    }
    return this.controller.signal;
  }

  /** Closes the call. A transport calls it with `ERRORS.cancelled` when its client is gone. */
  end(why: EtcdError): void {
    this.ended ??= why;
    if (this.controller === null) return;
    this.server.remove(this);
    this.controller.abort(this.ended);
  }

  /** Rejects with a KvsError, which a handler may leave to `run`. */
  ask(request: OrderedRequest, options: { timeoutMs: number } = OPERATION): Promise<Answered> {
    return this.store.ask(request, options);
  }

  /** True when the deadline of the client has passed. */
  get isLate(): boolean {
    return Date.now() >= Number(this.caller.getDeadline());
  }

  /** Counts memory of the answer until the call closes. A negative number gives it back. */
  keep(bytes: number): void {
    if (this.isDone) return;
    this.memory.add(bytes);
    this.keptBytes += bytes;
  }

  /** Gives back all that `keep` has counted. */
  release(): void {
    if (this.keptBytes > 0) this.memory.add(-this.keptBytes);
    this.keptBytes = 0;
  }

  header(revision: number): ResponseHeader {
    return this.server.header(this.served, revision);
  }

  /**
   * Runs the handler. `input`: the request, or an AsyncIterable of them. Resolves to the response
   * of a unary method, or when a stream or a `PartedMessage` is sent.
   * Rejects only with an EtcdError.
   */
  async run(method: Runnable, input: unknown, send = NO_STREAM): Promise<unknown> {
    const { server, sender } = this;
    const leftMs = Number(this.caller.getDeadline()) + LATE_MS - Date.now();
    try {
      if (!method.needsStore) return await method.handle(this, input, send);
      this.served =
        server.storeOf(sender) ??
        (await server.open(sender, Math.min(leftMs, OPERATION.timeoutMs)));
      const { served } = this;
      const hasLeader = !this.needsLeader || served.hadLeader || (await served.findLeader());
      if (!hasLeader) throw ERRORS.noLeader;
      if (this.cancelled) throw ERRORS.cancelled;
      this.store = new OrderedStore(new GatewayCall(server.gateway, this, leftMs), served.space);
      if (method.responseStream)
        return await this.untilEnded(() => method.handle(this, input, send));
      const response = await method.handle(this, input, send);
      if (!(response instanceof PartedMessage)) return response;
      return await new Promise<void>((sent) => send([response], () => sent()));
    } catch (error) {
      // The handler of a waiting call may throw anything because of the signal.
      if (this.controller?.signal.aborted === true) throw this.ended;
      const refusal = etcdErrorOf(error);
      // Otherwise the metrics have counted its operations.
      if (method.needsStore && !this.store?.connection.last && !this.cancelled) {
        server.gateway.inbound.onRefused(null, REFUSALS[refusal.code] ?? Code.Invalid);
      }
      throw refusal;
    } finally {
      this.end(ERRORS.cancelled);
      this.release();
      this.isDone = true;
      this.store?.connection.close();
    }
  }

  /** A stream closes at once, also while its handler waits for an operation. */
  private untilEnded(handle: () => unknown): Promise<unknown> {
    const { signal } = this;
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      signal.addEventListener('abort', () => reject(signal.reason));
      Promise.resolve(handle()).then(resolve, reject);
    });
  }
}
