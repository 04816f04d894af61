import { once } from 'node:events';
import { connect, createServer, type Server, type Socket } from 'node:net';

import { freePort } from '../harness/free-port.js';

const HOST = '127.0.0.1';

/**
 * Forwards TCP connections to a server that advertises this address instead of its own. While
 * closed, it refuses connections, but those that the server has opened itself continue.
 */
export class Forwarder {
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
    return ['--listen', `${HOST}:${this.target}`, '--advertise', this.address];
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
    for (const [one, other] of [
      [socket, onward],
      [onward, socket],
    ] as const) {
      this.sockets.add(one);
      one.on('error', () => other.destroy());
      one.on('close', () => {
        this.sockets.delete(one);
        other.destroy();
      });
      one.setNoDelay(true);
      one.pipe(other);
    }
  }
}
