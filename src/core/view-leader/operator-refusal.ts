import type { RefusalCode } from '../common/refusal-codes.js';

/** Reason why the view leader refused an operator command. Nothing was changed. */
export interface OperatorRefusal {
  readonly ok: false;
  readonly code: RefusalCode;
  readonly message: string;
}

export function cannot(code: RefusalCode, message: string): OperatorRefusal {
  return { ok: false, code, message };
}

/** Like `cannot`, and says that nothing was changed. */
export function unchanged(code: RefusalCode, message: string): OperatorRefusal {
  return cannot(code, `${message}; nothing was changed`);
}

export function unknownServer(id: string): OperatorRefusal {
  return cannot('UNKNOWN_SERVER', `there is no server ${id}`);
}
