import {
  createServer,
  type IncomingMessage,
  type RequestListener,
  type Server,
  type ServerResponse,
  STATUS_CODES,
} from 'node:http';
import { createServer as createTlsServer } from 'node:https';
import type { Socket } from 'node:net';

import { formatAddress, isLoopback, parseAddress } from './address.js';
import { refusalError } from './grpc-errors.js';
import { STATUS } from './grpc/call-error.js';
import { statusBlock } from './grpc/status-fields.js';
import type { HeaderFields } from './http2/hpack.js';
import { Memory } from './http2/memory.js';
import { ServerConnection } from './http2/server-connection.js';
import { refuse } from './listener.js';
import { Places } from './places.js';
import { scheduler } from './scheduler.js';
import type { Guard } from './security/guard.js';
import { isForeignHost } from './security/host-header.js';
import { type Identity, ownerOf, Role, STRANGERS } from './security/identity.js';
import { nameOfPage, Rule, ruleOfPage } from './security/rules.js';
import type { Signpost } from './signpost.js';
import { bindError, hostToBind } from './this-machine.js';

/** Low, because probes and scrapes are short and the gRPC port needs the file descriptors. */
const CONNECTIONS = 100;
/** Most connections of one user that do not give way to new ones. */
const MOST_HELD = 10;
/** A connection with more unanswered requests is closed. */
const MOST_PIPELINED = 16;

/** A connection that sends no request is closed after this time, ms. */
const TIMES = {
  headersTimeout: 3000,
  requestTimeout: 3000,
  keepAliveTimeout: 3000,
  connectionsCheckingInterval: 1000,
};

/** A connection whose answers are not read is closed after this time, ms. */
const UNREAD_MS = 5000;

/** Memory for all clients of gRPC that have come to this port by mistake. */
const MISDIRECTED_BYTES = 1024 * 1024;
/** The statuses with which Node.js answers requests that it cannot read; otherwise 400. */
const STATUS_OF: Readonly<Partial<Record<string, number>>> = {
  ERR_HTTP_REQUEST_TIMEOUT: 408,
  HPE_HEADER_OVERFLOW: 431,
};

/** Whether clients should use a process, and what is limited there; one sentence each. */
export interface Readiness {
  /** Reasons to use another process instead. The process is ready if there are none. */
  readonly obstacles: readonly string[];
  /** Limits that every other process has, too. */
  readonly limits: readonly string[];
}

/** Serves `/` and the paths below `/console/`, and authorises their requests itself. */
export interface Site {
  /** Does not throw. */
  serve(path: string, request: IncomingMessage, response: ServerResponse): void;
  close(): void;
}

/** The content that a daemon serves over HTTP. */
export interface HttpPages {
  /** `seesAll`: false for strangers and tenants, which must learn no names of the cluster. */
  readonly readiness: (seesAll: boolean) => Readiness;
  /** Prometheus text. */
  readonly metrics: () => Promise<string>;
  /** Loads the console, at its first request. Absent if the daemon has none. */
  readonly console?: (() => Promise<Site>) | undefined;
  readonly signpost?: Signpost;
}

/** The other end of a connection. `open`: number of its unanswered requests. */
interface Client {
  readonly peer: Identity;
  open: number;
  /** The owner of its last request: see `Share`. */
  ownerName: string;
}

/** `/livez`, `/readyz`, `/healthz`, `/metrics`, and the console. */
export class HttpListener {
  private readonly server: Server;
  private readonly places = new Places(CONNECTIONS);
  private readonly clients = new WeakMap<Socket, Client>();
  /** Number of requests that keep the place of their connection, by user. */
  private readonly holding = new Map<string, number>();
  private readonly memory = new Memory(MISDIRECTED_BYTES);
  private console: Promise<Site> | null = null;
  /** The address, if only the loopback interface protects the port. */
  private localAddress: string | null = null;

  constructor(
    private readonly guard: Guard,
    private readonly pages: HttpPages,
  ) {
    const { places } = this;
    const serve: RequestListener = (request, response) => this.accept(request, response);
    const { tls } = guard;
    if (tls === null) {
      this.server = createServer(TIMES, serve);
      this.server.maxConnections = CONNECTIONS;
    } else {
      // Clients of gRPC offer only the second.
      const ALPNProtocols = ['http/1.1', 'h2'];
      this.server = guard.renews(createTlsServer({ ...TIMES, ...tls, ALPNProtocols }, serve));
      // Clients need no identity to connect, so the oldest connection without a place gives way.
      this.server.on('connection', (socket: Socket) => places.add(socket));
    }
    this.server.setTimeout(UNREAD_MS);
    this.server.on('clientError', (error, socket) => this.onUnreadable(error, socket as Socket));
  }

  /**
   * Closes a connection that does not speak HTTP/1.1. A client of gRPC first learns where to go.
   */
  private onUnreadable(
    { code = '', rawPacket }: NodeJS.ErrnoException & { rawPacket?: Buffer },
    socket: Socket,
  ): void {
    const { signpost } = this.pages;
    if (signpost !== undefined && rawPacket?.toString('latin1', 0, 4) === 'PRI ') {
      const refusal = refusalError(STATUS.UNIMPLEMENTED, 'NOT_LEADER', signpost.at('HTTP'));
      const answer = statusBlock(refusal, true);
      socket.removeAllListeners('data');
      const connection = new ServerConnection(socket, (one) => refuse(one, answer), this.memory);
      connection.memory.assign(STRANGERS);
      socket.emit('data', rawPacket);
      return;
    }
    const status = STATUS_OF[code] ?? 400;
    if (socket.writable && socket.bytesWritten === 0) {
      socket.write(`HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\nConnection: close\r\n\r\n`);
    }
    socket.destroy();
  }

  private accept(request: IncomingMessage, response: ServerResponse): void {
    const {
      socket,
      headers: { authorization },
    } = request;
    if (socket.destroyed) return;
    const client = this.clients.get(socket) ?? this.greet(socket);
    client.open += 1;
    if (client.open > MOST_PIPELINED) {
      socket.destroy();
      return;
    }
    response.once('close', () => (client.open -= 1));
    const fields: HeaderFields =
      authorization === undefined ? [] : [['authorization', authorization]];
    const sender = this.guard.identityOf(client.peer, fields);
    const owner = ownerOf(sender);
    if (owner !== STRANGERS && client.open === 1) this.hold(owner, socket, response);
    client.ownerName = owner;
    const answer = (): void => {
      if (!socket.destroyed) this.answer(request, response, sender);
    };
    // Probes have short deadlines.
    scheduler.run(client, answer, true);
  }

  private greet(socket: Socket): Client {
    const client = { peer: this.guard.identityOfPeer(socket), open: 0, ownerName: STRANGERS };
    this.clients.set(socket, client);
    socket.once('close', () => scheduler.cancel(client));
    return client;
  }

  /** Keeps the place of the connection until the response finishes, within the user's share. */
  private hold(owner: string, socket: Socket, response: ServerResponse): void {
    const { holding, places } = this;
    const held = holding.get(owner) ?? 0;
    if (held >= MOST_HELD) return;
    holding.set(owner, held + 1);
    places.hold(socket);
    response.once('close', () => {
      places.release(socket);
      const left = holding.get(owner)! - 1;
      if (left > 0) holding.set(owner, left);
      else holding.delete(owner);
    });
  }

  private answer(request: IncomingMessage, response: ServerResponse, sender: Identity): void {
    const [path = ''] = (request.url ?? '/').split('?');
    const say = (code: number, body: string): void => {
      response.writeHead(code, { 'content-type': 'text/plain; charset=utf-8' }).end(body);
    };
    if (this.pages.console !== undefined && (path === '/' || path.startsWith('/console/'))) {
      (this.console ??= this.pages.console()).then(
        (site) => site.serve(path, request, response),
        (error: Error) => say(500, `the console could not be loaded: ${error.message}\n`),
      );
      return;
    }
    const where = this.pages.signpost?.at('HTTP') ?? 'this is the HTTP port of kvs';
    const refusal = this.guard.refusal(ruleOfPage(path), sender, nameOfPage(path));
    const { localAddress } = this;
    const isForeign = localAddress !== null && isForeignHost(request.headers.host, [localAddress]);
    if (refusal !== null) say(sender.role === Role.Unknown ? 401 : 403, `${refusal.details}\n`);
    else if (isForeign && ruleOfPage(path) !== Rule.Anyone)
      say(403, 'without certificates, the Host header must be localhost or an IP address\n');
    else if (request.method !== 'GET' && request.method !== 'HEAD')
      say(405, `only GET: ${where}\n`);
    else if (path === '/livez') say(200, 'alive\n');
    else if (path === '/readyz' || path === '/healthz') {
      const { obstacles, limits } = this.pages.readiness(!isForeign && this.guard.seesAll(sender));
      const lines = [...obstacles.map((why) => `not ready: ${why}`), ...limits];
      if (obstacles.length === 0) lines.unshift('ready');
      say(obstacles.length === 0 ? 200 : 503, `${lines.join('\n')}\n`);
    } else if (path === '/metrics') {
      this.pages.metrics().then(
        (text) => say(200, text),
        () => say(500, 'the metrics could not be gathered\n'),
      );
    } else
      say(404, `try /livez, /readyz or /metrics; the console is at / of a view leader; ${where}\n`);
  }

  /** Resolves to the actual address. With '' there is no port, and the result is ''. */
  async listen(address: string): Promise<string> {
    if (address === '') return '';
    this.guard.checkAddress(address);
    const [host, port] = parseAddress(address, 0);
    if (this.guard.tls === null && isLoopback(host)) this.localAddress = address;
    const own = await hostToBind(host);
    await new Promise<void>((resolve, reject) => {
      this.server.once('error', (error) => reject(bindError(address, '--http', error)));
      this.server.listen(port, own, resolve);
    });
    const bound = this.server.address();
    return formatAddress(host, typeof bound === 'object' && bound !== null ? bound.port : port);
  }

  stop(): Promise<void> {
    this.console?.then((site) => site.close()).catch(() => undefined);
    this.server.closeAllConnections();
    this.places.close();
    return new Promise((resolve) => this.server.close(() => resolve()));
  }
}
