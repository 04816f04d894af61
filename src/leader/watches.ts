import type { Buffer } from 'node:buffer';

import type { Resource } from '../core/common/shares.js';
import { seesAll } from '../core/view/access.js';
import type { View, ViewDelta } from '../core/view/view.js';
import { deltaFor, needsView, viewFor } from '../core/view/visibility.js';
import { viewUpdateToWire } from '../wire/convert-view.js';
import { LeaderServiceService, type WatchViewResponse } from '../wire/gen/kvs/v1/leader.js';

/** Each process that uses the library has one. */
export const VIEW_WATCHES: Resource = { name: 'watches of the view', bound: 65_536, share: 1 / 16 };

/** Updates by their view or delta, and their audience. Each is converted and encoded only once. */
const shown = new WeakMap<object, Map<string, WatchViewResponse>>();
const MOST_AUDIENCES = 64;
const encoded = new WeakMap<WatchViewResponse, Buffer>();

/** Returns the update that takes a client from `before` to `view`; without a delta, its first. */
export function shownToWire(
  user: string,
  before: View,
  view: View,
  delta: ViewDelta | null,
): WatchViewResponse {
  const isTenant = !seesAll(view.users, user);
  const part = delta === null || needsView(before, view, user) ? null : delta;
  const convert = (): WatchViewResponse => ({
    update: viewUpdateToWire({
      type: 'viewUpdate',
      view: part === null ? viewFor(view, user) : null,
      delta: part && deltaFor(part, isTenant),
    }),
  });
  const audience = !isTenant ? 'all' : part === null ? `user ${user}` : 'tenants';
  const known = shown.get(part ?? view) ?? new Map<string, WatchViewResponse>();
  const response = known.get(audience) ?? convert();
  if (known.size >= MOST_AUDIENCES) known.clear();
  shown.set(part ?? view, known.set(audience, response));
  return response;
}

/** Encodes a response of `shownToWire`. */
export function encodeShown(response: WatchViewResponse): Buffer {
  return encoded.getOrInsertComputed(response, () =>
    LeaderServiceService.watchView.responseSerialize(response),
  );
}
