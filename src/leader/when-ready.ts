import type { handleUnaryCall, sendUnaryData, ServerUnaryCall } from '@grpc/grpc-js';

import type { LeaderDriver } from './driver.js';

/** Wraps a handler, so that its calls are refused unless the view leader is active and ready. */
export type WhenReady = <Request, Response>(
  handle: (
    driver: LeaderDriver,
    call: ServerUnaryCall<Request, Response>,
    done: sendUnaryData<Response>,
  ) => void | Promise<void>,
) => handleUnaryCall<Request, Response>;
