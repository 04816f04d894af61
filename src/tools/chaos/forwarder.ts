import { once } from 'node:events';
import { connect, createServer, type Server, type Socket } from 'node:net';

import { freePort } from '../harness/free-port.js';

const HOST = '127.0.0.1';

/**
 * Forwards TCP connections to a server that advertises this address instead of its own. While
 * closed, it refuses connections, but those that the server has opened itself continue.
 */
export class Forwarder {
  /** Delay of the bytes that go to the server, and of those that come from it. Never lower it. */
  readonly delayMs = { there: 0, back: 0 };
  private readonly sockets = new Set<Socket>();
  private listener: Server | null = null;

  private constructor(
    private readonly port: number,
    private readonly target: number,
  ) {}

  static async open(): Promise<Forwarder> {
    const forwarder = new Forwarder(await freePort(), await freePort());
    await forwarder.reopen();
    return forwarder;
  }

  /** Options for the `kvs-server` behind the forwarder. */
  get options(): readonly string[] {
    return ['--listen', this.behind, '--advertise', this.address];
  }

  /** Address on which the server must listen. */
  get behind(): string {
    return `${HOST}:${this.target}`;
  }

  get address(): string {
    return `${HOST}:${this.port}`;
  }

  async reopen(): Promise<void> {
    this.listener = createServer((socket) => this.forward(socket)).listen(this.port, HOST);
    await once(this.listener, 'listening');
    // This must not keep this process alive.
    this.listener.unref();
  }

  close(): void {
    this.listener?.close();
    this.listener = null;
    for (const socket of this.sockets) socket.destroy();
  }

  private forward(socket: Socket): void {
    const onward = connect(this.target, HOST);
    for (const [one, other, way] of [
      [socket, onward, 'there'],
      [onward, socket, 'back'],
    ] as const) {
      this.sockets.add(one);
      one.on('error', () => other.destroy());
      one.on('close', () => {
        this.sockets.delete(one);
        setTimeout(() => other.destroySoon(), this.delayMs[way]);
      });
      one.setNoDelay(true);
      one.on('data', (bytes) => {
        if (this.delayMs[way] === 0) other.write(bytes);
        else setTimeout(() => other.write(bytes), this.delayMs[way]);
      });
    }
  }
}
