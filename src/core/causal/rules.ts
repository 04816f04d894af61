import type { Key } from '../common/ids.js';
import { namespaceTextFor } from '../view/access.js';
import { isNamed, Mode, namespaceNumbered, namespaceOf } from '../view/namespace.js';
import { ConditionKind, keysOf, NO_TTL, type Operation } from '../common/operation.js';
import { OperationKind, TRAITS } from '../common/operation-kinds.js';
import type { View } from '../view/view.js';

/** Returns why a causal namespace refuses the operation, or null. */
export function objectionTo({ kind, condition, after, ttlMs }: Operation): string | null {
  if (kind === OperationKind.Follow) {
    return (
      'a causal namespace cannot be watched, because its replicas may apply writes in different ' +
      'orders; use a hashed or ordered namespace (`kvs-client namespace create NAME`)'
    );
  }
  if (!TRAITS[kind].alsoIn.includes('causal')) {
    return (
      'a causal namespace does not support this operation; use get, set and delete, or a hashed ' +
      'or ordered namespace (`kvs-client namespace create NAME`)'
    );
  }
  if (kind === OperationKind.Get && after !== null) {
    return 'the get sets `after`, which a causal namespace does not support; use `context` instead';
  }
  if (ttlMs === NO_TTL)
    return (
      'the write asks for a value that never expires, but a value in a causal namespace ' +
      "cannot opt out of the namespace's time to live"
    );
  if (condition === ConditionKind.None || condition === ConditionKind.IfMissing) return null;
  return (
    'the write has a condition, which a causal namespace cannot check, because other replicas ' +
    'accept writes too; omit the condition, or use a hashed or ordered namespace'
  );
}

/** True if any key is causal. If there are several keys, the operation is then refused. */
export function isForCausal(operation: Operation, { namespaces }: View): boolean {
  const isCausalKey = (key: Key): boolean => namespaces.get(namespaceOf(key))?.mode === Mode.Causal;
  return keysOf(operation).some(isCausalKey);
}

/** Returns what is wrong with the namespaces of the keys, or null. */
export function namesObjection(operation: Operation, { namespaces, users }: View): string | null {
  for (const key of keysOf(operation)) {
    if (!isNamed(key)) continue;
    const number = namespaceOf(key);
    const namespace = namespaceNumbered({ namespaces }, number);
    if (namespace === undefined) return `there is no namespace with number ${number}`;
    if (namespace.deleted)
      return `${namespaceTextFor(users, operation.identity, namespace)} was deleted`;
  }
  return null;
}
