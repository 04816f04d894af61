import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';

import { freePort } from './free-port.js';

const HOST = '127.0.0.1';

/** up: to the target · down: from it */
export type Way = 'up' | 'down';

/**
 * `cut` resets the connection. `stall` leaves it open, but silent in both directions from then on.
 * `drop` loses only the present bytes.
 */
type Fault = 'cut' | 'stall' | 'drop';

/** Decides what happens at these bytes. `sentBytes`: all that this connection's client has sent. */
export type LinkFault = (way: Way, bytes: Buffer, sentBytes: number) => Fault | null;

/** Returns `HOST:PORT` of the target for a new connection, or else 'cut' or 'stall'. */
type Route = (earlierConnections: number) => string;

/** Returns a fault that hits once at each of these numbers of bytes, over all connections. */
export function faultAt(way: Way, what: Fault, ...positions: number[]) {
  let passed = 0;
  return (one: Way, bytes: Buffer): Fault | null => {
    if (one === way) passed += bytes.length;
    if (passed < (positions[0] ?? Infinity)) return null;
    positions.shift();
    return what;
  };
}

/** Forwards TCP connections, and cuts, stalls, delays or limits them. */
export class Relay {
  /** Never lower a delay, because later bytes would pass earlier ones. */
  readonly delayMs = { up: 0, down: 0 };
  /** Limit for each connection. */
  readonly bytesPerSecond = { up: Infinity, down: Infinity };
  fault: LinkFault | null = null;
  /** Number of faults that `fault` has returned. */
  hits = 0;
  /** Number of connections accepted so far. */
  accepted = 0;
  private readonly clients = new Set<Socket>();
  private readonly stalled = new Set<Socket>();
  private readonly onward = new Set<Socket>();
  private readonly listener = createServer({ noDelay: true }, (near) => this.accept(near));

  protected constructor(
    private readonly route: Route,
    public port: number,
    private readonly host = HOST,
  ) {}

  /** Starts a relay to `HOST:PORT`, or to the target that a function chooses. */
  static to(target: string | Route, { host = HOST, port = 0 } = {}): Promise<Relay> {
    return new Relay(typeof target === 'string' ? () => target : target, port, host).listen();
  }

  get address(): string {
    return `${this.host}:${this.port}`;
  }

  /** Number of stalled connections that their clients have not closed. */
  get stalledCount(): number {
    return this.stalled.size;
  }

  /** Accepts connections, also after `close`. The listener does not keep the process alive. */
  async listen(): Promise<this> {
    await once(this.listener.listen(this.port, this.host), 'listening');
    this.port = (this.listener.unref().address() as AddressInfo).port;
    return this;
  }

  /** Resets the present connections. */
  cut(): void {
    for (const near of this.clients) reset(near);
  }

  /** Stalls the present connections. */
  stall(): void {
    for (const near of this.clients) this.stalled.add(near);
  }

  /** Closes the present connections, and refuses new ones. */
  close(): void {
    this.listener.close();
    for (const socket of [...this.clients, ...this.onward]) socket.destroy();
  }

  private accept(near: Socket): void {
    track(near, this.clients).on('close', () => this.stalled.delete(near));
    const target = this.route(this.accepted++);
    if (target === 'cut' || target === 'stall') {
      this.inject(target, near.resume());
      return;
    }
    const [host = '', port] = target.split(':');
    const far = track(connect({ host, port: Number(port), noDelay: true }), this.onward);
    this.forward('up', near, far);
    this.forward('down', far, near);
  }

  private inject(fault: Fault, near: Socket): void {
    if (fault === 'cut') reset(near);
    if (fault === 'stall') this.stalled.add(near);
  }

  private forward(way: Way, from: Socket, to: Socket): void {
    const near = way === 'up' ? from : to;
    // The rate limit and back-pressure pause the sender independently.
    let holds = 0;
    const hold = (): (() => void) => {
      holds += 1;
      from.pause();
      return () => void (--holds === 0 && from.resume());
    };
    from.on('close', (hadError) => {
      if (this.stalled.has(to)) to.resume();
      else after(this.delayMs[way], () => (hadError ? to.destroy() : to.destroySoon()));
    });
    from.on('data', (bytes: Buffer) => {
      if (near.destroyed || this.stalled.has(near)) return;
      const fault = this.fault?.(way, bytes, near.bytesRead) ?? null;
      if (fault !== null) {
        this.hits += 1;
        this.inject(fault, near);
        return;
      }
      after(this.delayMs[way], () => {
        const wasFull = to.writableNeedDrain;
        if (to.writable && !to.write(bytes) && !wasFull) to.once('drain', hold());
      });
      const busyMs = (1000 * bytes.length) / this.bytesPerSecond[way];
      if (busyMs > 0) after(busyMs, hold());
    });
  }
}

/**
 * A relay for a server that starts later, listens on `behind`, and advertises the relay's address.
 * Connections that the server opens itself do not pass the relay.
 */
export class AdvertisedRelay extends Relay {
  private constructor(
    readonly behind: string,
    port: number,
  ) {
    super(() => behind, port);
  }

  static async open(): Promise<AdvertisedRelay> {
    return new AdvertisedRelay(`${HOST}:${await freePort()}`, await freePort()).listen();
  }

  /** Options for `kvs-server`. */
  get options(): readonly string[] {
    return ['--listen', this.behind, '--advertise', this.address];
  }
}

/** Keeps a socket in the set until it closes, which it also does after an error. */
function track(socket: Socket, open: Set<Socket>): Socket {
  open.add(socket);
  return socket.on('error', () => undefined).on('close', () => open.delete(socket));
}

function reset(socket: Socket): void {
  // libuv refuses to reset a socket that is shutting down.
  if (socket.writable) socket.resetAndDestroy();
  else socket.destroy();
}

function after(delayMs: number, action: () => unknown): void {
  if (delayMs === 0) action();
  else setTimeout(action, delayMs).unref();
}
