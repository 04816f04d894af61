import { createHash, randomUUID } from 'node:crypto';

import {
  type BroadcastOptions,
  ClusterAdapter,
  type ClusterMessage,
  type ClusterResponse,
  MessageType,
  type Session,
} from 'socket.io-adapter';

import { clock } from '../../../runtime/clock.js';
import type { OrderedNamespace } from '../../index.js';
import { decode } from './format.js';
import { type Flight, InFlight } from './in-flight.js';
import type { MessageLog } from './message-log.js';
import { type Part, PartJoiner, partsOf } from './parts.js';
import { EVENT, type Message, offsetOf, Recovery } from './recovery.js';

/** The parts of a socket that are used here. */
interface Socket {
  readonly id: string;
  readonly conn: { readonly readyState: string; close(): unknown };
  disconnect(close?: boolean): unknown;
}

/** The parts of a namespace of Socket.IO that are used here. */
export interface SocketNamespace {
  readonly name: string;
  readonly sockets: ReadonlyMap<string, Socket>;
  use(middleware: (socket: unknown, next: () => void) => void): unknown;
  readonly server: {
    readonly opts: { readonly connectionStateRecovery?: { maxDisconnectionDuration: number } };
  };
}

/** What the adapters of one Socket.IO server share. */
export interface Shared {
  readonly keys: OrderedNamespace<string>;
  readonly log: MessageLog;
  /** Must not throw. */
  onError(error: unknown): void;
  /** Delivers messages to the adapter until `onClose`. May be called repeatedly. */
  onOpen(adapter: KvsAdapter): void;
  onClose(adapter: KvsAdapter): Promise<void>;
}

type Broadcast = Extract<Message, { type: MessageType.BROADCAST }>;

type Rooms = Pick<Flight, 'rooms' | 'except'>;

/** Sockets that replace the `rooms` or the `except` of a broadcast. */
interface Members {
  readonly to?: Set<string> | null | undefined;
  readonly except?: Set<string> | null | undefined;
}

/** A broadcast of this server that waits for acknowledgements. */
interface Acknowledged {
  readonly packet: { data: unknown };
  readonly opts: BroadcastOptions;
  readonly onCount: (clientCount: number) => void;
  readonly onAck: (...args: unknown[]) => void;
}

/** The sender of an own event, because `onMessage` ignores the adapter's own id. */
const SELF = 'self';

/**
 * The adapter of one Socket.IO namespace. Unlike its base class, it delivers its own events when
 * the log yields them. So every client gets events in the order of their offsets.
 */
export class KvsAdapter extends ClusterAdapter {
  declare readonly nsp: SocketNamespace;
  /** Stands for the name in keys, because clients choose the names of dynamic namespaces. */
  readonly group: string;
  readonly #shared: Shared;
  readonly #recovery: Recovery | null;
  readonly #acknowledged = new Map<string, Acknowledged>();
  readonly #inFlight = new InFlight(this.rooms);
  /** The connected sockets, each with the last broadcast that `#flush` has covered. */
  readonly #flushed = new WeakMap<Socket, number>();
  readonly #parts = new PartJoiner();

  constructor(nsp: SocketNamespace, shared: Shared) {
    super(nsp);
    this.#shared = shared;
    this.group = createHash('sha256').update(nsp.name).digest('base64url');
    this.#recovery = nsp.server.opts.connectionStateRecovery
      ? new Recovery(shared.keys, shared.log, nsp.name, `sessions/${this.group}/`)
      : null;
  }

  /** Resolves when the other servers count this one, or the adapter is closed. */
  override init(): Promise<void> {
    return this.#shared.log.joined().catch(() => undefined);
  }

  override close(): Promise<void> {
    return this.#shared.onClose(this);
  }

  /** Socket.IO does not handle a rejection here. With Infinity, the request times out instead. */
  override serverCount(): Promise<number> {
    return this.#shared.log.count(this.group).catch((error: unknown) => {
      this.#shared.onError(error);
      return Infinity;
    });
  }

  /** `length`: that of the stored message. */
  receive(message: Message, position: bigint, length: number): void {
    if (message.to !== undefined) {
      if (message.to === this.uid) this.#onResponse(message as unknown as ClusterResponse);
      return;
    }
    this.#recovery?.onMessage(message, position, length);
    const offset = offsetOf(message, position);
    if (message.uid !== this.uid) return this.onMessage(message, offset);
    if (message.type === MessageType.BROADCAST) this.#deliver(message, offset);
  }

  /** Closes the connections, because their clients have missed events. They reconnect. */
  onGap(): void {
    this.#recovery?.onGap();
    for (const socket of this.nsp.sockets.values()) socket.conn.close();
  }

  override async broadcast(packet: unknown, opts: BroadcastOptions): Promise<void> {
    if (opts.flags?.local) await super.broadcast(packet, opts).catch(this.#shared.onError);
    else this.#sendEvent(opts, { packet });
  }

  override broadcastWithAck(
    packet: Acknowledged['packet'],
    opts: BroadcastOptions,
    onCount: Acknowledged['onCount'],
    onAck: Acknowledged['onAck'],
  ): void {
    if (opts.flags?.local) return super.broadcastWithAck(packet, opts, onCount, onAck);
    const requestId = randomUUID();
    this.#acknowledged.set(requestId, { packet, opts, onCount, onAck });
    clock.setTimeout(() => this.#acknowledged.delete(requestId), opts.flags?.timeout ?? 0).unref();
    this.#sendEvent(opts, { packet, requestId });
  }

  override async addSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
    const local = this.#sendToOthers(MessageType.SOCKETS_JOIN, opts, { rooms });
    await super.addSockets(local, rooms).catch(this.#shared.onError);
  }

  override async delSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
    const local = this.#sendToOthers(MessageType.SOCKETS_LEAVE, opts, { rooms });
    await super.delSockets(local, rooms).catch(this.#shared.onError);
  }

  override async disconnectSockets(opts: BroadcastOptions, close: boolean): Promise<void> {
    const local = this.#sendToOthers(MessageType.DISCONNECT_SOCKETS, opts, { close });
    await super.disconnectSockets(local, close).catch(this.#shared.onError);
  }

  override addAll(sid: string, rooms: Set<string>): void {
    // A socket joins the room of its id when it connects, after the middleware.
    const socket = this.nsp.sockets.get(sid);
    // A socket that is recovered must get the events in flight, so only later joins count.
    const isLate = socket !== undefined && !this.#inFlight.isEmpty;
    if (isLate) for (const room of rooms) this.#inFlight.beforeMove(sid, room);
    this.#recovery?.join(sid, rooms, isLate ? [this.uid, this.#inFlight.last] : []);
    void super.addAll(sid, rooms);
    if (socket === undefined || this.#flushed.has(socket)) return;
    this.#flushed.set(socket, 0);
    // `disconnect` informs the client before the adapter, and the client then ignores events.
    const disconnect = socket.disconnect.bind(socket);
    socket.disconnect = (close) => {
      this.#flush(socket);
      return disconnect(close);
    };
    // `cleanupEmptyChildNamespaces` closes an adapter even while a client is in the middleware.
    this.#shared.onOpen(this);
    if (this.#recovery === null) return;
    const events = this.#recovery.onConnect(sid);
    if (events === null) socket.conn.close();
    for (const data of events ?? []) {
      void this.broadcast({ type: EVENT, data }, { rooms: new Set([sid]), flags: { local: true } });
    }
  }

  override del(sid: string, room: string): void {
    this.#inFlight.beforeMove(sid, room);
    this.#recovery?.leave(sid, room);
    void super.del(sid, room);
  }

  override delAll(sid: string): void {
    const socket = this.nsp.sockets.get(sid);
    // `io.close` ends the sockets before their connections. A recovery would repeat the events.
    if (socket?.conn.readyState === 'open' && this.#recovery === null) this.#flush(socket);
    this.#recovery?.forget(sid);
    super.delAll(sid);
  }

  override persistSession(session: Omit<Session, 'missedPackets'>): void {
    const { maxDisconnectionDuration } = this.nsp.server.opts.connectionStateRecovery!;
    this.#recovery?.persist(session, maxDisconnectionDuration);
  }

  /** After null or a rejection, Socket.IO begins a new session. */
  override async restoreSession(pid: string, offset: string): Promise<Session> {
    return (await this.#recovery?.restore(pid, offset))!;
  }

  /** The base class needs the offset only for the methods that are overridden above. */
  protected override async doPublish(message: ClusterMessage): Promise<string> {
    this.#send(message);
    return '';
  }

  protected override async doPublishResponse(to: string, response: ClusterResponse): Promise<void> {
    if (to === SELF) return;
    const { nsp, uid } = response;
    const split = (line: string) => partsOf(line).map((data) => ({ nsp, uid, to, data }));
    this.#shared.log.send('a response of Socket.IO', { ...response, to }, { split });
  }

  /** Returns the options with which the call applies to the sockets of this server. */
  #sendToOthers(type: MessageType, opts: BroadcastOptions, rest: object): BroadcastOptions {
    if (!opts.flags?.local) this.#send(this.#messageOf(type, opts, rest));
    return locally(opts);
  }

  #sendEvent(opts: BroadcastOptions, rest: object): void {
    const number = this.#inFlight.last + 1;
    const message = this.#messageOf(MessageType.BROADCAST, opts, rest);
    const line = this.#send({ ...message, number });
    if (line !== null) this.#inFlight.add({ ...message.data.opts, number, line });
  }

  #messageOf(type: MessageType, given: BroadcastOptions, rest: object) {
    const opts = { rooms: [...given.rooms], except: [...(given.except ?? [])], flags: given.flags };
    return { uid: this.uid, nsp: this.nsp.name, type, data: { ...rest, opts } };
  }

  /** Sends an own event to the sockets that were in its rooms at the time of the call. */
  #deliver(message: Broadcast, offset: string): void {
    const inFlight = this.#inFlight;
    inFlight.remove(message.number! - 1);
    const flight = inFlight.get(message.number!)!;
    const [to, except] = [flight.rooms, flight.except].map((names) => {
      return inFlight.membersFor(flight, names);
    });
    inFlight.remove(flight.number);
    this.#withRooms(flight, { to, except }, (rooms) => {
      const request = this.#acknowledged.get(message.data.requestId ?? '');
      if (request === undefined) {
        const data = { ...message.data, opts: { ...message.data.opts, ...rooms } };
        return this.onMessage({ ...message, uid: SELF, data }, offset);
      }
      // Socket.IO reads the id from the original packet, to clean up after a timeout.
      const { packet, opts, onCount, onAck } = request;
      packet.data = (message.data.packet as typeof packet).data;
      super.broadcastWithAck(packet, locally({ ...opts, ...setsOf(rooms) }), onCount, onAck);
    });
  }

  /** Sends a socket its events in flight at once, because it is about to be disconnected. */
  #flush(socket: Socket): void {
    const flights = this.#inFlight.to(socket.id, this.#flushed.get(socket) ?? Infinity);
    this.#flushed.set(socket, this.#inFlight.last);
    for (const { line } of flights) {
      const { packet, opts, requestId } = decode<Broadcast>(line).data;
      this.#withRooms({ rooms: [], except: [] }, { to: new Set([socket.id]) }, (rooms) => {
        const local = locally({ ...opts, ...setsOf(rooms) });
        if (requestId === undefined) void this.broadcast(packet, local);
        else super.broadcastWithAck(packet, local, ignore, ignore);
      });
    }
  }

  /** Calls `send` with rooms that stand for sets of sockets, which the base class lacks. */
  #withRooms(named: Rooms, { to, except }: Members, send: (rooms: Rooms) => void): void {
    if (!to && !except) return send({ rooms: named.rooms, except: named.except });
    const [inside, outside] = [randomUUID(), randomUUID()];
    this.rooms.set(inside, to ?? new Set()).set(outside, except ?? new Set());
    try {
      // With an exception, uWebSockets.js also reads the rooms instead of its own topics.
      const others = except ? [] : named.except;
      send({ rooms: to ? [inside] : named.rooms, except: [outside, ...others] });
    } finally {
      this.rooms.delete(inside);
      this.rooms.delete(outside);
    }
  }

  #send(message: object): string | null {
    const { data } = message as { data?: { packet?: { data?: unknown[] } } };
    const name = data?.packet?.data?.[0];
    const what = typeof name === 'string' ? `the event "${name.slice(0, 100)}"` : 'a message';
    return this.#shared.log.send(`${what} of Socket.IO`, message);
  }

  #onResponse(response: ClusterResponse | { readonly data: Part }): void {
    if (!('type' in response)) {
      const whole = this.#parts.add(response.data);
      return whole === null ? undefined : this.#onResponse(decode<ClusterResponse>(whole));
    }
    const request = this.#acknowledged.get(response.data.requestId);
    if (response.type === MessageType.BROADCAST_ACK) request?.onAck(response.data.packet);
    else if (response.type !== MessageType.BROADCAST_CLIENT_COUNT) this.onResponse(response);
    else request?.onCount(response.data.clientCount);
  }
}

function locally(opts: BroadcastOptions): BroadcastOptions {
  return { ...opts, flags: { ...opts.flags, local: true } };
}

function setsOf({ rooms, except }: Rooms): Record<keyof Rooms, Set<string>> {
  return { rooms: new Set(rooms), except: new Set(except) };
}

function ignore(): void {}
