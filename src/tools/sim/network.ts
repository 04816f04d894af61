import type { Clock } from './clock.js';
import type { Prng } from '../checkers/prng.js';
import type { Trace } from './trace.js';

/** A simulated machine: 0, -1 … are view leaders, 1 … servers, from `CLIENTS` on clients. */
export type Node = number;
export const LEADER_NODE: Node = 0;
export const CLIENTS: Node = 100;
export const CAUSAL_CLIENTS: Node = CLIENTS + 100;
export const ORDERED_CLIENTS: Node = CLIENTS + 1000;
/** The only clients that send invalid requests on purpose. */
export const FORGER_NODE: Node = CLIENTS + 310;
export const HOSTILE_NODE: Node = CLIENTS + 311;
const FIRST_PORT = 7000;

/** Returns the address of a machine. It is no name, which the library would look up. */
export function addressOf(node: Node): string {
  return `10.0.0.${node & 0xff}:${FIRST_PORT + node}`;
}

export function nodeAt(port: number): Node {
  return port - FIRST_PORT;
}

/** A TCP connection of a client. */
export interface Connected {
  readonly client: Node;
  readonly server: Node;
  /** Closes the server's end, as its system does when the process has ended. */
  hangUp(): void;
  /** Resets both ends at once. */
  break(): void;
}

export interface Weather {
  readonly minDelayMs: number;
  readonly maxDelayMs: number;
  /** Probability that a message takes up to ten times the longest normal delay. */
  readonly tail: number;
  readonly loss: number;
  readonly duplication: number;
}

export const CALM: Weather = {
  minDelayMs: 0.2,
  maxDelayMs: 1,
  tail: 0,
  loss: 0,
  duplication: 0,
};

/** A run sends some ten thousand messages. More than this is an endless storm. */
const STORM = 1_000_000;

/** Returns the number of one direction of a link. */
function linkOf(from: Node, to: Node): number {
  return from * 10_000 + to;
}

/**
 * The network. Every message has its own delay and may be lost, duplicated or overtaken. Each
 * direction of a link may be cut or slow. This guarantees less than the real network, whose streams
 * are ordered while they last.
 */
export class Network {
  weather: Weather = CALM;
  /** Delay of a link that `calm` does not end, ms. */
  lastingMs: (from: Node, to: Node) => number = () => 0;
  sent = 0;
  lost = 0;
  duplicated = 0;
  /** For faults: called when a message arrives. */
  onArrival: ((kind: string, from: Node, to: Node) => void) | null = null;
  /** For faults: returns true for messages that are lost. */
  loses: ((kind: string, from: Node) => boolean) | null = null;
  readonly connections = new Set<Connected>();
  /** Machines of clients with a limit for each direction, bytes per ms. */
  readonly bandwidths = new Map<Node, number>();
  private readonly cuts = new Set<number>();
  /** Machines that refuse new connections. Connections that they opened still work. */
  private readonly deaf = new Set<Node>();
  private readonly slow = new Map<number, number>();
  private readonly lastArrivalMs = new Map<number, number>();

  constructor(
    private readonly clock: Clock,
    private readonly random: Prng,
    private readonly trace: Trace,
    /** True if messages of a link do not overtake each other. */
    private readonly ordered: boolean,
  ) {}

  send(from: Node, to: Node, kind: string, deliver: () => void): void {
    this.sendOnce(from, to, kind, deliver);
    if (!this.random.chance(this.weather.duplication)) return;
    this.duplicated += 1;
    this.sendOnce(from, to, kind, deliver);
  }

  /** For operations and their answers. Streams never duplicate them, and D4 relies on that. */
  sendOnce(from: Node, to: Node, kind: string, deliver: () => void, onLost?: () => void): void {
    this.sent += 1;
    if (this.sent > STORM) throw new Error(`a storm of messages: ${kind} from ${from} to ${to}`);
    const isLost = this.isLost(from, to) || this.loses?.(kind, from) === true;
    if (isLost || this.random.chance(this.weather.loss)) this.lose(onLost);
    else this.carry(from, to, kind, deliver, onLost);
  }

  /** Closes the connections to a machine whose process was killed. */
  hangUp(server: Node): void {
    for (const one of this.connections) if (one.server === server) one.hangUp();
  }

  cut(from: Node, to: Node): void {
    this.cuts.add(linkOf(from, to));
  }

  reconnect(from: Node, to: Node): void {
    this.cuts.delete(linkOf(from, to));
  }

  /**
   * Makes this machine refuse connections. Only messages from the view leader on a stream that the
   * server has opened still arrive.
   */
  deafen(node: Node): void {
    this.deaf.add(node);
  }

  undeafen(node: Node): void {
    this.deaf.delete(node);
  }

  /**
   * True if a machine would accept a connection from another one. Single lost messages do not
   * matter, because TCP sends them again.
   */
  canConnect(from: Node, to: Node): boolean {
    return !this.deaf.has(to) && !this.isCut(from, to) && !this.isCut(to, from);
  }

  /** Delays messages of this link by `extraMs`; 0 ends the delay. */
  slowDown(from: Node, to: Node, extraMs: number): void {
    if (extraMs === 0) this.slow.delete(linkOf(from, to));
    else this.slow.set(linkOf(from, to), extraMs);
  }

  /** Ends every fault. */
  calm(): void {
    this.weather = CALM;
    this.loses = null;
    this.cuts.clear();
    this.deaf.clear();
    this.slow.clear();
    this.bandwidths.clear();
  }

  private lose(onLost?: () => void): void {
    this.lost += 1;
    onLost?.();
  }

  private isLost(from: Node, to: Node): boolean {
    return this.isCut(from, to) || (from > LEADER_NODE && this.deaf.has(to));
  }

  private isCut(from: Node, to: Node): boolean {
    return this.cuts.size > 0 && this.cuts.has(linkOf(from, to));
  }

  private carry(
    from: Node,
    to: Node,
    kind: string,
    deliver: () => void,
    onLost?: () => void,
  ): void {
    const { clock, trace } = this;
    this.clock.after(this.delayMs(from, to), () => {
      if (this.isLost(from, to)) {
        this.lose(onLost);
        return;
      }
      trace.note(kind, clock.now, from, to);
      this.onArrival?.(kind, from, to);
      deliver();
    });
  }

  private delayMs(from: Node, to: Node): number {
    const { random, weather, clock } = this;
    const { minDelayMs, maxDelayMs } = weather;
    const far = random.chance(weather.tail) ? maxDelayMs * 10 : maxDelayMs;
    const link = linkOf(from, to);
    const extraMs = (this.slow.get(link) ?? 0) + this.lastingMs(from, to);
    const delayMs = random.between(minDelayMs, far) + extraMs;
    if (!this.ordered) return delayMs;
    const arrivalMs = Math.max(clock.now + delayMs, this.lastArrivalMs.get(link) ?? 0);
    this.lastArrivalMs.set(link, arrivalMs);
    return arrivalMs - clock.now;
  }
}
