import type {
  CausalAck,
  CausalDigest,
  CausalMark,
  CausalProbe,
  CausalPull,
  CausalPush,
  CausalRecords,
  CausalStamps,
  KeyStamp,
  Starts,
} from '../core/protocol/causal-messages.js';
import { type CausalRecord, isLost, soundClock } from '../core/protocol/causal-record.js';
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
  const { key, past, loss, ...stamp } = record;
  const said = value === null ? {} : { value: asBuffer(value) };
  return { key: fromBinary(key), past: vectorToWire(past), loss, ...stamp, ...said };
}

function recordFromWire(record: wire.CausalRecord): CausalRecord {
  const { value = null, clock, loss = { clock: 0, fingerprint: 0 }, ...rest } = record;
  const [key, past] = [toBinary(record.key), vectorFromWire(record.past)];
  return { ...rest, key, value, clock: soundClock(clock), past, ...(isLost(rest) && { loss }) };
}

export function pushToWire(message: CausalPush): wire.CausalPush {
  return { ...message, records: message.records.map(recordToWire) };
}

export function pushFromWire(message: wire.CausalPush): CausalPush {
  const { records, starts = NO_STARTS } = message;
  return { type: 'causalPush', ...message, records: records.map(recordFromWire), starts };
}

export function ackToWire(message: CausalAck): wire.CausalAck {
  return { ...message, known: vectorToWire(message.known) };
}

export function ackFromWire(message: wire.CausalAck): CausalAck {
  const { known, starts = NO_STARTS } = message;
  return { type: 'causalAck', ...message, known: vectorFromWire(known), starts };
}

export function probeFromWire({ starts = NO_STARTS, ...probe }: wire.CausalProbe): CausalProbe {
  return { type: 'causalProbe', ...probe, starts };
}

export function markToWire(mark: CausalMark): wire.CausalMark {
  const underWay = Array.from(mark.underWay, ([bucket, number]) => ({ bucket, number }));
  return { ...mark, underWay, keyLow: mark.key[0], keyHigh: mark.key[1] };
}

export function markFromWire(mark: wire.CausalMark): CausalMark {
  const { keyLow, keyHigh, starts = NO_STARTS, ...rest } = mark;
  const underWay = new Map(mark.underWay.map(({ bucket, number }) => [bucket, number]));
  return { type: 'causalMark', ...rest, underWay, starts, key: [keyLow, keyHigh] };
}

export function digestToWire({ after, end, ...rest }: CausalDigest): wire.CausalDigest {
  return { ...rest, after: fromBinary(after), end: fromBinary(end) };
}

export function digestFromWire({ after, end, ...rest }: wire.CausalDigest): CausalDigest {
  return { type: 'causalDigest', ...rest, after: toBinary(after), end: toBinary(end) };
}

function stampToWire({ key, ...stamp }: KeyStamp): wire.KeyStamp {
  return { key: fromBinary(key), ...stamp };
}

function stampFromWire({ key, clock, ...stamp }: wire.KeyStamp): KeyStamp {
  return { key: toBinary(key), clock: soundClock(clock), ...stamp };
}

export function stampsToWire(message: CausalStamps): wire.CausalStamps {
  return {
    ...message,
    after: fromBinary(message.after),
    end: fromBinary(message.end),
    known: vectorToWire(message.known),
    stamps: message.stamps.map(stampToWire),
  };
}

export function stampsFromWire(message: wire.CausalStamps): CausalStamps {
  return {
    type: 'causalStamps',
    ...message,
    after: toBinary(message.after),
    end: toBinary(message.end),
    known: vectorFromWire(message.known),
    horizon: soundClock(message.horizon),
    stamps: message.stamps.map(stampFromWire),
  };
}

export function pullToWire({ known, ...message }: CausalPull): wire.CausalPull {
  return {
    ...message,
    gone: message.gone.map((stamp) => stampToWire({ ...stamp, origin: 0 })),
    wanted: message.wanted.map(fromBinary),
    records: message.records.map(recordToWire),
    last: known !== null,
    known: known === null ? [] : vectorToWire(known),
  };
}

export function pullFromWire({ last, ...message }: wire.CausalPull): CausalPull {
  return {
    type: 'causalPull',
    ...message,
    gone: message.gone.map(stampFromWire),
    wanted: message.wanted.map(toBinary),
    records: message.records.map(recordFromWire),
    known: last ? vectorFromWire(message.known) : null,
    horizon: soundClock(message.horizon),
    starts: message.starts ?? NO_STARTS,
  };
}

export function recordsToWire(message: CausalRecords): wire.CausalRecords {
  return { ...message, records: message.records.map(recordToWire) };
}

export function recordsFromWire(message: wire.CausalRecords): CausalRecords {
  return { type: 'causalRecords', ...message, records: message.records.map(recordFromWire) };
}
