import type { Buffer } from 'node:buffer';

import { backoffMs } from '../../runtime/backoff.js';
import { clock, type Timer } from '../../runtime/clock.js';
import { Code, CODES } from '../../core/common/codes.js';
import type { ClientId, Epoch } from '../../core/common/ids.js';
import type { Operation, Result } from '../../core/common/operation.js';
import { WindowMap } from '../../core/common/window-map.js';
import { WireError } from '../../wire/binary.js';
import { beginRequest, writeOperation } from '../../wire/exchange-codec.js';
import { KeyValueServiceService } from '../../wire/gen/kvs/v1/kv.js';
import { ProtobufWriter } from '../../wire/protobuf-writer.js';
import { readResponse } from '../../wire/result-codec.js';
import { NO_ANSWER, STATUS } from '../grpc/call-error.js';
import { ClientCall, type Patience } from '../grpc/client-call.js';
import { PREFIX_BYTES, writePrefix } from '../grpc/message-reader.js';
import type { Ended } from '../grpc/method.js';
import { STREAM_LIMITS } from '../limits.js';
import { type Credentials, PLAIN } from '../security/credentials.js';
import { type FrameStream, Outflow } from './outflow.js';

/** Longest wait for the first answer of a server whose machine has accepted the connection. */
const MOST_HANDSHAKE_MS = 10_000;

/** The link broke before the answer came. `sent` is false if the operation never left. */
export interface LinkBroken {
  readonly sent: boolean;
  readonly why: string;
  /** The server does not know the user, or no longer. */
  readonly isDenied?: boolean;
  /** The server belongs to another cluster. */
  readonly isForeign?: boolean;
  /** The builds of the server and of this process are too far apart. */
  readonly isIncompatible?: boolean;
}

/**
 * An operation for an `ExchangeClient`, and callbacks for its outcome: one is called, once. They
 * get the server's address, because attempts of one operation may be open at several servers.
 */
export interface Asker {
  readonly operation: Operation;
  /** Bucket epoch and timeout of this attempt. */
  readonly bucketEpoch: Epoch;
  readonly timeoutMs: number;
  /** True if the server holds the operation until a change. Only pings then show that it lives. */
  readonly isLongPoll?: boolean;
  /** True if the caller has left. The operation is then not sent, and no callback is called. */
  readonly isEnded?: boolean;
  /** Called for a long poll when a ping is late. The operation stays open. */
  onSilent?(address: string): void;
  /** `now`: when the frame arrived. Reading the clock would take a tenth of a get's CPU time. */
  onResult(result: Result, address: string, now?: number): void;
  onBroken(broken: LinkBroken, address: string): void;
}

/**
 * Most operations in a frame. While the server works on these, the client prepares the next ones
 * and the other servers work, too.
 */
const MOST_IN_FRAME = 256;
/** Answers of this size leave the server at once, because the client needs time to read them. */
export const LARGE_BYTES = 40 * 1024;
/** Pauses between the attempts of `probe`. */
const PROBE_MS = { least: 25, most: 1000 } as const;
/**
 * Longest wait of operations for a connection: until a machine accepts it, and until a server does.
 * Then they are given back, so that they can take another route, and the attempt continues.
 */
const WAIT_MS = { machine: 250, server: 750, step: 50, shareOfTimeout: 1 / 4 } as const;
/**
 * Interval of spare attempts. Two fit between two requests for the view, so a proxy that takes its
 * servers in turn cannot give all of them to the same one.
 */
const SPARE_MS = 450;

/**
 * The sending end of `KeyValueService.Exchange` to one server. Operations of one turn of the event
 * loop share a frame. No promise per operation. Nothing is sent before a server of the cluster has
 * accepted the stream, so another program at the address receives no keys or values.
 */
export class ExchangeClient {
  /** Number of attempts in a row with which the address led to no server of the cluster. */
  failures = 0;
  /** When the last of them failed, monotonic ms. */
  failedMs = -Infinity;
  /** When a late operation last succeeded, which shows a queue that moves. Its asker sets this. */
  servedLateMs = -Infinity;
  /** True if each connection may lead to another server, as through a load balancer. */
  mayBeBalanced = false;
  /** When a server of the cluster last refused this client, which shows that it can be reached. */
  private refusedMs = -Infinity;
  private probeMs = 0;
  private waiter: Timer | null = null;
  /** The connection, or the attempt to make one. */
  private stream: ClientCall | null = null;
  /** A second attempt beside a silent one, for which a load balancer may choose a live server. */
  private spare: ClientCall | null = null;
  private outflow: Outflow | null = null;
  private readonly out = new ProtobufWriter();
  private readonly waiting = new WindowMap<Asker>();
  /** Bytes of the operations that wait for an answer. */
  private waitingBytes = 0;
  private queue: Asker[] = [];
  /** Number of operations at the front of the queue that were there when frames last left. */
  private sorted = 0;
  /** The client whose operations are under way. */
  private client: ClientId = '';
  /** True if several clients have operations under way. Each has its own frames. */
  private isMixed = false;
  private nextId = 1;
  private scheduled = false;
  private closed = false;

  constructor(
    readonly address: string,
    private readonly patience: Patience,
    private readonly credentials: Credentials = PLAIN,
    /** The cluster that the server must belong to (I1); '': any. */
    private readonly clusterId = '',
  ) {}

  /** True if no operation waits to be sent or answered. */
  get isIdle(): boolean {
    return this.queue.length + this.waiting.size === 0;
  }

  get isOpen(): boolean {
    return this.outflow !== null;
  }

  get isLookingUp(): boolean {
    return this.stream?.isLookingUp === true && this.stream.isConnecting;
  }

  /** When bytes last arrived from a server of the cluster, monotonic ms. */
  get heardMs(): number {
    return this.isOpen ? this.stream!.pinger.heardMs : this.refusedMs;
  }

  /** See `Pinger.transferMs`. */
  get transferMs(): number {
    return this.stream?.pinger.transferMs ?? -Infinity;
  }

  /** See `Pinger.isBacklogged`. */
  isBacklogged(now: number): boolean {
    return this.isOpen && this.stream!.pinger.isBacklogged(now);
  }

  /** Pings the server, or else connects, unless the last attempt has just failed. */
  probe(): void {
    if (this.isOpen) this.stream!.pinger.ping();
    else if (clock.now() >= this.probeMs) this.connect();
  }

  /** Part of the stream's limits that its operations take. From 1 on, further ones wait. */
  get load(): number {
    const { outstanding, outstandingBytes } = STREAM_LIMITS;
    const count = this.queue.length + this.waiting.size;
    return Math.max(count / outstanding, this.waitingBytes / outstandingBytes);
  }

  submit(asker: Asker): void {
    const { client } = asker.operation;
    if (this.isIdle) {
      this.client = client;
      this.isMixed = false;
    } else if (client !== this.client) this.isMixed = true;
    this.queue.push(asker);
    this.schedule();
  }

  close(): void {
    this.closed = true;
    this.stream?.cancel();
    this.spare?.cancel();
    this.breakAll({ why: 'the connection to the server was closed' });
  }

  private schedule(): void {
    if (this.scheduled) return;
    this.scheduled = true;
    clock.setImmediate(() => {
      this.scheduled = false;
      this.flush();
    });
  }

  private flush(): void {
    const { outflow } = this;
    if (outflow === null) {
      if (this.queue.length === 0) return;
      this.connect();
      if (this.patience.givesBack === true && this.waiter === null) {
        this.waiter = this.giveBackLater(WAIT_MS.step);
      }
      return;
    }
    if (this.isMixed) this.sortQueue();
    while (this.queue.length > 0 && outflow.hasCapacity && this.mayAsk) {
      this.writeFrame();
      // Operations of other clients need frames of their own, but leave in the same write.
      while (this.isMixed && this.queue.length > 0 && this.hasCapacity) this.writeFrame();
      const isLarge = this.out.at >= LARGE_BYTES;
      outflow.writeFrom(this.out);
      // Its answer shows when the frame has arrived.
      if (isLarge) this.stream?.pinger.ping();
    }
    this.sorted = this.queue.length;
    if (this.queue.length > 0) this.stream?.pinger.expectLife();
  }

  /** Waits in steps, so that the time in which the event loop is blocked does not count. */
  private giveBackLater(waitedMs: number): Timer {
    const { machine, server, step, shareOfTimeout } = WAIT_MS;
    const look = (): void => {
      const { stream, queue } = this;
      this.waiter = null;
      if (stream === null || this.isOpen || queue.length === 0) return;
      this.connect();
      const ownMs = Math.max(2 * step, queue[0]!.timeoutMs * shareOfTimeout);
      if (waitedMs < Math.min(ownMs, stream.isConnecting ? machine : server)) {
        this.waiter = this.giveBackLater(waitedMs + step);
        return;
      }
      this.failures ||= 1;
      this.breakAll({ why: NO_ANSWER });
    };
    return clock.setTimeout(look, step).unref();
  }

  /** Groups the operations that arrived since the last frames by client, behind older ones (U3). */
  private sortQueue(): void {
    const { queue, sorted } = this;
    this.queue = [...queue.slice(0, sorted), ...byClient(queue.slice(sorted))];
  }

  private get hasCapacity(): boolean {
    return this.out.at < STREAM_LIMITS.frameBytes && this.mayAsk;
  }

  /** True while the limits are kept up to which the server continues to read. */
  private get mayAsk(): boolean {
    const { outstanding, outstandingBytes } = STREAM_LIMITS;
    return this.waiting.size < outstanding && this.waitingBytes < outstandingBytes;
  }

  /**
   * Connects if needed. Nothing is written before, so an operation that cannot leave has no effect.
   */
  private connect(): void {
    if (this.closed) return;
    this.stream ??= this.attempt();
    const newest = this.spare ?? this.stream;
    if (!this.mayBeBalanced || newest.isLookingUp) return;
    if (clock.now() - newest.beganMs < SPARE_MS) return;
    // The first attempt continues, because its server or the link may only be slow.
    newest.demote();
    this.spare?.cancel();
    this.spare = this.attempt();
  }

  private attempt(): ClientCall {
    const { address, credentials, clusterId } = this;
    // A busy server accepts connections late, and each new attempt goes to the end of that queue.
    // Operations that are given back do not wait for the attempt, so it keeps its place.
    const { connectMs, givesBack = false } = this.patience;
    const wantedMs = givesBack ? Infinity : connectMs * 2 ** this.failures;
    const handshakeMs = Math.min(MOST_HANDSHAKE_MS, wantedMs);
    const patience = { ...this.patience, handshakeMs };
    const { path } = KeyValueServiceService.exchange;
    const stream = new ClientCall(address, path, patience, credentials, clusterId);
    stream.awaitsHead = true;
    let arrivedMs = 0;
    const take = (result: Result, id: number): void => {
      const asker = this.waiting.get(id);
      if (asker === undefined) return;
      this.waiting.delete(id);
      this.waitingBytes -= valueBytes(asker.operation);
      asker.onResult(result, address, arrivedMs);
    };
    const broken = (why: string, code = STATUS.UNAVAILABLE, refusal = ''): void => {
      if (this.stream !== stream) return;
      const wasOpen = this.isOpen;
      this.stream = this.spare?.isOver === false ? this.spare : null;
      this.spare = null;
      this.outflow = null;
      // Another program may send that status, too.
      const isDenied = code === STATUS.UNAUTHENTICATED && refusal !== '';
      const isIncompatible = refusal === CODES[Code.IncompatibleBuild].name;
      const isForeign = code === CODES[Code.WrongCluster].grpcStatus && !isIncompatible;
      if (!wasOpen) {
        this.failedMs = clock.now();
        this.probeMs = this.failedMs + backoffMs(this.failures, PROBE_MS);
      }
      if (isDenied || isIncompatible) {
        this.failures = 0;
        this.refusedMs = clock.now();
      } else if (!wasOpen) this.failures += 1;
      this.breakAll({
        why,
        ...(isDenied && { isDenied }),
        ...(isForeign && { isForeign }),
        ...(isIncompatible && { isIncompatible }),
      });
    };
    stream.once('open', () => {
      for (const other of [this.stream, this.spare]) if (other !== stream) other?.cancel();
      this.stream = stream;
      this.spare = null;
      this.failures = 0;
      const frames: FrameStream = {
        write: (all, written, headroom) => stream.writeAll(all, written, headroom),
      };
      this.outflow = new Outflow(frames, () => {
        if (this.stream === stream && this.queue.length > 0) this.flush();
      });
      this.flush();
    });
    stream.on('data', (frame: Buffer) => {
      // The server works on the next requests while large answers are decoded.
      if (frame.length >= LARGE_BYTES && this.queue.length * 2 >= this.waiting.size) this.flush();
      arrivedMs = clock.now();
      try {
        readResponse(frame, take);
      } catch (error) {
        if (!(error instanceof WireError)) throw error;
        stream.cancel();
        broken(error.message);
      }
      if (this.queue.length > 0) this.schedule();
    });
    stream.once('closed', ({ code, details, refusal }: Ended) => broken(details, code, refusal));
    stream.isPolled = () => this.longPolls.length > 0;
    stream.on('silent', () => {
      for (const asker of this.longPolls) asker.onSilent?.(address);
    });
    return stream;
  }

  private get longPolls(): Asker[] {
    const askers = Array.from(this.waiting.entries(), ([, asker]) => asker);
    return askers.filter(({ isLongPoll }) => isLongPoll === true);
  }

  /** Writes the longest run of queued operations of one client that fits into a frame. */
  private writeFrame(): void {
    const { queue, out } = this;
    const client = queue[0]?.operation.client ?? '';
    let count = 0;
    let resolvedBelow = 0;
    const most = Math.min(queue.length, MOST_IN_FRAME);
    for (; count < most; count += 1) {
      const operation = queue[count]?.operation;
      if (operation?.client !== client) break;
      if (operation.resolvedBelow > resolvedBelow) ({ resolvedBelow } = operation);
    }
    out.reserve(PREFIX_BYTES);
    out.at += PREFIX_BYTES;
    const start = out.at;
    beginRequest(out, client, resolvedBelow);
    let taken = 0;
    for (; taken < count && out.at < STREAM_LIMITS.frameBytes; taken += 1) {
      const asker = queue[taken]!;
      if (asker.isEnded === true) continue;
      const id = this.nextId++;
      this.waiting.set(id, asker);
      this.waitingBytes += valueBytes(asker.operation);
      writeOperation(out, asker.operation, id, asker.bucketEpoch, asker.timeoutMs);
    }
    writePrefix(out.buffer, start - PREFIX_BYTES, out.at - start);
    this.queue = taken === queue.length ? [] : queue.slice(taken);
  }

  private breakAll(reason: Omit<LinkBroken, 'sent'>): void {
    const sent = Array.from(this.waiting.entries(), ([, asker]) => asker);
    const unsent = this.queue;
    this.waiting.clear();
    this.waitingBytes = 0;
    this.queue = [];
    this.sorted = 0;
    for (const asker of sent) asker.onBroken({ sent: true, ...reason }, this.address);
    for (const asker of unsent) asker.onBroken({ sent: false, ...reason }, this.address);
  }
}

/** Returns the size of an operation's values, which are most of it, in bytes. */
function valueBytes({ value, writes }: Operation): number {
  let bytes = value === null ? 0 : value.length;
  if (writes !== null) for (const write of writes) bytes += write.value?.length ?? 0;
  return bytes;
}

/** Returns the operations grouped by client, in the order of each client. */
function byClient(queue: readonly Asker[]): Asker[] {
  const clients = new Map<ClientId, Asker[]>();
  for (const asker of queue) {
    const { client } = asker.operation;
    const own = clients.get(client);
    if (own === undefined) clients.set(client, [asker]);
    else own.push(asker);
  }
  return Array.from(clients.values()).flat();
}
