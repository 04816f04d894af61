import type { Buffer } from 'node:buffer';

import type { PartedMessage } from '../../transport/grpc/parted-message.js';
import type { EtcdCall, Send } from './etcd-call.js';
import type { EtcdError } from './errors.js';

/** A response that its handler has encoded. The method needs a row in `ENCODERS`. */
export type Encoded = PartedMessage | Buffer;

/** A method as the generated code defines it. */
export interface EtcdDefinition {
  readonly path: string;
  readonly requestStream: boolean;
  readonly responseStream: boolean;
  readonly requestDeserialize: (bytes: Buffer) => unknown;
  readonly responseSerialize: (response: never) => Buffer;
}

type RequestOf<D extends EtcdDefinition> = ReturnType<D['requestDeserialize']>;
type ResponseOf<D extends EtcdDefinition> = Parameters<D['responseSerialize']>[0];

/** A stream of requests closes when the client has sent its last one, or the call has closed. */
type HandlerOf<D extends EtcdDefinition> = D['responseStream'] extends false
  ? (call: EtcdCall, request: RequestOf<D>) => ResponseOf<D> | Promise<ResponseOf<D> | Encoded>
  : (
      call: EtcdCall,
      input: D['requestStream'] extends true ? AsyncIterable<RequestOf<D>> : RequestOf<D>,
      send: Send<ResponseOf<D>>,
    ) => Promise<void>;

/**
 * The handlers of a generated service. They throw an EtcdError or a KvsError. An EtcdError in the
 * place of a handler refuses every call of the method.
 */
export type EtcdHandlers<Service extends Record<keyof Service, EtcdDefinition>> = {
  readonly [Name in keyof Service]: HandlerOf<Service[Name]> | EtcdError;
};
