// Requests to an ordered namespace on a handful of servers.
import { jest } from '@jest/globals';

import { MAX_EPOCH } from '../../../src/core/common/ids.js';
import { Operation, type Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import {
  type Comparison,
  Field,
  type KeyVersion,
  type LeaseId,
  only,
  type OrderedRequest,
  Relation,
  type Step,
} from '../../../src/core/common/ordered.js';
import { ancestryAfter, packVersion, type SpaceState } from '../../../src/core/ordered/rows.js';
import { SpaceRows } from '../../../src/core/ordered/space-rows.js';
import { Sweeps } from '../../../src/core/ordered/sweeps.js';
import { Packer } from '../../../src/core/records/packing.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import {
  FIRST_ORDERED,
  type HistoryLimits,
  keyIn,
  Mode,
  type Namespace,
} from '../../../src/core/view/namespace.js';
import { changesNamespace } from '../../../src/core/view/validate-operation.js';
import { toBytes } from '../../../src/tools/checkers/history.js';
import { type Cluster, threeServers } from '../cluster.js';
import { rowOf as logRowOf, viewOf } from '../views.js';

const PACKER = new Packer();

/** Returns the row of a key without its stamp. */
export function rowOf(version: KeyVersion): Uint8Array {
  const { modified: revision } = version;
  packVersion(PACKER, version, ancestryAfter(null, { revision, block: revision }));
  return PACKER.take().subarray(8);
}

export const PREFIX = keyIn(FIRST_ORDERED, '');
export const ALL = { start: '', end: '' };
const EVERYTHING = { ms: 1e12, bytes: 1e12 };
/** With these limits, each value of more than 1 KiB begins a block. */
export const SMALL_BLOCKS = { ...EVERYTHING, bytes: 2 ** 23 };

/** Three servers with an ordered namespace; server 1 is its primary. */
export function ordered(history: HistoryLimits = EVERYTHING, cluster = threeServers()): Cluster {
  const { view } = cluster.node(1).machine;
  const settings = { mode: Mode.Strong, ttlMs: 0, replicas: 0, pool: 0, deleted: false, history };
  const space: Namespace = { number: FIRST_ORDERED, name: 'ordered', ...settings };
  cluster.adopt({ ...view, epoch: 2, namespaces: new Map([[space.number, space]]) });
  cluster.pass(300);
  return cluster;
}

let numbers = 0;

/** `number`: of the request; a new one by default. */
export function asked(request: OrderedRequest, number = (numbers += 1)): Operation {
  const isWrite = changesNamespace(request);
  const { OrderedRead, OrderedWrite } = OperationKind;
  return Operation.of({
    kind: isWrite ? OrderedWrite : OrderedRead,
    key: PREFIX,
    client: 'test-client-0001',
    clientSequence: isWrite ? number : 0,
    firstEpoch: MAX_EPOCH,
    timeoutMs: 5000,
    context: { ...NO_CONTEXT, epoch: 2 },
    ordered: request,
  });
}

export function put(key: string, value: string, lease: LeaseId = 0): Step {
  return { type: 'put', key, value: toBytes(value), lease };
}

export function transaction(
  success: readonly Step[],
  conditions: readonly Comparison[] = [],
): OrderedRequest {
  return { type: 'transact', conditions, success, failure: [] };
}

/** Holds if the key does not exist. */
export function absent(key: string): Comparison {
  const { Created: field } = Field;
  return { range: only(key), field, relation: Relation.Equal, number: 0, value: new Uint8Array(0) };
}

export function read(range = ALL, revision = 0, limit = 1000): OrderedRequest {
  const options = { revision, limit, isReverse: false, keysOnly: false, countOnly: false };
  return { type: 'read', range, options };
}

/** Returns the keys of a read's answer. */
export function keysOf(result: Result | undefined): string[] {
  return result?.ordered?.results[0]?.versions.map(({ key }) => key) ?? [];
}

/** Carries out a request that may have to read ranges first. */
export function answerOf(cluster: Cluster, at: number, operation: Operation): Result | undefined {
  const request = cluster.submit(at, operation);
  cluster.pass(100);
  return cluster.results.get(request);
}

/** Like `answerOf` at server 1, but no time passes. */
export function settled(cluster: Cluster, operation: Operation): Result | undefined {
  const request = cluster.submit(1, operation);
  cluster.settle();
  // A transaction is logged after its ranges were read.
  cluster.settle();
  return cluster.results.get(request);
}

/** Runs the requests in a namespace in which a delete of more than three keys is a large one. */
export function withSmallPages(requests: readonly OrderedRequest[]): Cluster {
  const cluster = ordered(SMALL_BLOCKS);
  for (const { machine } of cluster.nodes.values()) {
    Object.assign(machine.settings, { deletedAtOnce: 3 });
  }
  for (const request of requests) settled(cluster, asked(request));
  return cluster;
}

/** Damages the rows everywhere, and lets server 2 take over without caches. */
export function loseRows(cluster: Cluster, rows: readonly string[]): Cluster {
  cluster.pass(300);
  for (const { store } of cluster.nodes.values()) {
    for (const row of rows) store.damaged.add(PREFIX + row);
  }
  const { namespaces } = cluster.node(1).machine.view;
  cluster.adopt({ ...viewOf(3, logRowOf(3, [2, 3, 1]), [1, 2, 3]), namespaces });
  cluster.pass(1500);
  return cluster;
}

/** Stops all sweeps until the returned function is called. */
export function holdSweeps(): () => void {
  const sweeps = Sweeps.prototype as unknown as { advance(): void };
  const spy = jest.spyOn(sweeps, 'advance').mockImplementation(() => undefined);
  return () => spy.mockRestore();
}

/** Returns the committed state of the namespace in the store of server 1. */
export function stateOf(cluster: Cluster): SpaceState {
  const { store } = cluster.node(1);
  const rows = new SpaceRows(
    () => store,
    ({ value }) => value.subarray(8),
    () => 0,
  );
  return rows.stateOf({ bucket: 0, prefix: PREFIX }, true);
}
