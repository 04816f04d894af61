import { Buffer } from 'node:buffer';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { Duplex } from 'node:stream';

import { clock } from '../runtime/clock.js';
import type { AcceptedConnection } from './new-connection.js';
import { HEAD_BYTES } from './http2/frame.js';
import { decodeFields, type HeaderField } from './http2/hpack.js';
import type { Memory, MemoryShare } from './http2/memory.js';
import type { RequestHead } from './http2/request-head.js';
import type { CallStream, OnWritten, ServeCall, StreamOwner } from './http2/stream.js';
import { scheduler } from './scheduler.js';

/** A connection is closed when it exceeds one of these times, ms. */
export const HTTP1_TIMES = {
  /** From the first byte of a request to the end of its header. */
  headMs: 10_000,
  /** Without a request. Longer than the 90 s after which Go's client closes the connection. */
  idleMs: 120_000,
  /** For one write to the client, and for a request that waits behind another one. */
  stuckMs: 65_000,
} as const;
/** Most unanswered requests of a connection. It answers these, and then closes. */
export const MOST_PIPELINED = 16;
/** Memory of a request that waits. Together they keep at most one chunk of the socket. */
const WAITING_BYTES = 64 * 1024;
/** HTTP/1.1 has no ping, so TCP probes a silent client after this time, ms. */
const PROBE_MS = 10_000;
/** Time that a client has to read the last answer, ms. */
const LINGER_MS = 1000;
/** The timers of `node:http` need a server that listens, so `endOverdue` replaces them. */
const OPTIONS = { maxHeaderSize: 16 * 1024, keepAliveTimeout: 0, requireHostHeader: false };
const EMPTY = Buffer.alloc(0);

/**
 * The server's end of an HTTP/1.1 connection. `node:http` parses the requests and frames the
 * answers. This class stands between it and the socket, and applies the shares of the port (R2).
 * Requests are served one after the other, each as a `CallStream`.
 */
export class Http1Connection implements AcceptedConnection {
  readonly memory: MemoryShare;
  /** The socket as `node:http` sees it. */
  private readonly pipe: Duplex;
  /** The request that is being served, and those that wait behind it. */
  private readonly streams: Http1Stream[] = [];
  private isDraining = false;
  /** True if a request was ignored. All later ones must be ignored, too. */
  private isFull = false;
  private isOver = false;
  /** True from the arrival of a chunk to the turn of the event loop after it was parsed. */
  private isParsing = false;
  private readDueMs = performance.now() + HTTP1_TIMES.idleMs;
  private writeDueMs = Infinity;

  constructor(
    private readonly socket: Socket,
    private readonly serve: ServeCall,
    private readonly allMemory: Memory,
  ) {
    this.memory = allMemory.share(() => this.close());
    this.pipe = new Duplex({
      read: () => undefined,
      writev: (chunks, done) => this.send(chunks, done),
      final: () => this.end(),
      destroy: (_error, done) => {
        this.end();
        done(null);
      },
    });
    this.pipe.on('resume', () => this.readOn());
    const server = createServer(OPTIONS, (request, response) => this.accept(request, response));
    server.emit('connection', this.pipe);
    socket.setKeepAlive(true, PROBE_MS);
    socket.on('data', (chunk: Buffer) => this.receive(chunk));
    for (const event of ['end', 'close']) socket.on(event, () => this.end());
  }

  get isIdle(): boolean {
    return this.streams.length === 0;
  }

  drain(): void {
    this.isDraining = true;
    const last = this.streams.at(-1);
    if (last === undefined) this.end();
    else last.response.shouldKeepAlive = false;
    this.streams[0]?.owner?.onDrain?.();
  }

  endOverdue(now: number): void {
    if (now >= Math.min(this.readDueMs, this.writeDueMs)) this.close();
    else this.streams[0]?.owner?.onTime?.(now);
  }

  close(): void {
    this.socket.destroy();
    this.end();
  }

  /** Closes the connection after what was written. */
  private end(): void {
    if (this.isOver) return;
    this.isOver = true;
    const [first, ...waiting] = this.streams.splice(0);
    this.memory.add(-waiting.length * WAITING_BYTES);
    this.allMemory.leave(this.memory);
    first?.lose();
    this.pipe.destroy();
    if (this.socket.destroyed) return;
    // Unread input would make the system reset the connection, and the answer would be lost.
    this.socket.resume().end();
    setTimeout(() => this.socket.destroy(), LINGER_MS).unref();
  }

  /** Runs `work`. An exception closes this connection only. */
  private guard(work: () => void): void {
    if (this.isOver) return;
    try {
      work();
    } catch (error) {
      this.socket.destroy(error instanceof Error ? error : new Error(String(error)));
      this.end();
    }
  }

  private receive(chunk: Buffer): void {
    if (this.isOver || this.isFull) return;
    if (this.isIdle) {
      this.readDueMs = Math.min(this.readDueMs, performance.now() + HTTP1_TIMES.headMs);
    }
    this.memory.onChunk(chunk.length, clock.now());
    this.isParsing = true;
    this.socket.pause();
    scheduler.run(this.memory, () => this.parse(chunk));
  }

  private parse(chunk: Buffer): void {
    this.guard(() => this.pipe.push(chunk));
    setImmediate(() => {
      this.isParsing = false;
      this.readOn();
    });
  }

  private readOn(): void {
    if (this.isOver) return;
    const { streams } = this;
    const isHeld = this.isParsing || streams.length > 1 || streams[0]?.isPaused === true;
    if (isHeld || this.pipe.isPaused()) this.socket.pause();
    else this.socket.resume();
  }

  private send(chunks: readonly { chunk: Buffer }[], done: () => void): void {
    const { memory, socket } = this;
    const bytes = chunks.reduce((sum, { chunk }) => sum + chunk.length, 0);
    memory.add(bytes);
    this.writeDueMs = performance.now() + HTTP1_TIMES.stuckMs;
    socket.cork();
    for (const { chunk } of chunks.slice(0, -1)) socket.write(chunk);
    socket.write(chunks.at(-1)!.chunk, () => {
      memory.add(-bytes);
      this.writeDueMs = Infinity;
      done();
    });
    socket.uncork();
  }

  private accept(request: IncomingMessage, response: ServerResponse): void {
    const { streams, memory } = this;
    this.isFull ||= this.isOver || this.isDraining || streams.length >= MOST_PIPELINED;
    this.isFull ||= !this.isIdle && !memory.take(WAITING_BYTES);
    if (this.isFull) return;
    streams.push(new Http1Stream(request, response, memory, () => this.readOn()));
    if (streams.length === 1) this.serveFirst();
    else this.readDueMs = Math.min(this.readDueMs, performance.now() + HTTP1_TIMES.stuckMs);
  }

  private serveFirst(): void {
    const stream = this.streams[0]!;
    const { request, response } = stream;
    // While a request waits the socket is not read, so its closing would not be noticed.
    this.readDueMs = this.streams.length > 1 ? performance.now() + HTTP1_TIMES.stuckMs : Infinity;
    const deliver = (chunk: Buffer, last: boolean): void =>
      this.guard(() => stream.owner?.onData(chunk, 0, chunk.length, last));
    request.on('data', (chunk: Buffer) => deliver(chunk, false));
    request.on('end', () => deliver(EMPTY, true));
    response.on('finish', () => this.guard(() => this.serveNext()));
    this.guard(() => (stream.owner = this.serve(stream, headOf(request))));
  }

  private serveNext(): void {
    const { streams } = this;
    if (this.pipe.writableEnded) return;
    streams.shift();
    if (streams.length > 0) {
      this.memory.add(-WAITING_BYTES);
      this.serveFirst();
    } else if (this.isDraining || this.isFull) this.end();
    else this.readDueMs = performance.now() + HTTP1_TIMES.idleMs;
    this.readOn();
  }
}

function headOf({ method = '', url = '', headers }: IncomingMessage): RequestHead {
  const fields = Object.entries(headers).map(([name, value]): HeaderField => [name, String(value)]);
  return { method, path: url, fields, contentLength: -1 };
}

/** One request and its answer. It has no trailers. */
class Http1Stream implements CallStream {
  /** Like the first stream of HTTP/2, it is part of the cost of its connection. */
  readonly id = 1;
  owner: StreamOwner | null = null;
  isPaused = false;
  private isLost = false;

  constructor(
    readonly request: IncomingMessage,
    readonly response: ServerResponse,
    readonly memory: MemoryShare,
    private readonly onPause: () => void,
  ) {}

  head(block: Buffer): void {
    const [[, status] = [], ...fields] = decodeFields(block);
    if (!this.isLost) this.response.writeHead(Number(status), fields.flat());
  }

  write(frame: Buffer, written?: OnWritten): boolean {
    if (!this.isLost) return this.response.write(frame.subarray(HEAD_BYTES), written);
    written?.(new Error('the connection is closed'));
    return false;
  }

  writePart(bytes: Uint8Array, written: OnWritten): void {
    if (this.isLost) written(new Error('the connection is closed'));
    else this.response.write(bytes, written);
  }

  end(block: Buffer): void {
    if (this.isLost) return;
    if (!this.response.headersSent) this.head(block);
    this.response.end();
  }

  pause(): void {
    this.isPaused = true;
    this.onPause();
  }

  resume(): void {
    this.isPaused = false;
    this.onPause();
  }

  finish(): void {}

  lose(): void {
    this.isLost = true;
    if (!this.response.writableEnded) this.owner?.onGone('the connection was closed');
  }
}
