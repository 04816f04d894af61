import type { Socket } from 'node:net';

type Key = string | Socket;

interface Place {
  readonly socket: Socket;
  /** True if the connection does not give way to others. */
  isHeld: boolean;
}

/**
 * The connections of one port. A new one is always accepted while the oldest of those that hold no
 * place can give way to it.
 */
export class Places {
  private readonly places = new Map<Key, Place>();
  private held = 0;

  /**
   * `mostFree`: most connections that hold no place. `keyOf` identifies a connection: by default
   * by the client's address, which a TLS socket shares with the socket below it.
   */
  constructor(
    private readonly most: number,
    private readonly mostFree = most,
    private readonly keyOf: (socket: Socket) => Key = addressOf,
  ) {}

  /** Adds a connection that was just accepted. Closes it if all others hold their places. */
  add(socket: Socket): void {
    const key = this.keyOf(socket);
    const place: Place = { socket, isHeld: false };
    const isFull = this.places.size >= this.most || this.places.size - this.held >= this.mostFree;
    if (isFull && !this.closeOldest()) {
      socket.destroy();
      return;
    }
    this.places.set(key, place);
    socket.once('close', () => {
      if (this.places.get(key) === place) this.remove(key, place);
    });
  }

  /** The connection keeps its place until it is closed or released. */
  hold(socket: Socket): void {
    const place = this.places.get(this.keyOf(socket));
    if (place === undefined || place.isHeld) return;
    place.isHeld = true;
    this.held += 1;
  }

  /** The connection gives way again, after those that do so already. */
  release(socket: Socket): void {
    const key = this.keyOf(socket);
    const place = this.places.get(key);
    if (place?.isHeld !== true) return;
    this.remove(key, place);
    place.isHeld = false;
    this.places.set(key, place);
  }

  /** Closes all connections, also those that have not finished their TLS handshake. */
  close(): void {
    for (const { socket } of this.places.values()) socket.destroy();
  }

  private remove(key: Key, place: Place): void {
    this.places.delete(key);
    if (place.isHeld) this.held -= 1;
  }

  private closeOldest(): boolean {
    for (const [key, place] of this.places) {
      if (place.isHeld) continue;
      this.remove(key, place);
      place.socket.destroy();
      return true;
    }
    return false;
  }
}

function addressOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress} ${remotePort}`;
}
