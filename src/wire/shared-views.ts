// The view of 1,000 servers takes milliseconds to encode, and thousands of callers may request the
// same one. So each is converted and encoded once for each audience.
import { Buffer } from 'node:buffer';

import { seesAll } from '../core/view/access.js';
import type { View } from '../core/view/view.js';
import { viewFor } from '../core/view/visibility.js';
import { viewToWire } from './convert-view.js';
import type { View as WireView } from './gen/kvs/v1/view.js';

const MOST_AUDIENCES = 16;
const converted = new WeakMap<View, Map<string | null, WireView>>();

/** Returns the view as that user sees it; null: with the users, for a server. Do not change it. */
export function sharedView(view: View, user: string | null): WireView {
  const known = converted.getOrInsertComputed(view, () => new Map());
  if (known.size >= MOST_AUDIENCES) known.clear();
  const audience = user !== null && seesAll(view.users, user) ? '' : user;
  return known.getOrInsertComputed(audience, () =>
    viewToWire(user === null ? view : viewFor(view, user)),
  );
}

interface WithView<Response> {
  readonly responseSerialize: (response: Response) => Buffer;
  readonly responseDeserialize: (bytes: Buffer) => Response;
}

/** Returns the method such that it encodes a result of `sharedView` only once. */
export function withSharedView<
  Response extends { view?: WireView | undefined },
  Method extends WithView<Response>,
>(method: Method & WithView<Response>): Method {
  const encoded = new WeakMap<WireView, Buffer>();
  const empty = method.responseDeserialize(Buffer.alloc(0));
  const responseSerialize = (response: Response): Buffer => {
    const { view } = response;
    const rest = method.responseSerialize({ ...response, view: undefined });
    if (view === undefined) return rest;
    // In protobuf, the concatenation of two messages has the fields of both.
    const field = encoded.getOrInsertComputed(view, () =>
      method.responseSerialize({ ...empty, view }),
    );
    return Buffer.concat([rest, field]);
  };
  return { ...method, responseSerialize };
}
