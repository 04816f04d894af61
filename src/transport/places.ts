import type { Socket } from 'node:net';

type Key = string | Socket;

interface Place {
  readonly key: Key;
  readonly socket: Socket;
  isFavoured: boolean;
}

/**
 * The connections of one port. A new one is always accepted while one of those that hold no place
 * can give way to it.
 */
export class Places {
  private readonly places = new Map<Key, Place>();
  /** The connections that hold no place, oldest first. */
  private readonly ordinary = new Set<Place>();
  private readonly favoured = new Set<Place>();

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
    const place: Place = { key, socket, isFavoured: false };
    const free = this.ordinary.size + this.favoured.size;
    if ((this.places.size >= this.most || free >= this.mostFree) && !this.closeOldest()) {
      socket.destroy();
      return;
    }
    this.places.set(key, place);
    this.ordinary.add(place);
    socket.once('close', () => this.remove(place));
  }

  /** The connection keeps its place until it is closed or released. */
  hold(socket: Socket): void {
    const place = this.places.get(this.keyOf(socket));
    if (place !== undefined) this.lineOf(place).delete(place);
  }

  /** The connection gives way again, after those that do so already. */
  release(socket: Socket): void {
    const place = this.places.get(this.keyOf(socket));
    if (place !== undefined) this.lineOf(place).add(place);
  }

  /** The connection gives way only while most of those without a place are favoured, too. */
  favour(socket: Socket): void {
    const place = this.places.get(this.keyOf(socket));
    if (place === undefined) return;
    if (this.lineOf(place).delete(place)) this.favoured.add(place);
    place.isFavoured = true;
  }

  /** Closes all connections, also those that have not finished their TLS handshake. */
  close(): void {
    for (const { socket } of this.places.values()) socket.destroy();
  }

  private lineOf({ isFavoured }: Place): Set<Place> {
    return isFavoured ? this.favoured : this.ordinary;
  }

  private remove(place: Place): void {
    if (this.places.get(place.key) === place) this.places.delete(place.key);
    this.lineOf(place).delete(place);
  }

  private closeOldest(): boolean {
    const [oldest] = this.favoured.size > this.ordinary.size ? this.favoured : this.ordinary;
    if (oldest === undefined) return false;
    this.remove(oldest);
    oldest.socket.destroy();
    return true;
  }
}

/** The connections of one owner that hold a place. No method's work grows with their number. */
export class Holders<T> {
  private readonly all: T[] = [];
  private readonly indexes = new Map<T, number>();
  /** Those that may be idle: without any request, and in the order of their last requests. */
  private readonly unused = new Set<T>();
  private readonly used = new Set<T>();

  constructor(private readonly isIdle: (one: T) => boolean) {}

  get size(): number {
    return this.all.length;
  }

  /** One of the newest connections. */
  get recent(): T | undefined {
    return this.all.at(-1);
  }

  add(one: T): void {
    this.indexes.set(one, this.all.push(one) - 1);
    this.unused.add(one);
  }

  delete(one: T): void {
    const last = this.all.pop()!;
    if (last !== one) {
      const index = this.indexes.get(one)!;
      this.all[index] = last;
      this.indexes.set(last, index);
    }
    for (const table of [this.indexes, this.unused, this.used]) table.delete(one);
  }

  onRequest(one: T): void {
    if (!this.unused.delete(one)) this.used.delete(one);
    this.used.add(one);
  }

  /** Call regularly, because `idlest` examines a busy connection only once for each request. */
  findIdle(): void {
    for (const one of this.all) if (this.isIdle(one) && !this.unused.has(one)) this.used.add(one);
  }

  /** Returns an idle connection: one without any request, or with the oldest last request. */
  idlest(): T | undefined {
    for (const line of [this.unused, this.used]) {
      for (const one of line) {
        if (this.isIdle(one)) return one;
        line.delete(one);
      }
    }
    return undefined;
  }
}

function addressOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress} ${remotePort}`;
}
