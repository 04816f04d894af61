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
import type { MessageLog } from './message-log.js';
import { EVENT, offsetOf, Recovery } from './recovery.js';

/** The parts of a namespace of Socket.IO that are used here. */
export interface SocketNamespace {
  readonly name: string;
  readonly sockets: ReadonlyMap<string, { readonly conn: { close(): unknown } }>;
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

/** A message of the log. `to`: the adapter that waits for this response. */
export type Message = ClusterMessage & { readonly to?: string };

/** A broadcast of this server that waits for acknowledgements. */
interface Acknowledged {
  readonly packet: { data: unknown };
  readonly opts: BroadcastOptions;
  readonly onCount: (clientCount: number) => void;
  readonly onAck: (...args: unknown[]) => void;
}

/** The messages that their sender applies to its own sockets, too. */
const EVERYWHERE = new Set([
  MessageType.BROADCAST,
  MessageType.SOCKETS_JOIN,
  MessageType.SOCKETS_LEAVE,
  MessageType.DISCONNECT_SOCKETS,
]);
/** The sender of such a message, because `onMessage` ignores the adapter's own id. */
const SELF = 'self';

/**
 * The adapter of one Socket.IO namespace. Unlike its base class, it applies its own messages when
 * the log yields them. So every client gets events in the order of their offsets.
 */
export class KvsAdapter extends ClusterAdapter {
  declare readonly nsp: SocketNamespace;
  /** Stands for the name in keys, because clients choose the names of dynamic namespaces. */
  readonly group: string;
  readonly #shared: Shared;
  readonly #recovery: Recovery | null;
  readonly #acknowledged = new Map<string, Acknowledged>();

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
    if (message.type === MessageType.BROADCAST) {
      const request = this.#acknowledged.get(message.data.requestId ?? '');
      if (request !== undefined) {
        // Socket.IO reads the id from the original packet, to clean up after a timeout.
        const { packet, opts, onCount, onAck } = request;
        packet.data = (message.data.packet as typeof packet).data;
        const flags = { ...opts.flags, local: true };
        return super.broadcastWithAck(packet, { ...opts, flags }, onCount, onAck);
      }
    }
    if (EVERYWHERE.has(message.type)) this.onMessage({ ...message, uid: SELF }, offset);
  }

  /** Closes the connections, because their clients have missed events. They reconnect. */
  onGap(): void {
    this.#recovery?.onGap();
    for (const socket of this.nsp.sockets.values()) socket.conn.close();
  }

  override async broadcast(packet: unknown, opts: BroadcastOptions): Promise<void> {
    if (opts.flags?.local) await super.broadcast(packet, opts).catch(this.#shared.onError);
    else this.#sendEverywhere(MessageType.BROADCAST, opts, { packet });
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
    this.#sendEverywhere(MessageType.BROADCAST, opts, { packet, requestId });
  }

  override async addSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
    if (opts.flags?.local) await super.addSockets(opts, rooms);
    else this.#sendEverywhere(MessageType.SOCKETS_JOIN, opts, { rooms });
  }

  override async delSockets(opts: BroadcastOptions, rooms: string[]): Promise<void> {
    if (opts.flags?.local) await super.delSockets(opts, rooms);
    else this.#sendEverywhere(MessageType.SOCKETS_LEAVE, opts, { rooms });
  }

  override async disconnectSockets(opts: BroadcastOptions, close: boolean): Promise<void> {
    if (opts.flags?.local) await super.disconnectSockets(opts, close);
    else this.#sendEverywhere(MessageType.DISCONNECT_SOCKETS, opts, { close });
  }

  override addAll(sid: string, rooms: Set<string>): void {
    this.#recovery?.join(sid, rooms);
    void super.addAll(sid, rooms);
    // A socket joins the room of its id when it connects, after the middleware.
    const socket = this.nsp.sockets.get(sid);
    if (socket === undefined) return;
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
    this.#recovery?.leave(sid, room);
    void super.del(sid, room);
  }

  override delAll(sid: string): void {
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
    if (to !== SELF) this.#send({ ...response, to });
  }

  #sendEverywhere(type: MessageType, given: BroadcastOptions, rest: object): void {
    const opts = { rooms: [...given.rooms], except: [...(given.except ?? [])], flags: given.flags };
    this.#send({ uid: this.uid, nsp: this.nsp.name, type, data: { ...rest, opts } });
  }

  #send(message: object): void {
    const { data } = message as { data?: { packet?: { data?: unknown[] } } };
    const name = data?.packet?.data?.[0];
    const what = typeof name === 'string' ? `the event "${name.slice(0, 100)}"` : 'a message';
    this.#shared.log.send(`${what} of Socket.IO`, message);
  }

  #onResponse(response: ClusterResponse): void {
    const request = this.#acknowledged.get(response.data.requestId);
    if (response.type === MessageType.BROADCAST_ACK) request?.onAck(response.data.packet);
    else if (response.type !== MessageType.BROADCAST_CLIENT_COUNT) this.onResponse(response);
    else request?.onCount(response.data.clientCount);
  }
}
