import { Buffer } from 'node:buffer';

import { backoffMs } from '../../runtime/backoff.js';
import type { Ordinal } from '../../core/common/ids.js';
import type { PeerMessage } from '../../core/protocol/messages.js';
import { messageBytes } from '../../core/protocol/message-size.js';
import { WireError } from '../../wire/binary.js';
import { SendRequest, type SendResponse } from '../../wire/gen/kvs/v1/peer.js';
import { ProtobufWriter } from '../../wire/protobuf-writer.js';
import { readPeerRequest, type SendHead, writePeerMessage } from '../../wire/peer-codec.js';
import { STATUS } from '../grpc/call-error.js';
import { ClientCall, type Patience } from '../grpc/client-call.js';
import type { Done } from '../grpc/handlers.js';
import { PEER_PATIENCE, STREAM_LIMITS } from '../limits.js';
import { SEND } from '../methods.js';
import { type Credentials, PLAIN } from '../security/credentials.js';
import { isOf } from '../security/identity.js';
import { Outflow } from './outflow.js';
import type { FrameCall } from './frame-call.js';

const RECONNECT_MS = { least: 50, most: 500 } as const;
const PATIENT = { ...PEER_PATIENCE, connectMs: 8000 } as const;
/** Messages wait this time for a connection, then they are dropped; the protocol resends them. */
const PATIENCE_MS = 250;

/** Identifies the sending server. */
export interface Sender {
  readonly clusterId: string;
  readonly from: Ordinal;
  readonly incarnation: number;
}

/**
 * The sending end of one server's stream to a peer. Messages share a frame until `flush`. A broken
 * stream loses messages; the protocol resends what matters.
 */
export class PeerLink {
  /** The stream, or the attempt to open one. */
  private stream: ClientCall | null = null;
  /** A second attempt that waits longer, because the link or the peer may be slow. */
  private patient: ClientCall | null = null;
  /** Null while there is no connection. */
  private outflow: Outflow | null = null;
  private readonly out = new ProtobufWriter(true);
  private gathered: PeerMessage[] = [];
  private closed = false;
  private failures = 0;
  /** No stream is opened before this time. */
  private retryMs = 0;
  /** When the connection was lost. */
  private aloneMs = performance.now();

  constructor(
    readonly address: string,
    private readonly sender: Sender,
    /** 0 accepts any server at the address. */
    private readonly to: Ordinal,
    private readonly credentials: Credentials = PLAIN,
  ) {
    this.open();
  }

  /** Queues a message for the next `flush`. */
  send(message: PeerMessage): void {
    this.gathered.push(message);
  }

  close(): void {
    this.flush();
    this.closed = true;
    this.gathered = [];
    this.patient?.cancel();
    this.stream?.end();
  }

  /** Reconnects now, because the peer has just connected to us and is therefore reachable. */
  retry(): void {
    if (this.closed || this.outflow !== null) return;
    this.stream?.cancel();
    this.open();
  }

  /** Writes the gathered messages now, unless enough frames are in flight. */
  flush(): void {
    if (this.closed) this.gathered = [];
    if (this.gathered.length === 0) return;
    const { outflow, gathered } = this;
    if (outflow === null) {
      const now = performance.now();
      if (this.stream === null && now >= this.retryMs) this.open();
      // Old messages would only delay newer ones after the peer is back.
      if (now - this.aloneMs >= PATIENCE_MS || this.isTooMuch()) this.gathered = [];
      return;
    }
    this.stream?.pinger.pingWithWrite();
    let start = 0;
    while (start < gathered.length && outflow.hasCapacity) {
      start = this.writeFrame(outflow, start);
    }
    this.gathered = start === gathered.length ? [] : gathered.slice(start);
    if (this.gathered.length === 0) return;
    this.stream?.pinger.expectLife();
    if (this.isTooMuch()) this.gathered = [];
  }

  /** Writes a frame of the messages from `start` on. Returns the index of the next message. */
  private writeFrame(outflow: Outflow, start: number): number {
    const { gathered, out } = this;
    const end = Math.min(gathered.length, start + STREAM_LIMITS.frameCount);
    let at = start;
    for (; at < end && out.at < STREAM_LIMITS.frameBytes; at += 1) {
      writePeerMessage(out, gathered[at]!);
    }
    outflow.writeFrom(out);
    return at;
  }

  /** True if the messages exceed the limit for a peer that does not read. They are then dropped. */
  private isTooMuch(): boolean {
    let bytes = 0;
    for (const message of this.gathered) bytes += messageBytes(message);
    return bytes > STREAM_LIMITS.waitingBytes;
  }

  private open(): void {
    this.stream = this.attempt(PEER_PATIENCE);
  }

  private attempt(patience: Patience): ClientCall {
    const stream = new ClientCall(this.address, SEND.path, patience, this.credentials);
    stream.once('open', () => {
      for (const other of [this.stream, this.patient]) if (other !== stream) other?.cancel();
      this.stream = stream;
      this.patient = null;
      const head = { ...this.sender, to: this.to, messages: [] };
      this.outflow = new Outflow(stream, () => {
        if (this.stream === stream) this.flush();
      });
      this.outflow.write(Buffer.from(SendRequest.encode(SendRequest.fromPartial(head)).finish()));
      this.failures = 0;
      this.flush();
    });
    stream.once('closed', () => {
      if (this.patient === stream) this.patient = null;
      if (this.stream !== stream) return;
      if (stream.hasTimedOut && !this.closed) this.patient ??= this.attempt(PATIENT);
      const now = performance.now();
      if (this.outflow !== null) this.aloneMs = now;
      this.stream = null;
      this.outflow = null;
      this.failures += 1;
      this.retryMs = now + backoffMs(this.failures - 1, RECONNECT_MS);
    });
    return stream;
  }
}

/** Receives the messages of a server's peers. */
export interface PeerSink {
  /** '' until this server belongs to a cluster. */
  readonly clusterId: string;
  /** 0 until the ordinal is known. */
  readonly self: Ordinal;
  /** Called when the peer has connected. */
  readonly greet?: (from: Ordinal) => void;
  /** Called when a message of the peer is not valid, so its stream is closed. */
  readonly complain?: (from: Ordinal, error: WireError) => void;
  /**
   * Functions that close the stream of each peer. A new stream closes the old one, whose remaining
   * messages may come from a process that died and whose disk has lost their state since.
   */
  readonly streams: Map<Ordinal, () => void>;
  /** Returns the certificate name of a server; '' if it has none, undefined if it is unknown. */
  certificateOf(server: Ordinal): string | undefined;
  receive(from: Ordinal, messages: readonly PeerMessage[]): void;
}

/** The receiving end. Refuses peers of other clusters and peers that mean another server. */
export function servePeer(
  call: Pick<FrameCall, 'on' | 'memory' | 'sender'>,
  done: Done<SendResponse>,
  sink: PeerSink,
): void {
  let from: Ordinal = 0;
  let open = true;
  const refuse = (code: number, details: string): void => {
    if (!open) return;
    open = false;
    forget();
    done({ code, details });
  };
  const replace = (): void =>
    refuse(STATUS.ABORTED, 'the sending server has replaced this stream with a new one');
  const forget = (): void => {
    if (sink.streams.get(from) === replace) sink.streams.delete(from);
  };
  const accept = (head: SendHead | null): boolean => {
    const { clusterId = '', to = 0 } = head ?? {};
    if (sink.clusterId === '' && clusterId !== '') {
      refuse(STATUS.ABORTED, 'this server is starting: it does not belong to a cluster yet');
      return false;
    }
    if (clusterId !== sink.clusterId || head === null || head.from === 0) {
      const details = `this server belongs to cluster ${sink.clusterId}, not ${clusterId}`;
      refuse(STATUS.FAILED_PRECONDITION, details);
      return false;
    }
    if (to !== 0 && to !== sink.self) {
      refuse(
        STATUS.FAILED_PRECONDITION,
        `the connection was meant for server ${to}, but has reached server ${sink.self}`,
      );
      return false;
    }
    // A server never connects to itself. This is the view leader, which checks if we are reachable.
    if (head.from !== to && !isOf(call.sender, sink.certificateOf(head.from))) {
      refuse(
        STATUS.ABORTED,
        `the caller's certificate is not the one that server ${head.from} registered with`,
      );
      return false;
    }
    ({ from } = head);
    if (from !== to) {
      call.memory.isPeer = true;
      call.memory.isOfServer = true;
      sink.streams.get(from)?.();
      sink.streams.set(from, replace);
      sink.greet?.(from);
    }
    return true;
  };
  call.on('data', (frame: Buffer) => {
    if (!open) return;
    try {
      const { head, messages } = readPeerRequest(frame);
      if (from === 0 && !accept(head)) return;
      if (messages.length > 0 && from !== sink.self) sink.receive(from, messages);
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      sink.complain?.(from, error);
      refuse(STATUS.INVALID_ARGUMENT, error.message);
    }
  });
  call.on('end', () => {
    if (open) done(null, {});
    open = false;
    forget();
  });
  const close = (): void => {
    open = false;
    forget();
  };
  call.on('cancelled', close);
  call.on('error', close);
}
