import type { Sequence, Version } from './ids.js';
import { ConditionKind } from './operation.js';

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
    case ConditionKind.Check:
      return current.exists ? current.version === ifVersion : ifVersion === 0;
    case ConditionKind.KeepsValue:
      return current.exists;
    case ConditionKind.IfHeld:
    case ConditionKind.IfNotNegative:
    case ConditionKind.Add:
      // These do not depend on the version of a record.
      return false;
  }
}
