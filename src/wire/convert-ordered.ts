import { int64Of } from '../core/common/int64.js';
import {
  type Branches,
  type Change,
  type DeletedRange,
  Field,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  type OrderedAnswer,
  type OrderedRequest,
  PLAIN_READ,
  type ReadOptions,
  Relation,
  type Step,
} from '../core/common/ordered.js';
import { asBuffer, fromBinary, required, toBinary, WireError } from './binary.js';
import type * as wire from './gen/kvs/v1/ordered.js';

/** Requests to ordered namespaces and their answers, as declared in `ordered.proto`. */

function rangeToWire({ start, end }: KeyRange): wire.KeyRange {
  return { start: fromBinary(start), end: fromBinary(end) };
}

function rangeFromWire(range: wire.KeyRange | undefined): KeyRange {
  const { start, end } = required(range, 'range');
  return { start: toBinary(start), end: toBinary(end) };
}

export function deletedToWire(range: DeletedRange): wire.DeletedRange {
  return { ...rangeToWire(range), lease: String(range.lease ?? 0) };
}

export function deletedFromWire(range: wire.DeletedRange): DeletedRange {
  const lease = int64Of(range.lease);
  return { ...rangeFromWire(range), ...(lease !== 0 && { lease }) };
}

function leasedToWire<T extends { lease: LeaseId }>(part: T): Omit<T, 'lease'> & { lease: string } {
  return { ...part, lease: String(part.lease) };
}

function leasedFromWire<T extends { lease: string }>(
  part: T,
): Omit<T, 'lease'> & { lease: LeaseId } {
  return { ...part, lease: int64Of(part.lease) };
}

function known<T extends number>(names: Readonly<Record<string, T>>, number: number): T {
  const found = Object.values(names).find((one) => one === number);
  if (found === undefined)
    throw new WireError(
      `the request has the unknown number ${number} as a sort field, a compared field or a ` +
        'comparison operator',
    );
  return found;
}

function readToWire(range: KeyRange, options: ReadOptions): wire.OrderedRead {
  const {
    isReverse: reverse,
    withTotal = false,
    namesOnly = false,
    withLengths = false,
    holdsHistory = false,
    sortBy = 0,
    sortedKeys = 0,
    filter,
    after = '',
    ...more
  } = options;
  const sorting = { sortBy: sortBy as number, sortedKeys, filter, after: fromBinary(after) };
  const flags = { reverse, withTotal, namesOnly, withLengths, holdsHistory };
  return { range: rangeToWire(range), ...flags, ...sorting, ...more };
}

function readFromWire(read: wire.OrderedRead): Extract<OrderedRequest, { type: 'read' }> {
  const { range, reverse: isReverse, withTotal, namesOnly, sortBy, filter, after, ...rest } = read;
  const { withLengths, holdsHistory, sortedKeys, ...plain } = rest;
  const options = {
    ...plain,
    isReverse,
    ...(withTotal && { withTotal }),
    ...(namesOnly && { namesOnly }),
    ...(withLengths && { withLengths }),
    ...(holdsHistory && { holdsHistory }),
    ...((sortBy as number) !== 0 && { sortBy: known(Field, sortBy) }),
    ...(sortedKeys > 0 && { sortedKeys }),
    ...(filter && { filter }),
    ...(after.length > 0 && { after: toBinary(after) }),
  };
  return { type: 'read', range: rangeFromWire(range), options };
}

/** Adds the transactions that are nested in this one to `nested`. */
function branchesToWire(
  { conditions, success, failure }: Branches,
  nested: wire.NestedTransaction[],
): wire.NestedTransaction {
  return {
    conditions: conditions.map(({ range, field, relation, value, number }) => ({
      range: rangeToWire(range),
      field: field as number,
      relation: relation as number,
      number: String(number),
      value: asBuffer(value),
    })),
    success: success.map((step) => stepToWire(step, nested)),
    failure: failure.map((step) => stepToWire(step, nested)),
  };
}

/** `unused`: the nested transactions that no step has named yet. So they form a tree. */
function branchesFromWire(
  { conditions, success, failure }: wire.NestedTransaction,
  unused: (wire.NestedTransaction | undefined)[],
): Branches {
  return {
    conditions: conditions.map(({ range, field, relation, number, value }) => ({
      range: rangeFromWire(range),
      field: known(Field, field),
      relation: known(Relation, relation),
      number: int64Of(number),
      value,
    })),
    success: success.map((step) => stepFromWire(step, unused)),
    failure: failure.map((step) => stepFromWire(step, unused)),
  };
}

function stepToWire(step: Step, nested: wire.NestedTransaction[]): wire.OrderedStep {
  if (step.type === 'transact') {
    return { step: { $case: 'nested', value: nested.push(branchesToWire(step, nested)) - 1 } };
  }
  if (step.type === 'read') {
    return { step: { $case: 'read', value: readToWire(step.range, step.options ?? PLAIN_READ) } };
  }
  if (step.type === 'delete') {
    const { range, countOnly = false } = step;
    return { step: { $case: 'delete', value: { range: rangeToWire(range), countOnly } } };
  }
  if (step.type === 'put') {
    const { key, value, lease, ttlMs = 0 } = step;
    const { keepsValue = false, keepsLease = false, countOnly = false } = step;
    const flags = { keepsValue, keepsLease, countOnly, mayCreate: step.mayCreate ?? false };
    const put = {
      key: fromBinary(key),
      value: asBuffer(value),
      lease: String(lease),
      ttlMs,
      ...flags,
    };
    return { step: { $case: 'put', value: put } };
  }
  if (step.type === 'add') {
    const { key, amount, ifNotNegative = false } = step;
    const ifNew = step.ifNew && leasedToWire(step.ifNew);
    return {
      step: { $case: 'add', value: { key: fromBinary(key), amount, ifNew, ifNotNegative } },
    };
  }
  if (step.type === 'expire') {
    const grant = step.grant && leasedToWire(step.grant);
    return { step: { $case: 'expire', value: { key: fromBinary(step.key), grant } } };
  }
  return { step: { $case: step.type, value: rangeToWire(step.range) } };
}

function stepFromWire(
  { step }: wire.OrderedStep,
  unused: (wire.NestedTransaction | undefined)[],
): Step {
  const { $case: type, value: part } = required(step, 'step');
  if (type === 'nested') {
    const own = unused[part];
    if (own === undefined)
      throw new WireError(
        `the request refers to nested transaction ${part}, which is missing, or used twice`,
      );
    unused[part] = undefined;
    return { type: 'transact', ...branchesFromWire(own, unused) };
  }
  if (type === 'read') return readFromWire(part);
  if (type === 'delete') {
    const { range, countOnly } = part;
    return { type, range: rangeFromWire(range), ...(countOnly && { countOnly }) };
  }
  if (type === 'add') {
    const { key, amount, ifNew, ifNotNegative } = part;
    const lease = ifNew && { ifNew: leasedFromWire(ifNew) };
    return { type, key: toBinary(key), amount, ...lease, ...(ifNotNegative && { ifNotNegative }) };
  }
  if (type === 'expire') {
    const { key, grant } = part;
    return { type, key: toBinary(key), ...(grant && { grant: leasedFromWire(grant) }) };
  }
  if (type !== 'put') return { type, range: rangeFromWire(part) };
  const { key, value, lease, ttlMs, keepsValue, keepsLease, countOnly, mayCreate } = part;
  const kept = {
    ...(keepsValue && { keepsValue }),
    ...(keepsLease && { keepsLease }),
    ...(mayCreate && { mayCreate }),
  };
  const more = { ...(ttlMs > 0 && { ttlMs }), ...(countOnly && { countOnly }) };
  return { type, key: toBinary(key), value, lease: int64Of(lease), ...kept, ...more };
}

export function orderedToWire(ordered: OrderedRequest): wire.OrderedRequest {
  switch (ordered.type) {
    case 'read':
      return { request: { $case: 'read', value: readToWire(ordered.range, ordered.options) } };
    case 'transact': {
      const { under, isPaged: paged = false, isBare: bare = false, isStepwise = false } = ordered;
      const nested: wire.NestedTransaction[] = [];
      const lock = under && { ...under, key: fromBinary(under.key) };
      const value = {
        ...branchesToWire(ordered, nested),
        under: lock,
        nested,
        paged,
        bare,
        stepwise: isStepwise,
        reservePercent: ordered.reservePercent ?? 0,
      };
      return { request: { $case: 'transact', value } };
    }
    case 'changes': {
      const { range, after, waitMs, previous } = ordered;
      const within = ordered.within?.map(rangeToWire) ?? [];
      const value = { range: rangeToWire(range), after, waitMs, previous, within };
      return { request: { $case: 'changes', value } };
    }
    case 'follow': {
      const { type: _, range, ...more } = ordered;
      return { request: { $case: 'follow', value: { range: rangeToWire(range), ...more } } };
    }
    case 'grant': {
      const { lease, ttlMs } = ordered;
      return { request: { $case: 'grant', value: { lease: String(lease), ttlMs } } };
    }
    case 'renew':
      return { request: { $case: 'renew', value: { leases: ordered.leases.map(String) } } };
    case 'revoke':
      return { request: { $case: 'revoke', value: String(ordered.lease) } };
    case 'compact':
      return { request: { $case: 'compact', value: ordered.revision } };
    case 'restore': {
      const { backup, oldest, isLast: last } = ordered;
      const keys = ordered.keys.map(versionToWire);
      const changes = ordered.changes.map(changeToWire);
      const value = {
        backup,
        oldest,
        keys,
        changes,
        leases: ordered.leases.map(leasedToWire),
        last,
      };
      return { request: { $case: 'restore', value } };
    }
    case 'leases':
      return { request: { $case: 'leases', value: String(ordered.after) } };
    case 'timeToLive': {
      const { lease, withKeys, after = '', joinedBy = 0 } = ordered;
      const value = { lease: String(lease), withKeys, after: fromBinary(after), joinedBy };
      return { request: { $case: 'timeToLive', value } };
    }
  }
}

export function orderedFromWire({ request }: wire.OrderedRequest): OrderedRequest {
  const asked = required(request, 'request');
  switch (asked.$case) {
    case 'read':
      return readFromWire(asked.value);
    case 'transact': {
      const { under, nested, paged: isPaged, bare: isBare, stepwise: isStepwise } = asked.value;
      const { reservePercent } = asked.value;
      return {
        type: 'transact',
        ...branchesFromWire(asked.value, [...nested]),
        ...(under && { under: { ...under, key: toBinary(under.key) } }),
        ...(isPaged && { isPaged }),
        ...(isBare && { isBare }),
        ...(isStepwise && { isStepwise }),
        ...(reservePercent > 0 && { reservePercent }),
      };
    }
    case 'changes': {
      const { range, within, ...more } = asked.value;
      const parts = within.length > 0 && { within: within.map(rangeFromWire) };
      return { type: 'changes', range: rangeFromWire(range), ...more, ...parts };
    }
    case 'follow':
      return { type: 'follow', ...asked.value, range: rangeFromWire(asked.value.range) };
    case 'grant':
      return { type: 'grant', ...leasedFromWire(asked.value) };
    case 'renew':
      return { type: 'renew', leases: asked.value.leases.map(int64Of) };
    case 'revoke':
      return { type: 'revoke', lease: int64Of(asked.value) };
    case 'compact':
      return { type: 'compact', revision: asked.value };
    case 'restore': {
      const { backup, oldest, last: isLast } = asked.value;
      const leases = asked.value.leases.map(leasedFromWire);
      const keys = asked.value.keys.map(versionFromWire);
      const changes = asked.value.changes.map(changeFromWire);
      return { type: 'restore', backup, oldest, keys, changes, leases, isLast };
    }
    case 'leases':
      return { type: 'leases', after: int64Of(asked.value) };
    case 'timeToLive': {
      const { after, joinedBy, ...rest } = leasedFromWire(asked.value);
      const cursor = after.length > 0 && { after: toBinary(after) };
      return { type: 'timeToLive', ...rest, ...cursor, ...(joinedBy > 0 && { joinedBy }) };
    }
  }
}

export function versionToWire(version: KeyVersion): wire.KeyVersion {
  const { key, value, created, modified, writes, lease } = version;
  return {
    key: fromBinary(key),
    value: asBuffer(value),
    deleted: value === null,
    created,
    modified,
    writes,
    lease: String(lease),
  };
}

export function versionFromWire({ key, value, deleted, ...numbers }: wire.KeyVersion): KeyVersion {
  return { key: toBinary(key), value: deleted ? null : value, ...leasedFromWire(numbers) };
}

function changeToWire(change: Change): wire.OrderedChange {
  const { revision, versions, previous = [], deleted = [] } = change;
  return {
    revision,
    versions: versions.map(versionToWire),
    previous: previous.map(versionToWire),
    deleted: deleted.map(deletedToWire),
  };
}

function changeFromWire({ revision, versions, previous, deleted }: wire.OrderedChange): Change {
  return {
    revision,
    versions: versions.map(versionFromWire),
    ...(previous.length > 0 && { previous: previous.map(versionFromWire) }),
    ...(deleted.length > 0 && { deleted: deleted.map(deletedFromWire) }),
  };
}

export function answerToWire(answer: OrderedAnswer): wire.OrderedAnswer {
  const { results, changes, leases, newest = 0, ...more } = answer;
  return {
    ...more,
    newest,
    leases: leases.map(({ lease, ttlMs, remainingMs = 0, keys = 0, held = [] }) => {
      return { lease: String(lease), ttlMs, remainingMs, keys, held: held.map(fromBinary) };
    }),
    results: results.map(({ versions, count, hasMore = false, restAt = 0, succeeded = false }) => {
      return { versions: versions.map(versionToWire), count, more: hasMore, restAt, succeeded };
    }),
    changes: changes.map(changeToWire),
  };
}

export function answerFromWire(answer: wire.OrderedAnswer): OrderedAnswer {
  const { results, changes, leases, newest, ...more } = answer;
  return {
    ...more,
    ...(newest > 0 && { newest }),
    leases: leases.map(({ held, ...status }) => {
      return { ...leasedFromWire(status), ...(held.length > 0 && { held: held.map(toBinary) }) };
    }),
    results: results.map(({ versions, count, more: hasMore, restAt, succeeded }) => ({
      versions: versions.map(versionFromWire),
      count,
      ...(hasMore && { hasMore }),
      ...(restAt > 0 && { restAt }),
      ...(succeeded && { succeeded }),
    })),
    changes: changes.map((change) => ({ previous: [], ...changeFromWire(change) })),
  };
}
