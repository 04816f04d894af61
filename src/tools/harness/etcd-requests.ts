// Parts of requests to etcd's API, for tests and benchmarks.
import { Buffer } from 'node:buffer';

import {
  type DeepPartial,
  DeleteRangeRequest,
  PutRequest,
  RangeRequest,
  type RequestOp,
  WatchCreateRequest,
  type WatchRequest,
} from '../../wire/gen/etcd/rpc.js';

export const bytes = (text: string): Buffer => Buffer.from(text, 'latin1');

/** Returns `key` and `rangeEnd` of all keys that begin with `start`. */
export function prefix(start: string): { key: Buffer; rangeEnd: Buffer } {
  if (start === '') return { key: bytes('\0'), rangeEnd: bytes('\0') };
  const rangeEnd = bytes(start);
  rangeEnd[rangeEnd.length - 1]! += 1;
  return { key: bytes(start), rangeEnd };
}

export function putOp(request: DeepPartial<PutRequest>): RequestOp {
  return { request: { $case: 'requestPut', value: PutRequest.create(request) } };
}

export function rangeOp(request: DeepPartial<RangeRequest>): RequestOp {
  return { request: { $case: 'requestRange', value: RangeRequest.create(request) } };
}

export function deleteOp(request: DeepPartial<DeleteRangeRequest>): RequestOp {
  return { request: { $case: 'requestDeleteRange', value: DeleteRangeRequest.create(request) } };
}

export function createWatcher(request: DeepPartial<WatchCreateRequest>): WatchRequest {
  return { requestUnion: { $case: 'createRequest', value: WatchCreateRequest.create(request) } };
}

/** Calls `one` for 0 … `count` - 1, with `width` calls at once. Begins none after a failure. */
export async function inParallel(
  count: number,
  width: number,
  one: (index: number) => Promise<unknown>,
): Promise<void> {
  let next = 0;
  const caller = async (): Promise<void> => {
    try {
      while (next < count) await one(next++);
    } finally {
      next = count;
    }
  };
  await Promise.all(Array.from({ length: width }, caller));
}
