import type { Buffer } from 'node:buffer';

import type { ErrorCode } from '../runtime/error-code.js';
import { Code } from '../core/common/codes.js';
import { LIMITS } from '../core/common/limits.js';
import type { Resource, Shares } from '../core/common/shares.js';
import { isUp } from '../core/view/view.js';
import { STATUS } from '../transport/grpc/call-error.js';
import { ClientCall } from '../transport/grpc/client-call.js';
import type { Done } from '../transport/grpc/handlers.js';
import type { Ended } from '../transport/grpc/method.js';
import { refusalError, serviceError } from '../transport/grpc-errors.js';
import { NO_MEMORY, STREAM_LIMITS } from '../transport/limits.js';
import { EXCHANGE } from '../transport/methods.js';
import type { Credentials } from '../transport/security/credentials.js';
import { fieldsFor } from '../transport/security/guard.js';
import { ownerOf } from '../transport/security/identity.js';
import type { FrameCall } from '../transport/streams/frame-call.js';
import { viewToWire } from '../wire/convert-view.js';
import type { GetServerViewResponse } from '../wire/gen/kvs/v1/kv.js';
import type { RecoveryGate } from './recovery-gate.js';

/** Each takes a connection to a server. */
export const RELAYED_STREAMS: Resource = {
  name: 'streams relayed to servers',
  bound: 512,
  share: 1 / 2,
};
/** The client's pings end at this process, so it pings the server in the client's place. */
const PATIENCE = { connectMs: 700, pingMs: 500, answerMs: 1000 } as const;
/** Most servers that are tried for one stream. */
const TRIES = 3;
/** No operation is open on a stream without frames for this time, so it closes, ms. */
const IDLE_MS = LIMITS.timeoutMs + 5000;

/**
 * The part of the servers' service that the library needs if it reaches only a view leader, for
 * example through a forwarded port. `open` counts the streams by user.
 */
export function serverRelay(gate: RecoveryGate, credentials: Credentials, open: Shares): object {
  let turn = 0;
  return {
    exchange: (call: FrameCall) => {
      const { view } = gate;
      const owner = ownerOf(call.sender);
      if (!open.hasCapacity(owner)) {
        refuse(call, Code.Overloaded, open.refusal(owner));
        return;
      }
      const up = Array.from(view.members.values()).filter(({ ordinal }) => isUp(view, ordinal));
      const first = turn++ % up.length;
      const servers = [...up.slice(first), ...up.slice(0, first)].slice(0, TRIES);
      const fields = fieldsFor(call.sender);
      open.add(owner, 1);
      new RelayedStream(call, () => open.add(owner, -1)).connect(() => {
        const address = servers.shift()?.address;
        if (address === undefined) return null;
        const { path } = EXCHANGE;
        return new ClientCall(address, path, PATIENCE, credentials, view.clusterId, fields);
      });
    },
    getWholeView: (_: unknown, done: Done<GetServerViewResponse>) => {
      const { driver, obstacle } = gate;
      if (driver !== null && obstacle === '') done(null, { view: viewToWire(driver.view) });
      else done(serviceError(Code.Unavailable, obstacle || 'this view leader is a standby'));
    },
  };
}

/**
 * Passes the frames of one stream to one server and back, without reading them. That server checks,
 * limits and records the operations as those of the user. Each side waits while the other does not
 * read.
 */
class RelayedStream {
  private server: ClientCall | null = null;
  private isOver = false;
  /** Bytes that are being written to the server, and to the client. */
  private upBytes = 0;
  private downBytes = 0;
  private readonly idle = setTimeout(() => this.server?.end(), IDLE_MS).unref();

  constructor(
    private readonly call: FrameCall,
    private readonly onOver: () => void,
  ) {
    call.pause(false);
    call.on('data', (frame) => this.toServer(frame));
    call.on('end', () => this.server?.end());
    call.on('cancelled', () => this.stop());
    call.on('error', () => this.stop());
  }

  /** Accepts the stream when a server has. `next` begins a call to one, while there is one left. */
  connect(next: () => ClientCall | null, why = 'none is up'): void {
    const { call } = this;
    const server = next();
    if (server === null) {
      refuse(call, Code.Unavailable, `this view leader reaches no server: ${why}`);
      return;
    }
    this.server = server;
    let isOpen = false;
    server.awaitsHead = true;
    server.isPolled = () => true;
    server.once('open', () => {
      isOpen = true;
      server.pinger.expectLife();
      call.accept?.();
      call.resume();
    });
    server.on('data', (frame: Buffer) => this.toClient(frame));
    server.once('closed', ({ code, details, refusal = '' }: Ended) => {
      const isOfClient = code === STATUS.UNAUTHENTICATED && refusal !== '';
      if (!isOpen && !isOfClient) this.connect(next, details);
      else if (refusal !== '')
        call.emit('error', refusalError(code, refusal as ErrorCode, details) as Ended);
      else if (code !== STATUS.OK) call.emit('error', { code, details });
      else {
        this.stop();
        call.end();
      }
    });
  }

  private toServer(frame: Buffer): void {
    const { call } = this;
    if (!call.memory.take(frame.length)) {
      refuse(call, Code.Overloaded, NO_MEMORY);
      return;
    }
    this.idle.refresh();
    this.upBytes += frame.length;
    this.server!.write(frame, () => {
      call.memory.add(-frame.length);
      this.upBytes -= frame.length;
      if (this.upBytes <= STREAM_LIMITS.pausedBytes && !this.isOver) call.resume();
    });
    if (this.upBytes > STREAM_LIMITS.pausedBytes) call.pause(false);
  }

  private toClient(frame: Buffer): void {
    const pace = (bytes: number): void => {
      this.downBytes += bytes;
      this.server!.setPaused(this.downBytes > STREAM_LIMITS.frameBytes);
    };
    this.idle.refresh();
    pace(frame.length);
    this.call.write(frame, () => pace(-frame.length));
  }

  private stop(): void {
    if (this.isOver) return;
    this.isOver = true;
    clearTimeout(this.idle);
    this.server?.cancel();
    this.onOver();
  }
}

function refuse(call: FrameCall, code: Code, why: string): void {
  call.emit('error', serviceError(code, why) as Ended);
}
