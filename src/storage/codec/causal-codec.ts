import type { CausalChange } from '../../core/protocol/causal-change.js';
import { type CausalRecord, fromStored, toStored } from '../../core/protocol/causal-record.js';
import type { Ordinal } from '../../core/common/ids.js';
import type { CausalMeta } from '../../core/protocol/messages.js';
import type { ByteReader, ByteWriter } from './bytes.js';

export function writeCausalMeta(out: ByteWriter, causal: CausalMeta): void {
  writeVector(out, causal.known);
  writeVector(out, causal.marked);
  out.list(causal.former, (server) => out.u32(server));
  out.list(causal.unsafe, (record) => writeCausalRecord(out, record));
  out.number(causal.number);
  out.number(causal.clock);
  out.number(causal.horizon);
  out.boolean(causal.whole);
}

export function readCausalMeta(input: ByteReader): CausalMeta {
  return {
    known: readVector(input),
    marked: readVector(input),
    former: input.list(() => input.u32()),
    unsafe: input.list(() => readCausalRecord(input)),
    number: input.number(),
    clock: input.number(),
    horizon: input.number(),
    whole: input.boolean(),
  };
}

export function writeCausal(out: ByteWriter, change: CausalChange): void {
  out.list(change.records, (record) => writeCausalRecord(out, record));
  out.list(change.gone, ({ key, clock, writer, number }) => {
    out.binary(key);
    out.number(clock);
    out.u32(writer);
    out.number(number);
  });
  writeVector(out, Array.from(change.known));
  writeVector(out, Array.from(change.marked));
  out.number(change.horizon);
  out.list(change.former === null ? [] : [change.former], (former) => {
    out.list(former, (server) => out.u32(server));
  });
  out.boolean(change.dropped);
  out.list(change.whole === null ? [] : [change.whole], (whole) => out.boolean(whole));
}

export function readCausal(input: ByteReader): CausalChange {
  return {
    records: input.list(() => readCausalRecord(input)),
    gone: input.list(() => ({
      key: input.binary(),
      clock: input.number(),
      writer: input.u32(),
      number: input.number(),
    })),
    known: new Map(readVector(input)),
    marked: new Map(readVector(input)),
    horizon: input.number(),
    former: input.list(() => input.list(() => input.u32()))[0] ?? null,
    dropped: input.boolean(),
    whole: input.list(() => input.boolean())[0] ?? null,
  };
}

function writeCausalRecord(out: ByteWriter, record: CausalRecord): void {
  const { key, value, version } = toStored(record);
  out.binary(key);
  out.bytes(value);
  out.number(version);
}

function readCausalRecord(input: ByteReader): CausalRecord {
  return fromStored({ key: input.binary(), value: input.bytes(), version: input.number() });
}

function writeVector(out: ByteWriter, vector: readonly (readonly [Ordinal, number])[]): void {
  out.list(vector, ([server, number]) => {
    out.u32(server);
    out.number(number);
  });
}

function readVector(input: ByteReader): (readonly [Ordinal, number])[] {
  return input.list((): readonly [Ordinal, number] => [input.u32(), input.number()]);
}
