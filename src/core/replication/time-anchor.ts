import type { Ordinal } from '../common/ids.js';

const NUMBER_BYTES = 8;
const PAIR_BYTES = 2 * NUMBER_BYTES;
const HEAD_BYTES = 4 * NUMBER_BYTES;

/** What gets an end. Only a lease does not count stops. */
export type Expiring = 'hashed key' | 'ordered key' | 'lease';

/** What the leases of ordered namespaces need to know about the clock of their log. */
export interface StopTotals {
  /** Sum of the stops that the clock of the log has skipped, ms. Leases do not count them. */
  readonly skippedMs: number;
  /** The clock minus `skippedMs` at the last accepted loss, which may have lost renewals; or 0. */
  readonly lossMs: number;
  /** True if an ordered key ever had a time to live. */
  readonly hasKeys: boolean;
}

export const NO_STOPS: StopTotals = { skippedMs: 0, lossMs: 0, hasKeys: false };

/** Relates the clock of a log to wall clocks. It is the value of a Begin entry. */
export interface TimeAnchor extends StopTotals {
  /** See `ServerClocks.isOneMachine`. It is stored because a boot renames the machine. */
  readonly isOneMachine: boolean;
  /** Upper bound of the wall clock of each process minus the clock of the log, ms. */
  readonly offsetsMs: ReadonlyMap<Ordinal, number>;
}

/** Layout, in doubles: four fields, then pairs of a process and its offset. */
export function packAnchor(anchor: TimeAnchor): Uint8Array {
  const head = [anchor.isOneMachine, anchor.skippedMs, anchor.lossMs, anchor.hasKeys].map(Number);
  const numbers = [...head, ...Array.from(anchor.offsetsMs).flat()];
  const view = new DataView(new ArrayBuffer(numbers.length * NUMBER_BYTES));
  for (const [at, number] of numbers.entries()) view.setFloat64(at * NUMBER_BYTES, number);
  return new Uint8Array(view.buffer);
}

export function unpackAnchor(bytes: Uint8Array): TimeAnchor {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length);
  const numberAt = (at: number): number => {
    const number = at + NUMBER_BYTES <= bytes.length ? view.getFloat64(at) : 0;
    return Number.isSafeInteger(number) ? number : 0;
  };
  const offsetsMs = new Map<Ordinal, number>();
  for (let at = HEAD_BYTES; at + PAIR_BYTES <= bytes.length; at += PAIR_BYTES) {
    offsetsMs.set(numberAt(at), numberAt(at + NUMBER_BYTES));
  }
  return {
    isOneMachine: numberAt(0) === 1,
    skippedMs: numberAt(NUMBER_BYTES),
    lossMs: numberAt(2 * NUMBER_BYTES),
    hasKeys: numberAt(3 * NUMBER_BYTES) === 1,
    offsetsMs,
  };
}

/** Returns an anchor that advances the clock of a joined log no further than each of these. */
export function joinedAnchor(anchors: readonly TimeAnchor[]): TimeAnchor {
  const offsetsMs = new Map<Ordinal, number>();
  for (const process of anchors[0]!.offsetsMs.keys()) {
    const offsetMs = Math.max(...anchors.map((one) => one.offsetsMs.get(process) ?? Infinity));
    if (offsetMs < Infinity) offsetsMs.set(process, offsetMs);
  }
  return {
    isOneMachine: anchors.every((one) => one.isOneMachine),
    skippedMs: Math.max(...anchors.map((one) => one.skippedMs)),
    lossMs: Math.max(...anchors.map((one) => one.lossMs)),
    hasKeys: anchors.some((one) => one.hasKeys),
    offsetsMs,
  };
}
