import { EventEmitter } from 'node:events';
import type { Socket } from 'node:net';

import type { Prng } from '../../checkers/prng.js';
import type { Connected, Node } from '../network.js';
import type { World } from '../world.js';
import type { EventLoop, Runner } from './event-loop.js';

/** A lost segment is sent again after this time, which doubles with each loss, ms. */
const RESEND_MS = { least: 20, most: 1000 } as const;
/** A connection breaks when one segment was lost this number of times. */
const MOST_LOSSES = 20;
/** Share of the losses in a lossy network that break the connection, as a failing router does. */
const BREAKS = 0.25;
/** The system takes this number of bytes from a process before they are sent. */
const BUFFER_BYTES = 64 * 1024;
/** On a link with a bandwidth, a segment takes this time, ms. */
const SEGMENT_MS = 20;

type Segment = Buffer | 'open' | 'close';

/** The process that listens on a machine. */
export interface Listening {
  readonly runner: Runner;
  readonly loop: EventLoop;
  accept(socket: Socket): void;
}

/** What a connection finds at a machine: a process, a refusal, or no answer. */
export type Found = Listening | 'refuses' | 'silent';

/** The link of a client's machine. Its connections share the bandwidth of each direction. */
export class Uplink {
  /** Number of bytes that have arrived in both directions. */
  bytes = 0;
  readonly busyUntilMs = { up: 0, down: 0 };

  constructor(
    readonly world: World,
    readonly node: Node,
    readonly random: Prng,
  ) {}
}

/** One end of a connection: the part of `net.Socket` that the HTTP/2 layer uses. */
class SimulatedSocket extends EventEmitter {
  connecting = true;
  destroyed = false;
  bytesRead = 0;
  bytesWritten = 0;
  writableEnded = false;
  writableLength = 0;
  readonly writableHighWaterMark = BUFFER_BYTES;
  /** What has arrived while the socket is paused; null if it is not. */
  private held: Segment[] | null = null;
  private activeMs = 0;
  private timer = 0;

  constructor(
    private readonly world: World,
    private readonly loop: EventLoop,
    private readonly out: Pipe,
  ) {
    super();
  }

  write(bytes: Buffer, written?: (error?: Error) => void): boolean {
    if (this.writableEnded) {
      this.loop.after(0, () => written?.(new Error('the socket is closed')));
      return false;
    }
    this.activeMs = this.world.clock.now;
    this.bytesWritten += bytes.length;
    this.writableLength += bytes.length;
    const isFree = this.writableLength < this.writableHighWaterMark;
    // A copy, because the writer uses its memory again.
    this.out.send(Buffer.from(bytes), () => {
      this.loop.after(0, () => {
        this.writableLength -= bytes.length;
        written?.();
        if (!isFree && this.writableLength === 0) this.emit('drain');
      });
    });
    return isFree;
  }

  end(): void {
    if (!this.writableEnded) this.out.send('close');
    this.writableEnded = true;
  }

  /** What was written before still arrives. `error`: an exception in a handler of this socket. */
  destroy(error?: Error): void {
    if (error !== undefined) this.world.clock.fail(error);
    if (this.destroyed) return;
    this.destroyed = true;
    this.end();
    this.loop.after(0, () => this.emit('close'));
  }

  pause(): void {
    this.held ??= [];
  }

  resume(): void {
    if (this.held === null) return;
    this.loop.after(0, () => {
      const { held } = this;
      this.held = null;
      for (const segment of held ?? []) this.take(segment);
    });
  }

  setTimeout(idleMs: number): void {
    const { clock } = this.world;
    const timer = ++this.timer;
    this.activeMs = clock.now;
    const look = (): void => {
      if (timer !== this.timer || this.destroyed) return;
      const leftMs = this.activeMs + idleMs - clock.now;
      this.loop.after(leftMs < 1 ? idleMs : leftMs, look);
      if (leftMs < 1) this.emit('timeout');
    };
    if (idleMs > 0) this.loop.after(idleMs, look);
  }

  unref(): void {}

  receive(segment: Segment): void {
    if (!this.destroyed) this.loop.enter(() => this.take(segment));
  }

  /** Reports an error of the system, such as `ECONNRESET`. */
  fail(code: string): void {
    if (this.destroyed) return;
    this.loop.after(0, () => {
      if (!this.destroyed) this.emit('error', Object.assign(new Error(code), { code }));
      this.destroy();
    });
  }

  private take(segment: Segment): void {
    if (this.destroyed) return;
    this.activeMs = this.world.clock.now;
    if (this.held !== null) this.held.push(segment);
    else if (segment === 'close') this.emit('end');
    else if (segment === 'open') {
      this.connecting = false;
      this.emit('connect');
    } else {
      this.bytesRead += segment.length;
      this.emit('data', segment);
    }
  }
}

/** One direction of a connection. Delivers in order, and sends lost segments again. */
class Pipe {
  private readonly unsent: Segment[] = [];
  /** Bytes that were given to the pipe, and that have left. */
  private given = 0;
  private left = 0;
  /** Writers that wait until the system has taken the bytes up to `end`. */
  private readonly writers: { readonly end: number; readonly onTaken: () => void }[] = [];
  private sent = 0;
  private delivered = 0;
  private readonly arrived = new Map<number, Segment>();

  constructor(
    private readonly connection: TcpConnection,
    private readonly direction: 'up' | 'down',
    /** True while the pipe sends nothing: before the handshake, or while a segment leaves. */
    private isBusy: boolean,
  ) {}

  send(segment: Segment, onTaken?: () => void): void {
    this.unsent.push(segment);
    if (typeof segment !== 'string') this.given += segment.length;
    if (onTaken !== undefined) this.writers.push({ end: this.given, onTaken });
    this.pump();
  }

  /** Sends the first segment of the handshake, before all that was written. */
  open(): void {
    this.transmit(this.sent++, 'open', 0);
  }

  proceed(): void {
    this.isBusy = false;
    this.pump();
  }

  private pump(): void {
    const { connection, unsent, writers, direction } = this;
    const { world, node, busyUntilMs } = connection.uplink;
    while (!this.isBusy && !connection.isBroken && unsent.length > 0) {
      const whole = unsent.shift()!;
      const bandwidth = world.network.bandwidths.get(node);
      if (typeof whole === 'string' || bandwidth === undefined) this.leave(whole);
      else {
        const part = whole.subarray(0, Math.ceil(bandwidth * SEGMENT_MS));
        if (part.length < whole.length) unsent.unshift(whole.subarray(part.length));
        const { now } = world.clock;
        busyUntilMs[direction] = Math.max(now, busyUntilMs[direction]) + part.length / bandwidth;
        this.isBusy = true;
        world.clock.after(busyUntilMs[direction] - now, () => {
          this.leave(part);
          this.proceed();
        });
      }
    }
    while ((writers[0]?.end ?? Infinity) <= this.left + BUFFER_BYTES) writers.shift()!.onTaken();
  }

  private leave(segment: Segment): void {
    if (typeof segment !== 'string') this.left += segment.length;
    this.transmit(this.sent++, segment, 0);
  }

  private transmit(number: number, segment: Segment, losses: number): void {
    const { connection, direction } = this;
    const { client, server, uplink } = connection;
    const { clock, network } = uplink.world;
    if (connection.isBroken) return;
    const onLost = (): void => {
      const isByChance = segment !== 'open' && network.canConnect(client, server);
      if (losses >= MOST_LOSSES) connection.break('ETIMEDOUT');
      else if (isByChance && connection.isHeard && uplink.random.chance(BREAKS)) connection.break();
      else {
        const pauseMs = Math.min(RESEND_MS.most, RESEND_MS.least * 2 ** losses);
        clock.after(pauseMs, () => this.transmit(number, segment, losses + 1));
      }
    };
    const arrive = (): void => {
      if (direction === 'up' && !connection.isHeard) onLost();
      else this.onArrival(number, segment);
    };
    const [from, to] = direction === 'up' ? [client, server] : [server, client];
    if (from === to) clock.after(0, arrive);
    else network.sendOnce(from, to, 'segment', arrive, onLost);
  }

  /** Delivers one segment in each event. */
  private onArrival(number: number, segment: Segment): void {
    const { arrived, connection } = this;
    if (connection.isBroken) return;
    if (number > this.delivered) {
      arrived.set(number, segment);
      return;
    }
    connection.deliver(this.direction, segment);
    const following = ++this.delivered;
    const next = arrived.get(following);
    if (next === undefined) return;
    arrived.delete(following);
    connection.uplink.world.clock.after(0, () => this.onArrival(following, next));
  }
}

/** A TCP connection over the simulated network. */
class TcpConnection implements Connected {
  readonly client: Node;
  readonly socket: SimulatedSocket;
  isBroken = false;
  private readonly up: Pipe = new Pipe(this, 'up', true);
  private readonly down: Pipe = new Pipe(this, 'down', false);
  private accepted: { readonly runner: Runner; readonly socket: SimulatedSocket } | null = null;

  constructor(
    readonly uplink: Uplink,
    loop: EventLoop,
    readonly server: Node,
    private readonly find: () => Found,
  ) {
    this.client = uplink.node;
    this.socket = new SimulatedSocket(uplink.world, loop, this.up);
    uplink.world.network.connections.add(this);
    this.up.open();
  }

  /** False while the machine of the server is off. */
  get isHeard(): boolean {
    return this.find() !== 'silent';
  }

  hangUp(): void {
    const { network } = this.uplink.world;
    network.sendOnce(this.server, this.client, 'reset', () => this.break());
  }

  break(code = 'ECONNRESET'): void {
    this.isBroken = true;
    this.uplink.world.network.connections.delete(this);
    this.socket.fail(code);
    this.accepted?.socket.fail(code);
  }

  deliver(direction: 'up' | 'down', segment: Segment): void {
    const { accepted, socket, uplink } = this;
    if (typeof segment !== 'string') uplink.bytes += segment.length;
    if (direction === 'down') {
      if (segment === 'open') this.up.proceed();
      if (socket.destroyed) this.break();
      else socket.receive(segment);
    } else if (accepted === null) this.accept();
    else if (accepted.runner.alive) accepted.socket.receive(segment);
    else this.hangUp();
  }

  /** The system accepts a connection, also for a process that is paused. */
  private accept(): void {
    const found = this.find();
    if (typeof found === 'string') {
      this.break('ECONNREFUSED');
      return;
    }
    const socket = new SimulatedSocket(this.uplink.world, found.loop, this.down);
    socket.connecting = false;
    this.accepted = { runner: found.runner, socket };
    this.down.open();
    found.loop.enter(() => found.accept(socket as object as Socket));
  }
}

/** Connects a client to a machine. `find` returns what is there at the moment. */
export function connectTo(uplink: Uplink, loop: EventLoop, to: Node, find: () => Found): Socket {
  return new TcpConnection(uplink, loop, to, find).socket as object as Socket;
}
