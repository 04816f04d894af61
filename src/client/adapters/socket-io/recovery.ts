// Connection state recovery: https://socket.io/docs/v4/connection-state-recovery
import { type ClusterMessage, MessageType, type Session } from 'socket.io-adapter';

import { clock } from '../../../runtime/clock.js';
import { wholeMs } from '../../adapter-parts.js';
import type { OrderedNamespace } from '../../index.js';
import { decode } from './format.js';
import type { MessageLog } from './message-log.js';

/** The type `EVENT` of Socket.IO's packets. */
export const EVENT = 2;
/** Most characters of the log that one recovery reads. */
const REPLAY_LENGTH = 64 * 2 ** 20;
/** Most characters of the messages that one client may have missed. */
const MISSED_LENGTH = 8 * 2 ** 20;
const RESTORE_MS = 10_000;
const PID = /^[\w-]{1,64}$/;
const OFFSET = /^([1-9]\d{0,19})-\w{1,64}$/;

/** A message of the log. `number`: that of a `Flight`. `to`: the adapter that awaits a response. */
export type Message = ClusterMessage & { readonly number?: number; readonly to?: string };

/** The adapter of a socket, and the number of its last broadcast, if that was still in flight. */
export type LastSent = readonly [uid?: string, number?: number];

/** The rooms of a socket, each with the position of the log at which it joined. */
type Rooms = Map<string, readonly [position: bigint, ...LastSent]>;

/** Its positions are decimal strings, because JSON has no bigint. */
interface StoredSession {
  readonly sid: string;
  readonly rooms: (readonly [room: string, position: string, ...LastSent])[];
  readonly data: unknown;
  /** The position of the log at the disconnection. */
  readonly end: string;
}

/** A socket that is recovered and not connected yet, so broadcasts do not reach it. */
interface Returning {
  readonly rooms: Rooms;
  /** The events since the end of its replay; null if some are missing. */
  events: unknown[][] | null;
  length: number;
}

/** The sender's random id keeps clients from guessing the offset of a message. */
export function offsetOf({ uid }: ClusterMessage, position: bigint): string {
  return `${position}-${uid}`;
}

/** The sessions of one Socket.IO namespace. */
export class Recovery {
  readonly #rooms = new Map<string, Rooms>();
  readonly #returning = new Map<string, Returning>();

  /** `sessions`: the prefix of their keys. */
  constructor(
    private readonly keys: OrderedNamespace<string>,
    private readonly log: MessageLog,
    private readonly nsp: string,
    private readonly sessions: string,
  ) {}

  join(sid: string, added: Iterable<string>, sent: LastSent): void {
    const rooms: Rooms = this.#rooms.get(sid) ?? new Map(this.#returning.get(sid)?.rooms);
    this.#rooms.set(sid, rooms);
    for (const room of added) if (!rooms.has(room)) rooms.set(room, [this.log.position, ...sent]);
  }

  leave(sid: string, room: string): void {
    this.#rooms.get(sid)?.delete(room);
  }

  forget(sid: string): void {
    this.#rooms.delete(sid);
    this.#returning.delete(sid);
  }

  persist({ sid, pid, data }: Omit<Session, 'missedPackets'>, ttlMs: number): void {
    const rooms = Array.from(this.#rooms.get(sid) ?? [], ([room, [at, ...sent]]) => {
      return [room, `${at}`, ...sent] as const;
    });
    const stored: StoredSession = { sid, rooms, data, end: `${this.log.position}` };
    // With the built-in adapter, a session does not expire if its duration is NaN or undefined.
    const target = { key: this.sessions + pid, ttlMs: wholeMs(ttlMs) || wholeMs(Infinity) };
    this.log.send(`the session of the socket ${sid}`, stored, { target });
  }

  /** Returns null unless it has all missed events. Both arguments come from the client. */
  async restore(pid: string, offset: string): Promise<Session | null> {
    if (!PID.test(pid) || !OFFSET.test(offset)) return null;
    const timeout = new AbortController();
    const timer = clock.setTimeout(() => timeout.abort(), RESTORE_MS).unref();
    try {
      return await this.#restore(pid, offset, timeout.signal);
    } finally {
      clock.clear(timer);
    }
  }

  /** Keeps a message for the sockets that are about to connect. */
  onMessage(message: ClusterMessage, position: bigint, length: number): void {
    for (const [sid, returning] of this.#returning) {
      const event = eventFor(sid, returning.rooms, message, position);
      if (event === null) continue;
      returning.length += length;
      if (returning.length > MISSED_LENGTH) returning.events = null;
      returning.events?.push(event);
    }
  }

  onGap(): void {
    for (const returning of this.#returning.values()) returning.events = null;
  }

  /** Returns the events that were kept for a socket that connects; null if some are missing. */
  onConnect(sid: string): unknown[][] | null {
    const { events = [] } = this.#returning.get(sid) ?? {};
    this.#returning.delete(sid);
    return events;
  }

  async #restore(pid: string, offset: string, signal: AbortSignal): Promise<Session | null> {
    // The session may still be in this server's queue. The delete admits only one recovery.
    await this.log.flushed(signal);
    const take = { do: [{ delete: this.sessions + pid }] };
    const entry = (await this.keys.transact(take, { signal })).results[0]?.[0];
    if (entry === undefined) return null;
    const { sid, data, end, rooms: joined } = decode<StoredSession>(entry.value);
    const rooms: Rooms = new Map(
      joined.map(([room, at, ...sent]) => [room, [BigInt(at), ...sent]]),
    );
    const from = BigInt(OFFSET.exec(offset)![1]!);
    if (from <= (rooms.get(sid)?.[0] ?? Infinity) || from > BigInt(end)) return null;
    await this.log.reached(from, signal);

    // The replay ends exactly where `onMessage` begins.
    const returning: Returning = { rooms, events: [], length: 0 };
    this.#returning.set(sid, returning);
    let missedPackets: unknown[][] | null = null;
    try {
      missedPackets = await this.#missed(sid, returning, offset, this.log.replay(from, signal));
    } finally {
      if (returning.events === null) missedPackets = null;
      if (missedPackets === null) this.#returning.delete(sid);
    }
    return missedPackets && { sid, pid, rooms: [...rooms.keys()], data, missedPackets };
  }

  async #missed(
    sid: string,
    returning: Returning,
    offset: string,
    messages: AsyncIterable<[string, bigint]>,
  ): Promise<unknown[][] | null> {
    let events: unknown[][] | null = null;
    let replayed = 0;
    for await (const [line, position] of messages) {
      const message = decode<ClusterMessage>(line);
      if (events === null) {
        if (message.nsp !== this.nsp || offsetOf(message, position) !== offset) return null;
        events = [];
        continue;
      }
      const event = message.nsp === this.nsp && eventFor(sid, returning.rooms, message, position);
      if (event) {
        events.push(event);
        returning.length += line.length;
      }
      replayed += line.length;
      if (replayed > REPLAY_LENGTH || returning.length > MISSED_LENGTH) return null;
    }
    return events;
  }
}

/**
 * Returns the arguments of an event with its offset, or null if the socket must not get it again.
 * A room counts from its join, so an old offset reveals no earlier messages of the room.
 */
function eventFor(sid: string, rooms: Rooms, message: Message, position: bigint): unknown[] | null {
  if (message.type !== MessageType.BROADCAST) return null;
  const { opts, requestId } = message.data;
  const packet = message.data.packet as { type: number; id?: number; data: unknown[] };
  const hasAck = requestId !== undefined || packet.id !== undefined;
  if (packet.type !== EVENT || hasAck || opts.flags?.volatile !== undefined) return null;
  const isIn = (room: string): boolean => {
    const [joined = Infinity, uid, last = 0] = rooms.get(room) ?? [];
    return joined < position && (uid !== message.uid || message.number! > last);
  };
  const isAddressed = opts.rooms.length === 0 ? isIn(sid) : opts.rooms.some(isIn);
  if (!isAddressed || opts.except.some(isIn)) return null;
  return [...packet.data, offsetOf(message, position)];
}
