import { Buffer } from 'node:buffer';

import { int64Of, writeInt64 } from '../../../core/common/int64.js';
import { type Change, isInRange, type KeyRange } from '../../../core/common/ordered.js';
import { serializes } from '../../../transport/methods.js';
import { type Event, Event_EventType as EventType } from '../../../wire/gen/etcd/mvcc.js';
import { type ResponseHeader, WatchResponse } from '../../../wire/gen/etcd/rpc.js';
import { keyValueOf } from '../convert.js';
import { inside, NO_RANGES } from '../../../core/records/range-lists.js';

/** Upper bound of the encoded numbers of a key, and of a response without its events. */
export const FIELD_BYTES = 64;
const WATCH_ID_TAG = 16;

/** The events that a watcher receives. */
export interface Selection {
  readonly range: KeyRange;
  readonly wantsPuts: boolean;
  readonly wantsDeletes: boolean;
  readonly wantsPrevious: boolean;
}

/** Returns a text that is the same for equal selections. */
export function nameOf({ range, wantsPuts, wantsDeletes, wantsPrevious }: Selection): string {
  const { start, end } = range;
  return `${+wantsPuts}${+wantsDeletes}${+wantsPrevious}${start.length} ${start}${end}`;
}

/** Returns the part of a transaction that is selected. */
export function selected(change: Change, by: Selection): Change {
  const { revision, versions, previous = [] } = change;
  const own = versions.filter(({ key, value }) => {
    return (value === null ? by.wantsDeletes : by.wantsPuts) && isInRange(key, by.range);
  });
  const deleted = change.deleted && by.wantsDeletes ? inside(change.deleted, by.range) : NO_RANGES;
  const part =
    deleted.length > 0 ? { revision, versions: own, deleted } : { revision, versions: own };
  if (!by.wantsPrevious) return part;
  const keys = new Set(own.map(({ key }) => key));
  return { ...part, previous: previous.filter(({ key }) => keys.has(key)) };
}

/** The replaced versions must have their values. */
export function eventsOf({ versions, previous = [] }: Change): Event[] {
  const replaced = new Map(previous.map((version) => [version.key, keyValueOf(version)]));
  return versions.map((version) => {
    // A key that its transaction has deleted and created again is new.
    const prevKv = version.created === version.modified ? undefined : replaced.get(version.key);
    if (version.value !== null) return { type: EventType.PUT, kv: keyValueOf(version), prevKv };
    const kv = keyValueOf({ ...version, created: 0, writes: 0, lease: 0 });
    return { type: EventType.DELETE, kv, prevKv };
  });
}

/** Returns an upper bound of the encoded size. */
export function bytesOf(events: readonly Event[]): number {
  let bytes = 0;
  for (const { kv, prevKv } of events) {
    bytes += FIELD_BYTES + kv!.key.length + kv!.value.length;
    if (prevKv !== undefined) bytes += FIELD_BYTES + prevKv.key.length + prevKv.value.length;
  }
  return bytes;
}

/** Splits events into lists of at most `mostBytes`. A larger event gets a list of its own. */
export function fragmentsOf(events: readonly Event[], mostBytes: number): Event[][] {
  const fragments: Event[][] = [];
  let bytes = Infinity;
  for (const event of events) {
    const own = bytesOf([event]);
    if (bytes + own > mostBytes) {
      fragments.push([]);
      bytes = FIELD_BYTES;
    }
    fragments.at(-1)!.push(event);
    bytes += own;
  }
  return fragments;
}

/** Responses with the same list of events must differ only in their ids: see `encodeWatch`. */
export function responseOf(
  header: ResponseHeader | undefined,
  watchId: string,
  events: Event[] = [],
): WatchResponse {
  return {
    header,
    watchId,
    created: false,
    canceled: false,
    compactRevision: 0,
    cancelReason: '',
    fragment: false,
    events,
  };
}

const encodeWhole = serializes(WatchResponse);
/** Responses without their ids, by their events. */
const encodings = new WeakMap<readonly Event[], Buffer>();

/** Encodes events once for all their watchers. Protobuf allows the id to follow them. */
export function encodeWatch(response: WatchResponse): Buffer {
  const { events, watchId } = response;
  if (events.length === 0) return encodeWhole(response);
  let shared = encodings.get(events);
  if (shared === undefined) {
    shared = encodeWhole({ ...response, watchId: '0' });
    encodings.set(events, shared);
  }
  if (watchId === '0') return shared;
  const bytes = Buffer.allocUnsafe(shared.length + 11);
  bytes.set(shared);
  bytes[shared.length] = WATCH_ID_TAG;
  return bytes.subarray(0, writeInt64(bytes, shared.length + 1, int64Of(watchId)));
}
