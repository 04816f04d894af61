import {
  type CommittedTransaction,
  type SnapshotAnswer,
  type SnapshotRequest,
  SnapshotStep,
} from '../core/common/snapshot.js';
import { fromBinary, toBinary, WireError } from './binary.js';
import type * as wire from './gen/kvs/v1/kv.js';

/** Steps of snapshots and their answers, as declared in `kv.proto`. */

function committedToWire({
  transaction,
  versions,
}: CommittedTransaction): wire.CommittedTransaction {
  return { transaction: fromBinary(transaction), versions };
}

function committedFromWire({
  transaction,
  versions,
}: wire.CommittedTransaction): CommittedTransaction {
  return { transaction: toBinary(transaction), versions };
}

export function snapshotToWire(request: SnapshotRequest): wire.SnapshotRequest {
  const { step, committed, start, end, keys } = request;
  const bytes = { start: fromBinary(start), end: fromBinary(end), keys: keys.map(fromBinary) };
  return { ...request, ...bytes, step: step as number, committed: committed.map(committedToWire) };
}

export function snapshotFromWire(request: wire.SnapshotRequest): SnapshotRequest {
  const { committed, start, end, keys } = request;
  const step = Object.values(SnapshotStep).find((known) => known === (request.step as number));
  if (step === undefined)
    throw new WireError(`a snapshot request has the unknown step ${request.step}`);
  const names = { start: toBinary(start), end: toBinary(end), keys: keys.map(toBinary) };
  return { ...request, ...names, step, committed: committed.map(committedFromWire) };
}

export function partsToWire({ id, parts, committed }: SnapshotAnswer): wire.SnapshotAnswer {
  return { id, parts, committed: committed.map(committedToWire) };
}

export function partsFromWire({ id, parts, committed }: wire.SnapshotAnswer): SnapshotAnswer {
  return { id, parts, committed: committed.map(committedFromWire) };
}
