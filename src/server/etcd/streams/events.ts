import { Buffer } from 'node:buffer';

import { int64Of, writeInt64 } from '../../../core/common/int64.js';
import {
  type Change,
  isInRange,
  type KeyRange,
  type KeyVersion,
  type Revision,
} from '../../../core/common/ordered.js';
import { inside, NO_RANGES } from '../../../core/records/range-lists.js';
import { serializes } from '../../../transport/methods.js';
import { type ResponseHeader, WatchResponse } from '../../../wire/gen/etcd/rpc.js';
import { eventBytes, writeEvent } from '../key-values.js';

/** Upper bound of the encoded numbers of a key, and of a response without its events. */
export const FIELD_BYTES = 64;
const WATCH_ID_TAG = 16;

/** A put, or a delete if the version has no value. */
export interface KeyEvent {
  readonly version: KeyVersion;
  /** Its value is null while it must still be read. */
  readonly previous: KeyVersion | undefined;
}

/** A `WatchResponse` as `encodeWatch` takes it. */
export interface Response extends Omit<WatchResponse, 'events'> {
  readonly events: readonly KeyEvent[];
}

/** Events for one response, which has all events of its watcher up to `revision`. */
export interface Delivery {
  readonly revision: Revision;
  readonly events: readonly KeyEvent[];
  readonly bytes: number;
}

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

export function eventsOf({ versions, previous = [] }: Change): KeyEvent[] {
  const replaced = new Map(previous.map((version) => [version.key, version]));
  return versions.map((version) => {
    // A key that its transaction has deleted and created again is new.
    const isNew = version.value !== null && version.created === version.modified;
    return { version, previous: isNew ? undefined : replaced.get(version.key) };
  });
}

/** Returns an upper bound of the encoded size. */
export function eventBytesAtMost(events: readonly KeyEvent[]): number {
  let bytes = 0;
  for (const { version, previous } of events) {
    bytes += boundOf(version) + (previous === undefined ? 0 : boundOf(previous));
  }
  return bytes;
}

function boundOf({ key, value }: KeyVersion): number {
  return FIELD_BYTES + key.length + (value?.length ?? 0);
}

export function encodedBytesOf(events: readonly KeyEvent[]): number {
  let bytes = 0;
  for (const { version, previous } of events) bytes += eventBytes(version, previous);
  return bytes;
}

/** Returns the events as the last fields of a response, after the bytes of `head`. */
export function encodeEvents(events: readonly KeyEvent[], head?: Buffer): Buffer {
  const out = Buffer.allocUnsafe((head?.length ?? 0) + encodedBytesOf(events));
  let at = head?.copy(out) ?? 0;
  for (const { version, previous } of events) at = writeEvent(out, at, version, previous);
  return out;
}

/** Splits events as etcd does: a fragment is smaller than `limitBytes`, or has only one event. */
export class Fragments {
  /** The events after the last full fragment. */
  rest: KeyEvent[] = [];
  private readonly headBytes: number;
  private bytes = 0;

  /** `head`: a fragment without events. */
  constructor(
    head: Response,
    private readonly limitBytes: number,
  ) {
    this.headBytes = encodeWatch(head).length;
  }

  /** Returns the fragments that are full. */
  add(events: readonly KeyEvent[]): KeyEvent[][] {
    const full: KeyEvent[][] = [];
    for (const event of events) {
      const own = eventBytes(event.version, event.previous);
      if (this.rest.length > 0 && this.headBytes + this.bytes + own >= this.limitBytes) {
        full.push(this.rest);
        [this.rest, this.bytes] = [[], 0];
      }
      this.rest.push(event);
      this.bytes += own;
    }
    return full;
  }
}

/** Responses with the same list of events must differ only in their ids: see `encodeWatch`. */
export function responseOf(
  header: ResponseHeader | undefined,
  watchId: string,
  events: readonly KeyEvent[] = [],
): Response {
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
const encodings = new WeakMap<readonly KeyEvent[], Buffer>();

/** Encodes events once for all their watchers. Protobuf allows the id to follow them. */
export function encodeWatch(response: Response): Buffer {
  const { events, watchId } = response;
  if (events.length === 0) return encodeWhole({ ...response, events: [] });
  const shared = encodings.getOrInsertComputed(events, () =>
    encodeEvents(events, encodeWhole({ ...response, watchId: '0', events: [] })),
  );
  if (watchId === '0') return shared;
  const bytes = Buffer.allocUnsafe(shared.length + 11);
  bytes.set(shared);
  bytes[shared.length] = WATCH_ID_TAG;
  return bytes.subarray(0, writeInt64(bytes, shared.length + 1, int64Of(watchId)));
}
