import { describe, expect, test } from '@jest/globals';

import { ConditionKind, Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { Code } from '../../../src/core/common/codes.js';
import { objection } from '../../../src/core/view/validate-operation.js';

const CLIENT = '0123456789abcdef';
const NO_VIEW = { rows: [], epoch: 0 };
const VALUE = new Uint8Array(1);

function codeOf(kind: OperationKind, ifVersion: number): Code | undefined {
  const { IfVersion, None } = ConditionKind;
  const isCommit = kind === OperationKind.SetR;
  const writes = isCommit ? [{ key: 'k', value: VALUE, condition: IfVersion, ifVersion }] : null;
  const [condition, own] = isCommit ? [None, 0] : [IfVersion, ifVersion];
  const value = kind === OperationKind.Set ? VALUE : null;
  return objection(
    Operation.of({
      kind,
      key: 'k',
      value,
      condition,
      ifVersion: own,
      client: CLIENT,
      clientSequence: 1,
      resolvedBelow: 1,
      writes,
      timeoutMs: 1000,
    }),
    NO_VIEW,
  )?.code;
}

describe('a condition', () => {
  const { Set, Delete, SetR } = OperationKind;

  test.each([Set, Delete, SetR])('names a whole number (operation %p)', (kind) => {
    for (const version of [0, 1, 2 ** 53 - 1]) expect(codeOf(kind, version)).toBeUndefined();
    for (const version of [-1, 1.5, NaN, Infinity, 2 ** 53]) {
      expect(codeOf(kind, version)).toBe(Code.Invalid);
    }
  });
});

test('a refusal names the field that the kind of the request does not take', () => {
  const get = Operation.of({ kind: OperationKind.Get, key: 'k', end: 'z' });
  expect(objection(get, NO_VIEW)?.detail).toContain('the field `end`');
});
