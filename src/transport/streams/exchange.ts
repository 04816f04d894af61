import type { FrameCall } from './frame-call.js';
import type { Buffer } from 'node:buffer';

import { status } from '@grpc/grpc-js';

import type { ClientId, Epoch } from '../../core/common/ids.js';
import {
  isOfBucket,
  type Operation,
  OperationKind,
  readdressed,
  refused,
  type Result,
} from '../../core/common/operation.js';
import { LIMITS } from '../../core/common/limits.js';
import { WindowMap } from '../../core/common/window-map.js';
import { Code, CODES } from '../../core/common/codes.js';
import { WireError } from '../../wire/binary.js';
import { beginRequest, readRequest, writeOperation } from '../../wire/exchange-codec.js';
import { readResponse, writeResult } from '../../wire/result-codec.js';
import { ProtobufWriter } from '../../wire/protobuf-writer.js';
import { ClientCall, type Patience } from '../grpc/client-call.js';
import { PREFIX_BYTES, writePrefix } from '../grpc/message-reader.js';
import type { Ended } from '../grpc/method.js';
import { NO_MEMORY, OBJECT_BYTES, STREAM_LIMITS } from '../limits.js';
import { EXCHANGE } from '../methods.js';
import { type Credentials, PLAIN } from '../security/credentials.js';
import { IS_OVER } from '../security/guard.js';
import { Role, timeLeftOf, userOf } from '../security/identity.js';
import { Batch, type OperationSink } from './operation-sink.js';
import { type FrameStream, Outflow } from './outflow.js';
import { ScanQueue, withoutScans } from './scan-queue.js';
import { Throttle } from './throttle.js';

/** The link broke before the answer came. `sent` is false if the operation never left. */
export interface LinkBroken {
  readonly sent: boolean;
  readonly why: string;
  /** The server does not know the user, or no longer. */
  readonly isDenied?: boolean;
  /** The server belongs to another cluster. */
  readonly isForeign?: boolean;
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
  /** Called for a long poll when a ping is late. The operation stays open. */
  onSilent?(address: string): void;
  onResult(result: Result, address: string): void;
  onBroken(broken: LinkBroken, address: string): void;
}

/**
 * Most operations in a frame. While the server works on these, the client prepares the next ones
 * and the other servers work, too.
 */
const MOST_IN_FRAME = 256;

/**
 * The sending end of `KeyValueService.Exchange` to one server. Operations of one turn of the event
 * loop share a frame. No promise per operation.
 */
export class ExchangeClient {
  /** The connection, or the attempt to make one. */
  private stream: ClientCall | null = null;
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
    private readonly address: string,
    private readonly patience: Patience,
    private readonly credentials: Credentials = PLAIN,
    /** The cluster that the server must belong to (I1); '': any. */
    private readonly clusterId = '',
  ) {}

  /** True if no operation waits to be sent or answered. */
  get isIdle(): boolean {
    return this.queue.length + this.waiting.size === 0;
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
    this.breakAll({ why: 'the link was closed' });
  }

  private schedule(): void {
    if (this.scheduled) return;
    this.scheduled = true;
    setImmediate(() => {
      this.scheduled = false;
      this.flush();
    });
  }

  private flush(): void {
    const { outflow } = this;
    if (outflow === null) {
      this.connect();
      return;
    }
    if (this.isMixed) this.sortQueue();
    while (this.queue.length > 0 && outflow.room && this.mayAsk) {
      this.writeFrame();
      // Operations of other clients need frames of their own, but leave in the same write.
      while (this.isMixed && this.queue.length > 0 && this.hasRoom) this.writeFrame();
      outflow.writeFrom(this.out);
    }
    this.sorted = this.queue.length;
    if (this.queue.length > 0) this.stream?.expectLife();
  }

  /** Groups the operations that arrived since the last frames by client, behind older ones (U3). */
  private sortQueue(): void {
    const { queue, sorted } = this;
    this.queue = [...queue.slice(0, sorted), ...byClient(queue.slice(sorted))];
  }

  private get hasRoom(): boolean {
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
    if (this.stream !== null || this.closed || this.queue.length === 0) return;
    const { address, patience, credentials, clusterId } = this;
    const stream = new ClientCall(address, EXCHANGE.path, patience, credentials, clusterId);
    this.stream = stream;
    const take = (result: Result, id: number): void => {
      const asker = this.waiting.get(id);
      if (asker === undefined) return;
      this.waiting.delete(id);
      this.waitingBytes -= valueBytes(asker.operation);
      asker.onResult(result, address);
    };
    let hasAnswered = false;
    const broken = (why: string, code: status = status.UNAVAILABLE): void => {
      if (this.stream !== stream) return;
      this.stream = null;
      this.outflow = null;
      const isDenied = code === status.UNAUTHENTICATED;
      // What the server does not implement, or refuses at the beginning, has had no effect.
      const isForeign = code === CODES[Code.WrongCluster].grpcStatus;
      const isRefused = code === status.UNIMPLEMENTED || ((isDenied || isForeign) && !hasAnswered);
      this.breakAll(
        { why, ...(isDenied && { isDenied }), ...(isForeign && { isForeign }) },
        !isRefused,
      );
    };
    stream.once('open', () => {
      const frames: FrameStream = {
        write: (all, written, headroom) => stream.writeAll(all, written, headroom),
      };
      this.outflow = new Outflow(frames, () => {
        if (this.stream === stream && this.queue.length > 0) this.flush();
      });
      this.flush();
    });
    stream.on('data', (frame: Buffer) => {
      hasAnswered = true;
      // The server works on the next requests while large answers are decoded.
      if (frame.length >= LARGE_BYTES && this.queue.length * 2 >= this.waiting.size) this.flush();
      try {
        readResponse(frame, take);
      } catch (error) {
        if (!(error instanceof WireError)) throw error;
        stream.cancel();
        broken(error.message);
      }
      if (this.queue.length > 0) this.schedule();
    });
    stream.once('closed', ({ code, details }: Ended) => broken(details, code));
    stream.isPolled = () => this.longPolls.length > 0;
    stream.on('silent', () => {
      for (const asker of this.longPolls) asker.onSilent?.(address);
    });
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
      const id = this.nextId++;
      this.waiting.set(id, asker);
      this.waitingBytes += valueBytes(asker.operation);
      writeOperation(out, asker.operation, id, asker.bucketEpoch, asker.timeoutMs);
    }
    writePrefix(out.buffer, start - PREFIX_BYTES, out.at - start);
    this.queue = taken === queue.length ? [] : queue.slice(taken);
  }

  /** `mayHaveEffect`: the server may have carried out what was sent. */
  private breakAll(reason: Omit<LinkBroken, 'sent'>, mayHaveEffect = true): void {
    const sent = Array.from(this.waiting.entries(), ([, asker]) => asker);
    const unsent = this.queue;
    this.waiting.clear();
    this.waitingBytes = 0;
    this.queue = [];
    this.sorted = 0;
    for (const asker of sent) asker.onBroken({ sent: mayHaveEffect, ...reason }, this.address);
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

const OVERLOADED = refused(Code.Overloaded, NO_MEMORY);

/** Most invalid operations that are refused one by one; with more, the stream is closed. */
const MOST_REFUSED = 16;
/** Further scans of a frame are refused, because each reads up to half a megabyte. */
const SCANS_AT_ONCE = 64;
/** Part of a scan that the request of a watcher counts for, so that a frame may be full of them. */
const WATCH_WEIGHT = SCANS_AT_ONCE / MOST_IN_FRAME;
const TOO_MANY_SCANS = refused(Code.Overloaded, `a message has more than ${SCANS_AT_ONCE} scans`);
/** This number of answers leaves at once if it is at least half of the open operations. */
const HALF = 32;
/** This number of answers leaves at once in any case. */
const MANY = 128;
/** So do answers of this size, because the client needs time to read them. */
const LARGE_BYTES = 40 * 1024;

/**
 * The receiving end. A frame is submitted in one pass, and the answers of one turn of the event
 * loop share a frame. They leave earlier when half of the open operations are answered, so the
 * client works on them while the server works on the rest. If other servers take part in writes,
 * only `MANY` answers leave early, because the client would send its next writes in two groups, and
 * each group costs time on every server.
 *
 * If a client does not read, the server stops reading from it. Answers to its open operations may
 * fill its budget; beyond that it is cut off.
 */
export class ExchangeServer {
  private open = true;
  private outstanding = 0;
  /** Bytes of the operations that are not answered. */
  private outstandingBytes = 0;
  /** Number of answers since some last left. */
  private answered = 0;
  /** True if the client sends no more, but still reads answers. */
  private isEnding = false;
  /** True while a frame is being submitted. */
  private passing = false;
  private scheduled = false;
  private readonly out = new ProtobufWriter();
  /** Complete frames that wait for room, and their bytes. */
  private frames: Buffer[] = [];
  private framesBytes = 0;
  private readonly outflow: Outflow;
  /** Null: the client is not limited. */
  private readonly throttle: Throttle | null;
  /** Carry out frames that arrived when the client had used up its quota. */
  private readonly late: (() => void)[] = [];
  private readonly scans: ScanQueue;

  constructor(
    private readonly call: FrameCall,
    private readonly sink: OperationSink,
  ) {
    this.outflow = new Outflow(call, () => this.flush());
    this.scans = new ScanQueue(call.memory, sink, () => this.unread);
    const resume = (): void => {
      if (call.sender.isOver()) this.cut(status.ABORTED, IS_OVER);
      for (const carryOut of this.late.splice(0)) carryOut();
      this.resume();
    };
    const end = (): void => {
      this.isEnding = true;
      this.endWhenAnswered();
    };
    const { quota, sender } = call;
    this.throttle = quota === null ? null : new Throttle(quota, sender, resume, end);
    call.on('data', (frame: Buffer) => this.onFrame(frame));
    call.on('end', end);
    const close = (): void => {
      this.open = false;
      this.frames = [];
      this.keep(-this.framesBytes);
      this.scans.close();
    };
    call.on('cancelled', close);
    call.on('error', close);
  }

  /** Counts answers that wait for room. */
  private keep(bytes: number): void {
    this.framesBytes += bytes;
    this.call.memory.add(bytes);
  }

  giveBack(bytes: number): void {
    this.outstandingBytes -= bytes;
    this.call.memory.add(-bytes);
  }

  answer(id: number, result: Result): void {
    this.outstanding -= 1;
    if (!this.open) return;
    writeResult(this.out, result, id);
    if (this.out.at >= STREAM_LIMITS.frameBytes) {
      const frame = this.out.take();
      this.frames.push(frame);
      this.keep(frame.length);
    }
    this.answered += 1;
    const isHalf = this.answered >= HALF && this.answered >= this.outstanding;
    const isSplit = this.passing || this.sink.alone;
    const isLarge = this.out.at >= LARGE_BYTES;
    if (isLarge || this.answered >= MANY || (isHalf && isSplit)) this.flush();
    else this.flushSoon();
    if (this.isEnding) this.endWhenAnswered();
    const isTooMuch = this.framesBytes > 0 && !this.call.memory.hasRoom(0, true);
    if (isTooMuch || this.unread > STREAM_LIMITS.waitingBytes) {
      this.cut(status.RESOURCE_EXHAUSTED, 'the answers on this stream are not read');
    }
  }

  private onFrame(frame: Buffer): void {
    if (!this.open) return;
    const operations: Operation[] = [];
    const ids: number[] = [];
    let refusals = 0;
    let scans = 0;
    try {
      readRequest(
        frame,
        userOf(this.call.sender),
        (operation, id) => {
          const isScan = isOfBucket(operation.kind);
          if (isScan) scans += operation.kind === OperationKind.Follow ? WATCH_WEIGHT : 1;
          if (isScan && scans > SCANS_AT_ONCE) {
            this.refuse(TOO_MANY_SCANS, id);
            return;
          }
          operations.push(operation);
          ids.push(id);
        },
        (why, id) => {
          refusals += 1;
          if (refusals > MOST_REFUSED) throw new WireError(`${why.message}, as many others`);
          this.refuse(refused(why.code, why.message), id);
        },
      );
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      this.cut(status.INVALID_ARGUMENT, error.message);
      return;
    }
    if (ids.length === 0) return;
    // A server forwards the operations of each user on a connection of their own.
    if (this.call.sender.role === Role.Server) this.call.memory.assign(operations[0]!.identity);
    this.outstanding += ids.length;
    const bytes = frame.length + ids.length * OBJECT_BYTES;
    let refusal = this.throttle?.refusalOf(operations[0]!) ?? null;
    if (refusal === null && !this.call.memory.take(bytes)) refusal = OVERLOADED;
    if (refusal !== null) {
      for (const id of ids) this.answer(id, refusal);
      return;
    }
    this.outstandingBytes += bytes;
    const batch = new Batch(ids.length, bytes, this);
    if (this.throttle?.isOn === true) {
      this.late.push(() => this.submit(operations, ids, batch, frame.length));
      this.call.pause(false);
    } else this.submit(operations, ids, batch, frame.length);
  }

  private submit(
    sent: readonly Operation[],
    ids: readonly number[],
    batch: Batch,
    frameBytes: number,
  ): void {
    if (!this.open) {
      this.giveBack(batch.bytes);
      return;
    }
    this.passing = true;
    const operations = endingWithin(sent, timeLeftOf(this.call.sender));
    const toQueue = (scan: Operation, id: number): void => this.scans.add(scan, id, batch);
    const [others, otherIds] = withoutScans(operations, ids, toQueue);
    if (others.length > 0) this.sink.submit(others, otherIds, batch);
    if (others !== operations) this.scans.begin();
    this.passing = false;
    this.throttle?.take(ids.length, frameBytes);
    if (this.isFull()) this.call.pause();
    else if (this.throttle?.isOn === true) this.call.pause(false);
  }

  /** Refuses one operation. The others of the frame are carried out. */
  private refuse(why: Result, id: number): void {
    this.outstanding += 1;
    this.answer(id, why);
  }

  private flushSoon(): void {
    if (this.scheduled) return;
    this.scheduled = true;
    setImmediate(() => {
      this.scheduled = false;
      this.flush();
    });
  }

  private flush(): void {
    this.answered = 0;
    while (this.open && this.mayWrite && this.framesBytes + this.out.at > 0) this.writeNext();
    this.scans.begin();
    this.resume();
  }

  /** Large answers need not wait for earlier frames, because they gain nothing by gathering. */
  private get mayWrite(): boolean {
    const { out, outflow } = this;
    return outflow.room || (out.at >= LARGE_BYTES && outflow.bytes < STREAM_LIMITS.frameBytes);
  }

  private writeNext(): void {
    const frame = this.frames.shift();
    this.throttle?.take(0, frame?.length ?? this.out.at);
    if (frame === undefined) this.outflow.writeFrom(this.out);
    else {
      this.keep(-frame.length);
      this.outflow.write(frame);
    }
  }

  private endWhenAnswered(): void {
    if (!this.open || this.outstanding > 0) return;
    this.flushAll();
    this.open = false;
    this.call.end();
  }

  /** Writes all answers at once, regardless of the frames in flight. */
  private flushAll(): void {
    while (this.open && this.framesBytes + this.out.at > 0) this.writeNext();
  }

  private resume(): void {
    const isSlowed = this.throttle?.isOn === true;
    if (!(isSlowed || this.call.isPaused()) || this.isFull()) return;
    if (isSlowed) this.call.pause(false);
    else this.call.resume();
  }

  private get unread(): number {
    return this.framesBytes + this.out.at + this.outflow.bytes;
  }

  private isFull(): boolean {
    const { outstanding, outstandingBytes, pausedBytes } = STREAM_LIMITS;
    // Our own clients stop earlier, because a server that does not read answers no ping either.
    if (this.outstanding >= 2 * outstanding || this.unread > pausedBytes) return true;
    return this.outstandingBytes > 2 * outstandingBytes || !this.call.memory.hasRoom(0, true);
  }

  private cut(code: status, details: string): void {
    if (!this.open) return;
    this.open = false;
    this.frames = [];
    this.call.emit('error', { code, details });
  }
}

/** Returns the operations with timeouts of at most `leftMs`. */
function endingWithin(operations: readonly Operation[], leftMs: number): readonly Operation[] {
  if (leftMs >= LIMITS.timeoutMs) return operations;
  return operations.map((one) => {
    return readdressed(one, one.bucketEpoch, Math.min(one.timeoutMs, leftMs), one.hops);
  });
}
