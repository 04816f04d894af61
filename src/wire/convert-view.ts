import type { ViewUpdate } from '../core/protocol/messages.js';
import { Right, type User } from '../core/view/access.js';
import { Mode } from '../core/view/namespace.js';
import type { LogRow, Member, View, ViewChange, ViewDelta } from '../core/view/view.js';
import { ChangePhase, MemberState, tableOf } from '../core/view/view.js';
import { decoded, fromBinary, required, toBinary, WireError } from './binary.js';
import * as wire from './gen/kvs/v1/view.js';

export function memberFromWire(member: wire.Member): Member {
  const state = Object.values(MemberState).find((known) => known === (member.state as number));
  if (state === undefined)
    throw new WireError(`a server in the cluster view has the unknown state ${member.state}`);
  const { slowness, build, emptied, launch, keptBuckets, resumedIn, ...more } = member;
  return {
    ...more,
    state,
    ...(slowness && { slowness }),
    ...(build && { build }),
    ...(emptied && { emptied }),
    ...(launch && { launch }),
    ...(keptBuckets && { keptBuckets }),
    ...(resumedIn && { resumedIn }),
  };
}

function rowToWire({ seal, mark, ...row }: LogRow): wire.LogRow {
  const ending = (row.ending ?? []).map((one) => ({ ...one, mark: one.mark }));
  return { ...row, ending, seal, mark };
}

function rowFromWire({ seal, mark, ...row }: wire.LogRow): LogRow {
  if ([row.replicas, row.target, row.before].some((set) => new Set(set).size < set.length)) {
    throw new WireError(`the cluster view is invalid: log ${row.log} names a server twice`);
  }
  const former = row.ending.map(({ mark: its, ...one }) => ({ ...one, ...(its && { mark: its }) }));
  const ending = former.length === 0 ? null : former;
  return { ...row, ending, ...(seal && { seal }), ...(mark && { mark }) };
}

/** Enters rows into a table. Throws WireError if a bucket has no log, or a row names no server. */
function tableFromWire(rows: readonly wire.LogRow[]): Pick<View, 'rows' | 'logs'> {
  const table = tableOf(rows.map(rowFromWire));
  const buckets = rows.reduce((sum, row) => sum + row.buckets.length, 0);
  if (table === null || table.rows.length !== buckets || table.logs.size !== rows.length) {
    throw new WireError(
      'the cluster view is invalid: a bucket of keys is assigned to no replicated log, or to ' +
        'several',
    );
  }
  return table;
}

function parametersFromWire(parameters: wire.ViewParameters): View['parameters'] {
  const { defaultMaxBytes, versionFloor, backupMs, absorbedEpoch, protocol, partial, ...more } =
    parameters;
  const kept = { ...(defaultMaxBytes && { defaultMaxBytes }), ...(backupMs && { backupMs }) };
  return {
    ...more,
    ...kept,
    ...(versionFloor && { versionFloor }),
    ...(absorbedEpoch && { absorbedEpoch }),
    ...(protocol && { protocol }),
    ...(partial && { partial }),
  };
}

function changeFromWire(change: wire.ViewChange): ViewChange {
  const phase = Object.values(ChangePhase).find((known) => known === (change.phase as number));
  if (phase === undefined) {
    throw new WireError(`a view change has the unknown phase ${change.phase}`);
  }
  return { ...change, phase };
}

/** Encodes a view for the disk and the view store, as messages have it. */
export function encodeView(view: View): Uint8Array {
  return wire.View.encode(viewToWire(view)).finish();
}

/** Throws WireError. */
export function decodeView(bytes: Uint8Array): View {
  return viewFromWire(decoded(wire.View, bytes));
}

export function encodeDelta(delta: ViewDelta): Uint8Array {
  return wire.ViewDelta.encode(deltaToWire(delta)).finish();
}

/** Throws WireError. */
export function decodeDelta(bytes: Uint8Array): ViewDelta {
  return deltaFromWire(decoded(wire.ViewDelta, bytes));
}

export function viewToWire(view: View): wire.View {
  return {
    clusterId: view.clusterId,
    epoch: view.epoch,
    parameters: view.parameters,
    members: Array.from(view.members.values()),
    logs: Array.from(view.logs.values(), rowToWire),
    change: view.change,
    namespaces: namespacesToWire(view.namespaces),
    users: usersToWire(view.users),
    reason: view.reason,
    atMs: view.atMs,
  };
}

function namespacesToWire(namespaces: View['namespaces']): wire.Namespace[] {
  return Array.from(namespaces.values(), (one) => ({ ...one, mode: one.mode as number }));
}

function namespacesFromWire(list: readonly wire.Namespace[]): View['namespaces'] {
  return new Map(
    list.map((one) => {
      const mode = Object.values(Mode).find((known) => known === (one.mode as number));
      if (mode === undefined) throw new WireError(`a namespace has the unknown mode ${one.mode}`);
      const { history, previous, maxBytes, firstRevision, ...more } = one;
      const kept = { ...(history !== undefined && { history }), ...(previous && { previous }) };
      const numbers = { ...(maxBytes && { maxBytes }), ...(firstRevision && { firstRevision }) };
      return [one.number, { ...more, mode, ...kept, ...numbers }];
    }),
  );
}

export function usersToWire(users: View['users']): wire.User[] {
  return Array.from(users.values(), (user) => ({
    name: user.name,
    admin: user.isAdmin,
    bound: user.bound,
    grants: user.grants.map(({ namespace, prefix, right }) => {
      return { namespace, prefix: fromBinary(prefix), right: right as number };
    }),
    tokens: user.tokens.map(({ hash, expiresMs }) => ({
      hash: Buffer.from(hash, 'hex'),
      expiresMs,
    })),
  }));
}

function usersFromWire(list: readonly wire.User[]): View['users'] {
  return new Map(list.map((user) => [user.name, userFromWire(user)]));
}

export function userFromWire({ name, admin, grants, tokens, bound }: wire.User): User {
  const known = grants.map(({ namespace, prefix, right: number }) => {
    const right = Object.values(Right).find((one) => one === (number as number));
    if (right === undefined) throw new WireError(`a permission has the unknown right ${number}`);
    return { namespace, prefix: toBinary(prefix), right };
  });
  const hashed = tokens.map(({ hash, expiresMs }) => {
    return { hash: Buffer.from(hash).toString('hex'), expiresMs };
  });
  return { name, isAdmin: admin, grants: known, tokens: hashed, ...(bound && { bound }) };
}

/** Throws WireError if the parts of the view are inconsistent. */
export function viewFromWire(view: wire.View): View {
  const members = new Map(view.members.map((one) => [one.ordinal, memberFromWire(one)]));
  const parameters = parametersFromWire(required(view.parameters, 'view parameters'));
  const table = tableFromWire(view.logs);
  if (table.rows.length % Math.max(1, parameters.bucketCount) !== 0) {
    throw new WireError(
      `the cluster view has ${table.rows.length} buckets, which is not a multiple of ` +
        `the bucket count ${parameters.bucketCount}`,
    );
  }
  for (const { log, replicas, target } of view.logs) {
    const unknown = [...replicas, ...target].find((server) => !members.has(server));
    if (unknown === undefined && replicas.length > 0) continue;
    throw new WireError(
      `the cluster view is invalid: log ${log} is held by ` +
        `${unknown === undefined ? 'no server' : `the unknown server ${unknown}`}`,
    );
  }
  return {
    clusterId: view.clusterId,
    epoch: view.epoch,
    parameters,
    members,
    ...table,
    change: changeFromWire(required(view.change, 'view change')),
    namespaces: namespacesFromWire(view.namespaces),
    users: usersFromWire(view.users),
    reason: view.reason,
    atMs: view.atMs,
  };
}

function deltaToWire(delta: ViewDelta): wire.ViewDelta {
  const { clusterId, fromEpoch, toEpoch, reason, atMs, change, namespaces, users } = delta;
  return {
    clusterId,
    fromEpoch,
    toEpoch,
    members: delta.members,
    logs: delta.rows.map(rowToWire),
    reason,
    atMs,
    ...(delta.parameters === null ? {} : { parameters: delta.parameters }),
    ...(change === null ? {} : { change }),
    ...(namespaces === null ? {} : { namespaces: { namespaces: namespacesToWire(namespaces) } }),
    ...(users === null ? {} : { users: { users: usersToWire(users) } }),
  };
}

function deltaFromWire(delta: wire.ViewDelta): ViewDelta {
  const { clusterId, fromEpoch, toEpoch, reason, atMs } = delta;
  return {
    clusterId,
    fromEpoch,
    toEpoch,
    parameters: delta.parameters === undefined ? null : parametersFromWire(delta.parameters),
    members: delta.members.map(memberFromWire),
    rows: delta.logs.map(rowFromWire),
    change: delta.change === undefined ? null : changeFromWire(delta.change),
    namespaces:
      delta.namespaces === undefined ? null : namespacesFromWire(delta.namespaces.namespaces),
    users: delta.users === undefined ? null : usersFromWire(delta.users.users),
    reason,
    atMs,
  };
}

export function viewUpdateToWire(update: ViewUpdate): wire.ViewUpdate {
  if (update.view !== null) return { update: { $case: 'view', value: viewToWire(update.view) } };
  if (update.delta !== null) {
    return { update: { $case: 'delta', value: deltaToWire(update.delta) } };
  }
  return { update: undefined };
}

export function viewUpdateFromWire(message: wire.ViewUpdate): ViewUpdate {
  const { $case, value } = required(message.update, 'view');
  return $case === 'view'
    ? { type: 'viewUpdate', view: viewFromWire(value), delta: null }
    : { type: 'viewUpdate', view: null, delta: deltaFromWire(value) };
}
