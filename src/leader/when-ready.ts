import type { LeaderDriver } from './driver.js';
import type { Done, ServerCall, UnaryHandler } from '../transport/grpc/handlers.js';

/** Wraps a handler, so that its calls are refused unless the view leader is active and ready. */
export type WhenReady = <Request, Response>(
  handle: (
    driver: LeaderDriver,
    call: ServerCall<Request>,
    done: Done<Response>,
  ) => void | Promise<void>,
) => UnaryHandler<Request, Response>;
