// What clients see of the view (S4). A tenant is a user for which `seesAll` is false.
import { sees, seesAll } from './access.js';
import type { Namespace } from './namespace.js';
import type { View, ViewChange, ViewDelta, ViewParameters } from './view.js';

/** Replaces the reason of an epoch, which may name namespaces, users and tokens. */
export const HIDDEN_REASON = 'only administrators see the reason';

/** Returns the view as a client gets it. `user`: '' for a server or a trusted client. */
export function viewFor(view: View, user: string): View {
  const { users } = view;
  if (seesAll(users, user)) return { ...view, users: new Map() };
  const shown = (space: Namespace): Namespace => (sees(users, user, space) ? space : hidden(space));
  return {
    ...view,
    parameters: asPartial(view.parameters),
    members: new Map(Array.from(view.members, ([server, one]) => [server, withoutLaunch(one)])),
    change: withoutSizes(view.change),
    namespaces: new Map(Array.from(view.namespaces, ([number, space]) => [number, shown(space)])),
    users: new Map(),
    reason: HIDDEN_REASON,
  };
}

/** Returns the delta as a client gets it unless `needsView`. It is the same for all tenants. */
export function deltaFor(delta: ViewDelta, isTenant: boolean): ViewDelta {
  if (!isTenant) return { ...delta, users: null };
  const parameters = delta.parameters && asPartial(delta.parameters);
  const change = delta.change && withoutSizes(delta.change);
  const shown = { parameters, change, members: delta.members.map(withoutLaunch) };
  return { ...delta, ...shown, namespaces: null, users: null, reason: HIDDEN_REASON };
}

/** True if the client needs all of `view`, because `deltaFor` omits a change that it may see. */
export function needsView(before: View, view: View, user: string): boolean {
  const isTenant = !seesAll(view.users, user);
  if (isTenant === seesAll(before.users, user)) return true;
  if (!isTenant) return false;
  const [had = [], has = []] = [before, view].map(({ users }) => users.get(user)?.grants);
  if (had === has && view.namespaces === before.namespaces) return false;
  const isChanged = (number: number): boolean =>
    view.namespaces.get(number) !== before.namespaces.get(number);
  return (
    had.length !== has.length || has.some((one, at) => one !== had[at] || isChanged(one.namespace))
  );
}

/** Keeps what a handle needs after a revocation: where to send requests, and whether to end. */
function hidden({ number, mode, replicas, pool, deleted }: Namespace): Namespace {
  return { number, name: '', mode, ttlMs: 0, replicas, pool, deleted };
}

/** Removes the paths and options of a server. */
export function withoutLaunch<T extends { launch?: unknown }>(member: T): Omit<T, 'launch'> {
  const { launch: _, ...shown } = member;
  return shown;
}

function asPartial(parameters: ViewParameters): ViewParameters {
  return { ...parameters, partial: true };
}

function withoutSizes(change: ViewChange): ViewChange {
  return {
    ...change,
    recordsExpected: 0,
    bytesExpected: 0,
    recordsSent: 0,
    recordsTaken: 0,
    bytesSent: 0,
  };
}
