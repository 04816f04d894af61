// The events of a server wait for the log, while its sockets join and leave rooms at once. The
// built-in adapter sends an event to the sockets that are in its rooms at the time of the call.

/** A broadcast of this server that the log has not yielded yet. */
export interface Flight {
  /** Counts the broadcasts of one adapter, from 1. */
  readonly number: number;
  /** The stored message. */
  readonly line: string;
  /** Empty: all sockets. */
  readonly rooms: string[];
  readonly except: string[];
}

/** A socket joined or left a room after the broadcast `after`, which is the last to name it. */
interface Move {
  readonly after: number;
  readonly wasIn: boolean;
}

/** A room that broadcasts in flight name. */
interface NamedRoom {
  last: number;
  /** By the id of the socket, the oldest first. */
  readonly moves: Map<string, Move[]>;
}

/** The broadcasts in flight, and the members that their rooms had when they were sent. */
export class InFlight {
  readonly #flights = new Map<number, Flight>();
  readonly #named = new Map<string, NamedRoom>();
  #first = 1;
  #last = 0;

  /** `rooms`: the present members of each room. */
  constructor(private readonly rooms: ReadonlyMap<string, ReadonlySet<string>>) {}

  /** The number of the last broadcast. */
  get last(): number {
    return this.#last;
  }

  get isEmpty(): boolean {
    return this.#flights.size === 0;
  }

  /** Its number must follow `last`. */
  add(flight: Flight): void {
    this.#last = flight.number;
    this.#flights.set(flight.number, flight);
    for (const name of [...flight.rooms, ...flight.except]) {
      const room = this.#named.get(name) ?? { last: 0, moves: new Map() };
      room.last = flight.number;
      this.#named.set(name, room);
    }
  }

  get(number: number): Flight | undefined {
    return this.#flights.get(number);
  }

  /** Removes a broadcast, and the earlier ones, which a gap in the log may have left. */
  remove(number: number): void {
    for (; this.#first <= number; this.#first += 1) {
      const { rooms, except } = this.#flights.get(this.#first)!;
      this.#flights.delete(this.#first);
      for (const name of [...rooms, ...except]) {
        const { last, moves } = this.#named.get(name) ?? {};
        if (last === this.#first) this.#named.delete(name);
        for (const [sid, own] of moves ?? []) {
          if (own[0]!.after === this.#first) own.shift();
          if (own.length === 0) moves!.delete(sid);
        }
      }
    }
  }

  /** Call before a socket joins or leaves a room. */
  beforeMove(sid: string, name: string): void {
    const room = this.#named.get(name);
    if (room === undefined) return;
    const moves = room.moves.get(sid) ?? [];
    if (moves.at(-1)?.after === room.last) return;
    moves.push({ after: room.last, wasIn: this.rooms.get(name)?.has(sid) ?? false });
    room.moves.set(sid, moves);
  }

  /** Returns the members that rooms had for a broadcast; null if they are the present ones. */
  membersFor({ number }: Flight, names: readonly string[]): Set<string> | null {
    if (!names.some((name) => this.#named.get(name)!.moves.size > 0)) return null;
    const members = new Set<string>();
    for (const name of names) {
      for (const sid of [...(this.rooms.get(name) ?? []), ...this.#named.get(name)!.moves.keys()]) {
        if (this.#wasIn(sid, name, number)) members.add(sid);
      }
    }
    return members;
  }

  /** Returns the broadcasts to a socket that follow the number `after`. */
  to(sid: string, after: number): Flight[] {
    const flights = this.#flights.values().filter(({ number, rooms, except }) => {
      const wasIn = (name: string): boolean => this.#wasIn(sid, name, number);
      return number > after && (rooms.length === 0 || rooms.some(wasIn)) && !except.some(wasIn);
    });
    return flights.toArray();
  }

  #wasIn(sid: string, name: string, number: number): boolean {
    const moves = this.#named.get(name)?.moves.get(sid);
    const next = moves?.find(({ after }) => after >= number);
    return next?.wasIn ?? this.rooms.get(name)?.has(sid) ?? false;
  }
}
