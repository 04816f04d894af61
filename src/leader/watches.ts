import type { Buffer } from 'node:buffer';

import type { Resource } from '../core/common/shares.js';
import type { ViewUpdate } from '../core/protocol/messages.js';
import { withoutUsers } from '../core/view/view.js';
import { viewUpdateToWire } from '../wire/convert-view.js';
import { LeaderServiceService, type WatchViewResponse } from '../wire/gen/kvs/v1/leader.js';

/** Each process that uses the library has one. */
export const VIEW_WATCHES: Resource = { name: 'watches of the view', bound: 65_536, share: 1 / 16 };

/** Updates as clients see them, by their view or delta. Each is converted and encoded only once. */
const shown = new WeakMap<object, WatchViewResponse>();
const encoded = new WeakMap<WatchViewResponse, Buffer>();

/** Returns an update without the users, whose permissions are no business of other clients. */
export function shownToWire({ view, delta }: ViewUpdate): WatchViewResponse {
  const content = view ?? delta!;
  let response = shown.get(content);
  if (response === undefined) {
    const update: ViewUpdate = {
      type: 'viewUpdate',
      view: view === null ? null : withoutUsers(view),
      delta: delta === null ? null : { ...delta, users: null },
    };
    response = { update: viewUpdateToWire(update) };
    shown.set(content, response);
  }
  return response;
}

/** Encodes a response of `shownToWire`. */
export function encodeShown(response: WatchViewResponse): Buffer {
  let bytes = encoded.get(response);
  if (bytes === undefined) {
    bytes = LeaderServiceService.watchView.responseSerialize(response);
    encoded.set(response, bytes);
  }
  return bytes;
}
