import type { Ended } from '../grpc/method.js';
import type { MemoryShare } from '../http2/memory.js';
import type { Quota } from '../security/client-limits.js';
import type { Identity } from '../security/identity.js';
import type { FrameStream } from './outflow.js';

/** The server's end of a stream of frames, direct or of grpc-js. */
export interface FrameCall extends FrameStream {
  on(event: 'data', listener: (frame: Buffer) => void): unknown;
  on(event: 'end' | 'cancelled', listener: () => void): unknown;
  on(event: 'error', listener: (why: Ended) => void): unknown;
  /** Closes the stream. */
  emit(event: 'error', why: Ended): boolean;
  /** Sends the head of the answer, which shows the client that the call is accepted. */
  accept?(): void;
  end(): unknown;
  /** Delivers nothing until `resume`. `isHeld`: the client receives no signs of life. */
  pause(isHeld?: boolean): unknown;
  resume(): unknown;
  isPaused(): boolean;
  /** Counts the operations under way. */
  readonly memory: MemoryShare;
  readonly sender: Identity;
  /** Null: the client is not limited. */
  readonly quota: Quota | null;
}
