import {
  CausalAck,
  CausalBehind,
  CausalDigest,
  CausalMark,
  CausalPull,
  CausalPush,
  CausalRecords,
  CausalStamps,
  type KeyStamp,
  type Starts,
} from '../core/protocol/causal-messages.js';
import { type CausalRecord, soundClock } from '../core/protocol/causal-record.js';
import { type Context } from '../core/common/session-context.js';
import type { Vector } from '../core/common/version-vector.js';
import { asBuffer, fromBinary, toBinary } from './binary.js';
import type * as kv from './gen/kvs/v1/kv.js';
import type * as wire from './gen/kvs/v1/peer.js';

const NO_STARTS: Starts = { sender: 0, receiver: 0 };

function vectorToWire(vector: Vector): kv.Seen[] {
  return Array.from(vector, ([server, number]) => ({ server, number }));
}

function vectorFromWire(seen: readonly kv.Seen[]): Vector {
  return new Map(seen.map(({ server, number }) => [server, number]));
}

export function contextToWire({ clock, epoch, seen, ended, proof }: Context): kv.Context {
  return { clock, epoch, seen: vectorToWire(seen), ended, proof };
}

export function contextFromWire({ clock, epoch, seen, ended, proof }: kv.Context): Context {
  return { clock, epoch, seen: vectorFromWire(seen), ended, ...(proof && { proof }) };
}

function recordToWire({ value, ...record }: CausalRecord): wire.CausalRecord {
  const { key, past, ...stamp } = record;
  const said = value === null ? {} : { value: asBuffer(value) };
  return { key: fromBinary(key), past: vectorToWire(past), ...stamp, ...said };
}

function recordFromWire(record: wire.CausalRecord): CausalRecord {
  const { value = null, clock, ...rest } = record;
  const [key, past] = [toBinary(record.key), vectorFromWire(record.past)];
  return { ...rest, key, value, clock: soundClock(clock), past };
}

export function pushToWire(message: CausalPush): wire.CausalPush {
  const { bucket, since, upTo, leaving, push, isConfirmed: confirmed, starts } = message;
  const records = message.records.map(recordToWire);
  return { bucket, since, upTo, leaving, records, push, confirmed, starts };
}

export function pushFromWire(message: wire.CausalPush): CausalPush {
  const { bucket, since, upTo, leaving, push, confirmed, starts = NO_STARTS } = message;
  const records = message.records.map(recordFromWire);
  return new CausalPush(bucket, since, upTo, leaving, records, push, confirmed, starts);
}

export function ackToWire(message: CausalAck): wire.CausalAck {
  const { bucket, epoch, bucketEpoch, asks, push, starts } = message;
  const [known, former] = [vectorToWire(message.known), [...message.former]];
  return { bucket, known, epoch, bucketEpoch, former, asks, push, starts };
}

export function ackFromWire(message: wire.CausalAck): CausalAck {
  const { bucket, epoch, bucketEpoch, former, asks, push, starts = NO_STARTS } = message;
  const known = vectorFromWire(message.known);
  return new CausalAck(bucket, known, epoch, bucketEpoch, former, asks, push, starts);
}

export function markToWire(mark: CausalMark): wire.CausalMark {
  const { epoch, upTo, underWay, wallMs, asks, isConfirmed: confirmed, starts, used } = mark;
  const [keyLow, keyHigh] = mark.key;
  const each = Array.from(underWay, ([bucket, number]) => ({ bucket, number }));
  return { epoch, upTo, underWay: each, wallMs, asks, confirmed, starts, used, keyLow, keyHigh };
}

export function markFromWire(mark: wire.CausalMark): CausalMark {
  const { epoch, upTo, underWay, wallMs, asks, confirmed, starts = NO_STARTS, used } = mark;
  const key = [mark.keyLow, mark.keyHigh] as const;
  const each = underWay.map(({ bucket, number }) => [bucket, number] as const);
  return new CausalMark(epoch, upTo, new Map(each), wallMs, asks, confirmed, starts, used, key);
}

export function behindFromWire({ bucket }: wire.CausalBehind): CausalBehind {
  return new CausalBehind(bucket);
}

export function digestToWire(message: CausalDigest): wire.CausalDigest {
  const { bucket, round, after, end, leaves } = message;
  return { bucket, round, after: fromBinary(after), end: fromBinary(end), leaves: [...leaves] };
}

export function digestFromWire(message: wire.CausalDigest): CausalDigest {
  const { bucket, round, after, end, leaves } = message;
  return new CausalDigest(bucket, round, toBinary(after), toBinary(end), leaves);
}

function stampToWire({ key, ...stamp }: KeyStamp): wire.KeyStamp {
  return { key: fromBinary(key), ...stamp };
}

function stampFromWire({ key, clock, ...stamp }: wire.KeyStamp): KeyStamp {
  return { key: toBinary(key), clock: soundClock(clock), ...stamp };
}

export function stampsToWire(message: CausalStamps): wire.CausalStamps {
  const { bucket, round, after, end, known, horizon, former, leaves, stamps } = message;
  return {
    bucket,
    round,
    after: fromBinary(after),
    end: fromBinary(end),
    known: vectorToWire(known),
    horizon,
    former: [...former],
    leaves: [...leaves],
    stamps: stamps.map(stampToWire),
  };
}

export function stampsFromWire(message: wire.CausalStamps): CausalStamps {
  const { bucket, round, known, horizon, former, leaves } = message;
  return new CausalStamps(
    bucket,
    round,
    toBinary(message.after),
    toBinary(message.end),
    vectorFromWire(known),
    soundClock(horizon),
    former,
    leaves,
    message.stamps.map(stampFromWire),
  );
}

export function pullToWire(message: CausalPull): wire.CausalPull {
  const { bucket, round, part, wanted, records, known, horizon, gone } = message;
  return {
    bucket,
    round,
    part,
    gone: gone.map((stamp) => stampToWire({ ...stamp, origin: 0 })),
    wanted: wanted.map(fromBinary),
    records: records.map(recordToWire),
    last: known !== null,
    known: known === null ? [] : vectorToWire(known),
    horizon,
    starts: message.starts,
  };
}

export function pullFromWire(message: wire.CausalPull): CausalPull {
  const { bucket, round, part, wanted, records, last, known, horizon, gone } = message;
  return new CausalPull(
    bucket,
    round,
    part,
    wanted.map(toBinary),
    records.map(recordFromWire),
    last ? vectorFromWire(known) : null,
    soundClock(horizon),
    gone.map(stampFromWire),
    message.starts ?? NO_STARTS,
  );
}

export function recordsToWire(message: CausalRecords): wire.CausalRecords {
  const { bucket, round, part, keys, records } = message;
  return { bucket, round, part, keys, records: records.map(recordToWire) };
}

export function recordsFromWire(message: wire.CausalRecords): CausalRecords {
  const { bucket, round, part, keys, records } = message;
  return new CausalRecords(bucket, round, part, keys, records.map(recordFromWire));
}
