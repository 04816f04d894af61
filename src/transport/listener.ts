import type { Buffer } from 'node:buffer';
import { type AddressInfo, createServer, type Server, type Socket } from 'node:net';
import { createServer as createTlsServer } from 'node:tls';

import { callerProblem } from '../core/common/build.js';
import { Code } from '../core/common/codes.js';
import { type Usage, WARNING_PERCENT } from '../core/common/shares.js';
import { LeaderServiceService } from '../wire/gen/kvs/v1/leader.js';
import { endpointOf, formatAddress, parseAddress } from './address.js';
import { readerOf } from './checked.js';
import { clusterRefusal, type OwnCluster } from './cluster-id.js';
import { connectionLimit } from '../runtime/descriptors.js';
import { BUILD_FIELD, buildIn } from './grpc/build-field.js';
import { CLUSTER_FIELD, STATUS } from './grpc/call-error.js';
import type { ServiceDefinition, ServiceError } from './grpc/handlers.js';
import type { Handler, Method } from './grpc/method.js';
import { statusBlock } from './grpc/status-fields.js';
import { StreamCall } from './grpc/stream-call.js';
import { UnaryCall } from './grpc/unary-call.js';
import { Health } from './health.js';
import { sendText } from './http-answers.js';
import { Http1Connection } from './http1-connection.js';
import { encodeFields, valueOf } from './http2/hpack.js';
import { Memory } from './http2/memory.js';
import type { RequestHead } from './http2/request-head.js';
import { ServerConnection } from './http2/server-connection.js';
import type { CallStream, ServeCall, StreamOwner } from './http2/stream.js';
import { EXCHANGE, type ServiceHost } from './methods.js';
import { type AcceptedConnection, NewConnection } from './new-connection.js';
import { Holders, Places } from './places.js';
import { addReflection } from './reflection.js';
import { scheduler } from './scheduler.js';
import { preconditionError, serviceError } from './grpc-errors.js';
import { type Guard, OpenGuard } from './security/guard.js';
import type { ClientLimits } from './security/client-limits.js';
import { type Identity, ownerOf, Role, STRANGERS, UNLIMITED } from './security/identity.js';
import { Rule, ruleOfMethod } from './security/rules.js';
import type { Signpost } from './signpost.js';
import { bindError, hostToBind } from './this-machine.js';

/** The answer to a request that is not gRPC, as the gRPC protocol requires. */
const NOT_GRPC = encodeFields([[':status', '415']]);
/** Interval at which overdue requests and revoked tokens are searched for, ms. */
const LOOK_MS = 500;
/** With certificates, part of the connections that clients without an identity may have. */
const UNKNOWN_PART = 1 / 2;
/**
 * Part of the connections that clients leave free. Servers may keep half of it. In the rest, any
 * caller can make unary calls such as `GetStatus`, until newer connections need the place.
 */
const FREE_PART = 1 / 8;
/** Owner of the connections of all clients in a cluster without certificates. */
const CLIENTS = '(clients)';
/** Connections that wait to be accepted. All servers of a cluster may connect at once. */
const BACKLOG = 4096;
/** Names of the resources in warnings and in `docs/limits.md`. */
const MEMORY = 'bytes of requests and answers of a port';
const CONNECTIONS = 'connections of a port';
export const IGNORES: StreamOwner = { onData: () => undefined, onGone: () => undefined };

/**
 * Serves a request that is not gRPC, of HTTP/1.1 or HTTP/2. `call` begins a gRPC call as the same
 * client, with the checks and limits of every other call.
 */
export type HttpGateway = (stream: CallStream, head: RequestHead, call: ServeCall) => StreamOwner;

type Reword = (refusal: Partial<ServiceError>, sender: Identity) => Partial<ServiceError>;

export interface ListenerOptions {
  /** Receives an exception that closed one connection. */
  readonly onFault: (error: Error) => void;
  readonly maxConnections: number;
  readonly memory: Memory;
  readonly guard: Guard;
  /** Null: clients are not limited. */
  readonly limits: ClientLimits | null;
  /** Returns the cluster of this process. Null: calls for any cluster are served. */
  readonly cluster: (() => OwnCluster) | null;
  /** Returns the active protocol version; 0 if it is not known. */
  readonly protocol: () => number;
  /** Null: the port speaks only gRPC. */
  readonly gateway: HttpGateway | null;
  /** Tells callers of what is not served here where to go. */
  readonly signpost: Signpost | null;
}

/** One listening gRPC server with health, reflection and limits. */
export class Listener implements ServiceHost {
  readonly health: Health;
  /** Numbers of calls that were refused before they were read, by reason. */
  readonly refusals = {
    unauthenticated: 0,
    not_allowed: 0,
    wrong_cluster: 0,
    incompatible_build: 0,
    overloaded: 0,
  };
  private readonly methods = new Map<string, Method>();
  private readonly connections = new Map<Socket, AcceptedConnection>();
  /** Connections that hold a place, with the first sender of each. */
  private readonly known = new Map<Socket, { readonly sender: Identity; readonly owner: string }>();
  /** The connections of `known` by their owner (see `ownerOf`). */
  private readonly owned = new Map<string, Holders<Socket>>();
  private readonly isIdle = (socket: Socket): boolean =>
    this.connections.get(socket)?.isIdle === true;
  private readonly mostKnown: number;
  /** Places beyond `mostKnown` that only servers get. */
  private readonly reserve: number;
  private readonly places: Places;
  private readonly server: Server;
  private readonly options: ListenerOptions;
  private isStopping = false;

  constructor(services: readonly string[], options: Partial<ListenerOptions> = {}) {
    this.options = {
      onFault: () => undefined,
      maxConnections: connectionLimit(),
      memory: new Memory(),
      guard: new OpenGuard(false),
      limits: null,
      cluster: null,
      protocol: () => 0,
      gateway: null,
      signpost: null,
      ...options,
    };
    const { guard, gateway, maxConnections } = this.options;
    this.health = new Health(services);
    this.health.addTo(this);
    addReflection(this, [
      ...services,
      'grpc.health.v1.Health',
      'grpc.reflection.v1.ServerReflection',
      'grpc.reflection.v1alpha.ServerReflection',
    ]);
    const greet = (socket: Socket): void => this.greet(socket);
    const free = Math.ceil(maxConnections * FREE_PART);
    this.mostKnown = maxConnections - free;
    this.reserve = Math.floor(free / 2);
    if (guard.tls === null) {
      this.server = createServer({ noDelay: true }, greet);
      this.places = new Places(maxConnections, maxConnections, (socket) => socket);
    } else {
      const ALPNProtocols = gateway === null ? ['h2'] : ['h2', 'http/1.1'];
      const tls = { ...guard.tls, ALPNProtocols, noDelay: true };
      this.server = guard.renews(createTlsServer(tls, greet));
      this.places = new Places(maxConnections, Math.ceil(maxConnections * UNKNOWN_PART));
      // Node.js leaves the connection open after a handshake that took too long.
      this.server.on('tlsClientError', (_error, socket: Socket) => socket.destroy());
    }
    // Before the TLS handshake, and before `greet`.
    this.server.prependListener('connection', (socket: Socket) => this.places.add(socket));
    this.server.on('connection', () => scheduler.onAccepted());
    let look: NodeJS.Timeout | undefined;
    this.server.on('close', () => clearInterval(look));
    this.server.on('listening', () => {
      clearInterval(look);
      look = setInterval(() => {
        const now = performance.now();
        for (const connection of this.connections.values()) connection.endOverdue(now);
        for (const [socket, { sender }] of this.known) if (sender.isOver()) this.dismiss(socket);
        for (const holders of this.owned.values()) holders.findIdle();
      }, LOOK_MS).unref();
    });
  }

  /** `reword`: turns a refusal of the guard into the one that clients of the service expect. */
  addService(service: ServiceDefinition, handlers: object, reword: Reword = (same) => same): void {
    for (const [name, definition] of Object.entries(service)) {
      const handle = (handlers as Partial<Record<string, Handler>>)[name];
      if (handle === undefined) continue;
      const { path } = definition;
      const rule = ruleOfMethod(path);
      const refusal: Method['refusal'] = (sender) => {
        const why = this.options.guard.refusal(rule, sender, path);
        return why && reword(why, sender);
      };
      this.methods.set(path, { definition, handle, rule, refusal, read: readerOf(definition) });
    }
  }

  get connectionCount(): number {
    return this.connections.size;
  }

  /** Returns the shares of the port that are used to `leastPercent` or more. */
  usages(leastPercent = WARNING_PERCENT): Usage[] {
    const { memory } = this.options;
    const all: Usage[] = [];
    const add = (resource: string, user: string, fraction: number): void => {
      const percent = Math.min(100, Math.floor(100 * fraction));
      if (percent >= leastPercent) all.push({ resource, user, percent });
    };
    add(MEMORY, UNLIMITED, memory.used / memory.bytes);
    for (const { owner, used, mostBytes } of memory.accounts.values())
      add(MEMORY, owner, used / mostBytes);
    add(CONNECTIONS, UNLIMITED, this.known.size / this.mostKnown);
    for (const [owner, { size }] of this.owned) {
      if (owner !== UNLIMITED && owner !== CLIENTS) add(CONNECTIONS, owner, size / this.mostKnown);
    }
    return all;
  }

  /**
   * Binds `HOST:PORT` instead of a former address; port 0 takes a free one. Resolves to the actual
   * address.
   */
  async listen(address: string): Promise<string> {
    this.options.guard.checkAddress(address);
    const [host, port] = parseAddress(address, 0);
    const endpoint = endpointOf(await hostToBind(host), port);
    if (this.server.listening) this.server.close();
    await new Promise<void>((resolve, reject) => {
      this.server.once('error', (error: NodeJS.ErrnoException) =>
        reject(bindError(address, '--listen', error)),
      );
      this.server.listen({ ...endpoint, backlog: BACKLOG }, resolve);
    });
    return formatAddress(host, (this.server.address() as AddressInfo).port);
  }

  /** Lets calls in progress finish for at most `deadlineMs`, then cancels them. */
  async stop(deadlineMs: number): Promise<void> {
    this.health.setServing(false);
    this.isStopping = true;
    const closed = new Promise<void>((resolve) => void this.server.close(() => resolve()));
    const force = setTimeout(() => this.cut(), deadlineMs);
    for (const connection of this.connections.values()) connection.drain();
    await closed;
    clearTimeout(force);
  }

  /** Closes every connection now and accepts no more. */
  cut(): void {
    this.server.close();
    for (const connection of this.connections.values())
      connection.close('the server is shutting down');
    this.places.close();
  }

  private greet(socket: Socket): void {
    if (socket.destroyed) return;
    const { guard, gateway, onFault } = this.options;
    socket.on('error', (error: NodeJS.ErrnoException) => {
      // Errors of the network name a system call. All others are faults of this program.
      if (error.syscall === undefined && !isOfTls(error)) onFault(error);
    });
    const peer = guard.identityOfPeer(socket);
    // Without certificates, only the first request shows what a connection may displace.
    const waits = peer.role === Role.Trusted && this.known.size >= this.mostKnown;
    if (peer.role !== Role.Unknown && !waits) this.admit(socket, peer);
    const begin = (isHttp1: boolean): void => this.begin(socket, peer, isHttp1);
    if (gateway === null) begin(false);
    else this.connections.set(socket, new NewConnection(socket, begin));
    socket.once('close', () => {
      this.connections.delete(socket);
      this.dismiss(socket);
    });
    if (this.isStopping) this.connections.get(socket)!.drain();
  }

  /** Serves a connection whose protocol is known. */
  private begin(socket: Socket, peer: Identity, isHttp1: boolean): void {
    const { gateway, memory } = this.options;
    const call: ServeCall = (stream, head) => this.serve(stream, head, peer, socket);
    const serve: ServeCall = (stream, head) => {
      const owner = this.known.get(socket)?.owner;
      if (owner !== undefined) this.owned.get(owner)!.onRequest(socket);
      if (!isHttp1 && isGrpc(head)) return call(stream, head);
      return gateway === null ? refuse(stream, NOT_GRPC) : gateway(stream, head, call);
    };
    const connection = new (isHttp1 ? Http1Connection : ServerConnection)(socket, serve, memory);
    connection.memory.assign(this.known.has(socket) ? ownerOf(peer) : STRANGERS);
    this.connections.set(socket, connection);
  }

  /**
   * Gives the connection of a known client a place, if one is free or yields to it. `isServer`: it
   * calls a method of servers, which is the only sign of one without certificates.
   */
  private admit(socket: Socket, sender: Identity, isServer = false): Holders<Socket> | null {
    const owner = sender.role === Role.Trusted && !isServer ? CLIENTS : ownerOf(sender);
    if (this.known.size >= this.mostKnown + (owner === UNLIMITED ? this.reserve : 0)) {
      const yielding = this.yieldingTo(owner);
      if (yielding === undefined) return null;
      this.dismiss(yielding);
      // An idle one may be about to make its call. `Places` closes it when the port is full.
      if (!this.isIdle(yielding))
        this.connections
          .get(yielding)
          ?.close('the connection limit is reached, and another client needs a connection');
    }
    this.known.set(socket, { sender, owner });
    const holders = this.owned.getOrInsertComputed(owner, () => new Holders(this.isIdle));
    holders.add(socket);
    this.places.hold(socket);
    return holders;
  }

  /** Counts the connection as that of a stranger from now on. */
  private dismiss(socket: Socket): void {
    const owner = this.known.get(socket)?.owner;
    if (owner === undefined) return;
    this.known.delete(socket);
    const own = this.owned.get(owner)!;
    own.delete(socket);
    if (own.size === 0) this.owned.delete(owner);
    this.places.release(socket);
    this.connections.get(socket)?.memory?.assign(STRANGERS);
  }

  /**
   * Returns the connection that makes room for one of `owner`. The user with the most connections
   * gives one up, also a busy one, to a server and to a user that has at least two less. Otherwise
   * only idle connections give way.
   */
  private yieldingTo(owner: string): Socket | undefined {
    const own = this.owned.get(owner);
    let largest: Holders<Socket> | undefined;
    for (const [other, holders] of this.owned) {
      if (other !== UNLIMITED && holders.size > (largest?.size ?? 0)) largest = holders;
    }
    if (largest && largest.size > (owner === UNLIMITED ? 0 : (own?.size ?? 0) + 1)) {
      return largest.idlest() ?? largest.recent;
    }
    return own?.idlest() ?? largest?.idlest();
  }

  /** Returns the answer to a request that names another cluster (I1), or null. */
  private misdirected({ fields }: RequestHead): Buffer | null {
    const { cluster } = this.options;
    const named = valueOf(fields, CLUSTER_FIELD) ?? '';
    const refusal = named === '' || cluster === null ? null : clusterRefusal(named, cluster());
    return refusal === null ? null : statusBlock(refusal, true);
  }

  /** Returns the refusal of a request that states a build which this one cannot serve (C1). */
  private incompatible({ fields }: RequestHead): Partial<ServiceError> | null {
    const stated = valueOf(fields, BUILD_FIELD);
    if (stated === undefined) return null;
    const caller = buildIn(stated);
    if (caller === null)
      return serviceError(Code.Invalid, `the header ${BUILD_FIELD} is malformed`);
    const problem = callerProblem(caller, this.options.protocol());
    return problem && preconditionError(problem.code, problem.text);
  }

  private serve(
    stream: CallStream,
    head: RequestHead,
    peer: Identity,
    socket: Socket,
  ): StreamOwner {
    const { guard, limits, signpost } = this.options;
    const { fields, path } = head;
    const method = this.methods.get(path);
    if (method === undefined) {
      const where = signpost === null ? '' : `: ${signpost.at('gRPC')}`;
      const details = `${path} is not served here${where}`;
      return refuse(stream, statusBlock({ code: STATUS.UNIMPLEMENTED, details }, true));
    }
    // Before the guard, because another cluster does not know the user either.
    const misdirected = this.misdirected(head);
    if (misdirected !== null) {
      this.refusals.wrong_cluster += 1;
      return refuse(stream, misdirected);
    }
    const sender = guard.identityOf(peer, fields);
    // A view leader relays each stream of operations on a connection of its own (R2).
    const isRelayed = peer.role === Role.Server && sender !== peer && path === EXCHANGE.path;
    const isServer = method.rule === Rule.Server;
    if (isRelayed || (isServer && this.known.get(socket)?.owner === CLIENTS)) this.dismiss(socket);
    // A client with a token is known from its first request on.
    if (sender.role !== Role.Unknown && !this.known.has(socket)) {
      // Other connections of a server are not those of the user whose call it relays.
      const first = peer.role === Role.Server && !isRelayed ? peer : sender;
      this.admit(socket, first, isServer)?.onRequest(socket);
      stream.memory.assign(ownerOf(first));
    }
    const refusal = method.refusal(sender);
    if (refusal !== null) {
      this.refusals[sender.role === Role.Unknown ? 'unauthenticated' : 'not_allowed'] += 1;
      return refuse(stream, statusBlock(refusal, true));
    }
    // After the guard, because the refusal names this build.
    const incompatible = method.rule === Rule.Anyone ? null : this.incompatible(head);
    if (incompatible !== null) {
      this.refusals.incompatible_build += 1;
      return refuse(stream, statusBlock(incompatible, true));
    }
    // A storm of clients that connect must not displace an operator.
    if (method.rule === Rule.Admin || path === LeaderServiceService.getStatus.path) {
      this.places.favour(socket);
    }
    const { requestStream, responseStream } = method.definition;
    const isOfClient = method.rule === Rule.User || method.rule === Rule.Admin;
    const quota = limits === null || !isOfClient ? null : limits.quotaOf(sender, socket);
    const isStream = requestStream || responseStream;
    // A stream would keep a connection that must stay free for servers and operators.
    if (isStream && (!isOfClient || this.known.has(socket))) {
      return new StreamCall(stream, method, fields, sender, quota);
    }
    const excess = isStream
      ? 'this process has reached its limit of client connections'
      : (quota?.admit() ?? null);
    if (excess !== null) {
      this.refusals.overloaded += 1;
      return refuse(stream, statusBlock(serviceError(Code.Overloaded, excess), true));
    }
    return new UnaryCall(stream, method, fields, sender, quota);
  }
}

/** Returns the gateway of a port that has no pages, which tells a browser where they are. */
export function withoutPages(signpost: Signpost): HttpGateway {
  return (stream, { method }) => {
    const text = method === 'HEAD' ? '' : `${signpost.at('gRPC')}\n`;
    sendText(stream, 415, text, [['content-type', 'text/plain; charset=utf-8']]);
    return IGNORES;
  };
}

function isGrpc({ method, fields }: RequestHead): boolean {
  return (
    method === 'POST' && (valueOf(fields, 'content-type') ?? '').startsWith('application/grpc')
  );
}

/** True for an error of the TLS protocol, which the peer causes. */
function isOfTls({ code = '' }: NodeJS.ErrnoException): boolean {
  return code.startsWith('ERR_SSL_') || code.startsWith('ERR_TLS_');
}

/** Answers with these fields only and ignores the rest of the request. */
export function refuse(stream: CallStream, answer: Buffer): StreamOwner {
  stream.end(answer);
  return IGNORES;
}
