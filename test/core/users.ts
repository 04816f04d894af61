// Users for the tests of server machines.
import { Operation } from '../../src/core/common/operation.js';
import { type Grant, Right, type User } from '../../src/core/view/access.js';
import type { View } from '../../src/core/view/view.js';
import type { Cluster } from './cluster.js';

export function as(
  identity: string,
  operation: Operation,
  more: Partial<Operation> = {},
): Operation {
  const copy = Object.create(Operation.prototype) as Operation;
  return Object.assign(copy, operation, { identity, ...more });
}

/** Returns the rights to read and to write the keys with these prefixes. */
export function both(namespace: number, ...prefixes: string[]): Grant[] {
  const rights = [Right.Read, Right.Write];
  return prefixes.flatMap((prefix) => rights.map((right) => ({ namespace, prefix, right })));
}

/** Returns the next view, in which there are exactly these users. */
export function viewWithUsers(
  cluster: Cluster,
  grants: Readonly<Record<string, readonly Grant[]>>,
  tokens: User['tokens'] = [],
): View {
  const { view } = cluster.node(1).machine;
  const users = Object.entries(grants).map(([name, own]): [string, User] => {
    return [name, { name, isAdmin: false, grants: own, tokens }];
  });
  return { ...view, epoch: view.epoch + 1, users: new Map(users) };
}

export function setUsers(...parts: Parameters<typeof viewWithUsers>): void {
  parts[0].adopt(viewWithUsers(...parts));
}
