import { Code } from '../core/common/codes.js';
import type { Done } from '../transport/grpc/handlers.js';
import { senderOf } from '../transport/grpc/method.js';
import { serviceError } from '../transport/grpc-errors.js';
import type { KEY_VALUE_METHODS } from '../transport/methods.js';
import { ownerOf } from '../transport/security/identity.js';
import { ExchangeServer } from '../transport/streams/exchange-server.js';
import type { FrameCall } from '../transport/streams/frame-call.js';
import { sharedView } from '../wire/shared-views.js';
import type { GetServerViewResponse } from '../wire/gen/kvs/v1/kv.js';
import { AuditedOperations } from './audited-operations.js';
import type { Gateway } from './gateway/gateway.js';
import { unaryHandlers } from './gateway/unary-methods.js';
import { serveWatch, type WatchCall } from './gateway/watch-method.js';

/** The key-value service: frames for the library, and the gateway for all other clients. */
export function keyValueService(
  gateway: Gateway,
): Record<Exclude<keyof typeof KEY_VALUE_METHODS, 'getActivity'>, unknown> {
  const { inbound, audit: log } = gateway;
  const viewAs =
    (userOf: (call: object) => string | null) =>
    (call: object, done: Done<GetServerViewResponse>) => {
      const { view } = inbound;
      if (view !== null) done(null, { view: sharedView(view, userOf(call)) });
      else
        done(
          serviceError(
            Code.Unavailable,
            'this server has not received the cluster configuration (view) yet',
          ),
        );
    };
  return {
    exchange: (call: FrameCall) => {
      const { sender } = call;
      const sink = log === null ? inbound : new AuditedOperations(inbound, log, sender);
      return void new ExchangeServer(call, sink);
    },
    ...unaryHandlers(gateway),
    watch: (call: WatchCall) => serveWatch(gateway, call),
    getServerView: viewAs((call) => ownerOf(senderOf(call))),
    getWholeView: viewAs(() => null),
  };
}
