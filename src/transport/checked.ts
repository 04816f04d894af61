import type { Buffer } from 'node:buffer';

import { Code } from '../core/common/codes.js';
import { WireError } from '../wire/binary.js';
import { checkRanges, OutOfRange } from '../wire/check.js';
import { REQUESTS } from '../wire/gen/fields.js';
import { EXCHANGE, SEND } from './methods.js';
import { serviceError } from './grpc-errors.js';
import type { MethodDefinition, ServiceError } from './grpc/handlers.js';

/** Methods whose frames are checked by `wire/exchange-codec.ts` and `wire/peer-codec.ts`. */
const FRAMES: ReadonlySet<string> = new Set([EXCHANGE.path, SEND.path]);

/** Largest request to health and reflection, which contain only names of services and files. */
const NAMES_BYTES = 1024;

/**
 * Returns the decoder of a method's requests. It throws WireError for an invalid one. `trim`
 * removes the fields that need neither a check nor decoding.
 */
export function readerOf({
  path,
  requestDeserialize,
  trim,
}: MethodDefinition & { readonly trim?: (bytes: Buffer) => Buffer }): (bytes: Buffer) => unknown {
  if (FRAMES.has(path)) return requestDeserialize;
  const name = (REQUESTS as Partial<typeof REQUESTS>)[path as keyof typeof REQUESTS];
  const isOfNames = path.startsWith('/grpc.');
  return (whole) => {
    const bytes = trim?.(whole) ?? whole;
    if (name !== undefined) checkRanges(name, bytes);
    else if (isOfNames && bytes.length > NAMES_BYTES) {
      throw new WireError(
        `the request has ${bytes.length} bytes; accepted: at most ${NAMES_BYTES}`,
      );
    }
    return requestDeserialize(bytes);
  };
}

/** Returns the gRPC error that tells the client why its request was rejected. */
export function refusalOf(error: WireError): Partial<ServiceError> {
  return serviceError(error instanceof OutOfRange ? error.code : Code.Invalid, error.message);
}
