import { OperationKind } from '../../../core/common/operation-kinds.js';
import { wrap } from './patch.js';
import type { Sabotage } from './sabotage.js';
import { Admission } from '../../../core/operations/admission.js';
import { PROCEED } from '../../../core/protocol/verdict.js';

/** Sabotages of the order of one client's calls. */
export const CALL_ORDER: readonly Sabotage[] = [
  {
    name: 'write-overtakes',
    breaks: 'D8: a write is logged before the earlier one that it names',
    pipelines: true,
    install: () =>
      wrap(Admission.prototype, 'callOrder', (original, _, [operation]) => {
        return operation.kind !== OperationKind.Get ? PROCEED : original(operation);
      }),
  },
  {
    name: 'read-overtakes',
    breaks: 'D8: a read is answered before the write that it names is committed',
    pipelines: true,
    install: () =>
      wrap(Admission.prototype, 'callOrder', (original, _, [operation]) => {
        return operation.kind === OperationKind.Get ? PROCEED : original(operation);
      }),
  },
];
