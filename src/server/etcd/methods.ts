import type { Buffer } from 'node:buffer';

import { BinaryReader } from '@bufbuild/protobuf/wire';

import { ElectionService } from '../../wire/gen/etcd/election.js';
import { LockService } from '../../wire/gen/etcd/lock.js';
import {
  AuthService,
  ClusterService,
  KVService,
  LeaseService,
  MaintenanceService,
  WatchService,
} from '../../wire/gen/etcd/rpc.js';
import { AUTH } from './auth.js';
import { CLUSTER } from './cluster.js';
import { ERRORS, EtcdError, ownError } from './errors.js';
import type { Runnable } from './etcd-call.js';
import type { EtcdDefinition, EtcdHandlers } from './handlers.js';
import { KV } from './kv.js';
import { MAINTENANCE } from './maintenance.js';
import { ELECTION, LOCK } from './streams/elections.js';
import { LEASE } from './streams/lease.js';
import { WATCH } from './streams/watch.js';

export interface ServedMethod extends EtcdDefinition, Runnable {}

/** A request up to this size has too few fields to do harm. */
const SMALL_BYTES = 4096;
/** Tags, lengths and enumerations in a request: 16 for each part of the largest transaction. */
const MOST_NUMBERS = 16_384;

function methodsOf<Service extends Record<keyof Service, EtcdDefinition>>(
  service: Service,
  handlers: EtcdHandlers<Service>,
  { needsStore = true } = {},
): ServedMethod[] {
  return (Object.keys(service) as (keyof Service)[]).map((name) => {
    const handler: unknown = handlers[name];
    return handler instanceof EtcdError
      ? { ...service[name], needsStore: false, handle: () => Promise.reject(handler) }
      : { ...service[name], needsStore, handle: handler as Runnable['handle'] };
  });
}

/** All methods of etcd's API. `transport/security/rules.ts` has their rules. */
export const ETCD_METHODS: readonly ServedMethod[] = [
  ...methodsOf(KVService, KV),
  ...methodsOf(WatchService, WATCH),
  ...methodsOf(LeaseService, LEASE),
  ...methodsOf(LockService, LOCK),
  ...methodsOf(ElectionService, ELECTION),
  ...methodsOf(ClusterService, CLUSTER),
  ...methodsOf(MaintenanceService, MAINTENANCE),
  ...methodsOf(AuthService, AUTH, { needsStore: false }),
];

/** Returns the decoded request, or its refusal. */
export function decodeRequest(method: ServedMethod, bytes: Buffer, mostBytes: number): unknown {
  if (bytes.length > mostBytes) return ERRORS.tooLarge;
  try {
    return method.requestDeserialize(bytes.length <= SMALL_BYTES ? bytes : boundedReader(bytes));
  } catch (error) {
    if (error instanceof EtcdError) return error;
    return ownError(
      'INVALID_ARGUMENT',
      `the request is not valid (${error})`,
      'correct the request',
    );
  }
}

/** Limits the work of decoding, because two bytes can encode an object. */
function boundedReader(bytes: Buffer): Buffer {
  const reader = new BinaryReader(bytes);
  const read = reader.uint32.bind(reader);
  let left = MOST_NUMBERS;
  reader.uint32 = () => {
    if (left-- === 0) throw ERRORS.tooManyOperations;
    return read();
  };
  // The generated decoders take a reader in the place of bytes.
  return reader as unknown as Buffer;
}
