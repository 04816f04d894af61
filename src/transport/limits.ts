import { LIMITS } from '../core/common/limits.js';

/** Largest gRPC message: more than any request within the limits of `core/common/codes.ts`. */
export const MESSAGE_BYTES = 16 * 1024 * 1024;

/** Memory of an operation in addition to the bytes in which it arrived. */
export const OBJECT_BYTES = 512;
/** Memory of an open call. The first call of a connection is part of the connection's cost. */
export const CALL_BYTES = 4096;
/** Why a request is refused when memory is short. */
export const NO_MEMORY = 'this server has no memory left for more requests';

/** Limits of a stream, at either end (U3). */
export const STREAM_LIMITS = {
  /** Number of operations or messages in one frame. */
  frameCount: LIMITS.frameCount,
  /** A frame that has reached this size is complete. */
  frameBytes: 1024 * 1024,
  /** Frames given to gRPC and not written yet. Later messages go into the next frame. */
  framesInFlight: 2,
  /** Nothing more is read from a client that leaves this number of bytes of answers unread. */
  pausedBytes: 4 * 1024 * 1024,
  /** Bytes of the operations of one stream that are sent and not answered. */
  outstandingBytes: 16 * 1024 * 1024,
  /**
   * Most bytes that wait for a peer that does not read; then it is cut off, or they are dropped.
   */
  waitingBytes: 64 * 1024 * 1024,
  /** Number of unanswered operations of one stream. */
  outstanding: 16_384,
} as const;

/**
 * Between servers. A silent cut heals without a reset, so pings are sent more often than a lease
 * expires. An attempt to connect without an answer is repeated, because its packets were lost.
 */
export const PEER_PATIENCE = { connectMs: 700, pingMs: 300, answerMs: 700 } as const;
/** From a client. Clients are many and mostly idle, and each ping wakes two processes. */
export const CLIENT_PATIENCE = { connectMs: 2000, pingMs: 1000, answerMs: 1000 } as const;
