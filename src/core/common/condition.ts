import type { Key, Sequence, Version } from './ids.js';
import { ConditionKind, type ConditionalWrite } from './operation.js';

/** State of a key: committed, or prepared and not committed yet. */
export interface Current {
  readonly exists: boolean;
  readonly version: Version;
  /** Entry that must commit before this state is certain; 0 when it is committed. */
  readonly sequence: Sequence;
}

/** State used for a set without a condition, whose key need not be looked up. */
export const UNKNOWN: Current = { exists: false, version: 0, sequence: 0 };

/** True when the condition holds for the state of the key. */
export function met(condition: ConditionKind, ifVersion: Version, current: Current): boolean {
  switch (condition) {
    case ConditionKind.None:
      return true;
    case ConditionKind.IfAbsent:
    case ConditionKind.IfMissing:
      return !current.exists;
    case ConditionKind.IfVersion:
      return current.exists ? current.version === ifVersion : ifVersion === 0;
    case ConditionKind.KeepsValue:
      return current.exists;
    case ConditionKind.IfHeld:
    case ConditionKind.IfNotNegative:
      // These do not depend on the version of a record.
      return false;
  }
}

/** Reason for users why a transaction is refused. */
export function unmetVersion(current: Current, ifVersion: Version): string {
  return `one key's version is ${current.version}, not ${ifVersion}`;
}

/** Returns why a transaction is refused; '' if all conditions hold. */
export function unmetIn(
  writes: readonly ConditionalWrite[],
  currentOf: (key: Key) => Current,
): string {
  for (const { key, condition, ifVersion } of writes) {
    if (condition === ConditionKind.None) continue;
    const current = currentOf(key);
    if (!met(condition, ifVersion, current)) return unmetVersion(current, ifVersion);
  }
  return '';
}
