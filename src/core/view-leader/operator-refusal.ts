import type { RefusalCode } from '../common/refusal-codes.js';
import type { Member, ViewParameters } from '../view/view.js';

/** Reason why the view leader refused an operator command. Nothing was changed. */
export interface OperatorRefusal {
  readonly ok: false;
  readonly code: RefusalCode;
  readonly message: string;
}

/** What the planner provides for commands that move data. */
export interface Planning {
  /** Gives every bucket the servers that it should have now. */
  plan(): void;
  /**
   * Refuses a plan for these servers if more copies would lack space than do now, or if a server
   * that is to leave would have to keep some (M4).
   */
  spaceObjection(servers: readonly Member[], parameters: ViewParameters): OperatorRefusal | null;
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
