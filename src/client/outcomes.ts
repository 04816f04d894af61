// What a call reports if it does not succeed: not done, or unknown. "Not done" means that no
// attempt can have taken effect (D4).
import { Code, CODES } from '../core/common/codes.js';
import {
  afterUncertainty,
  isRecordedAbort,
  isWrite,
  refused,
  type Result,
} from '../core/common/operation.js';
import type { Call, Views } from './call.js';
import { refusalIn, silenceIn } from './causes.js';

const WAITED = 'the call waited for earlier calls of this client, and was not sent';

/** Returns the outcome after a final refusal; null while an open attempt may change it. */
export function afterRefusal(call: Call, refusal: Result): Result | null {
  const { operation } = call;
  // After a recorded abort no attempt can succeed, and one would report a conflict instead.
  if (call.open > 0 && isWrite(operation) && !isRecordedAbort(operation, refusal)) return null;
  return call.mayHaveEffect ? afterUncertainty(operation, refusal) : refusal;
}

/** Returns the outcome of a call that is given up without a final answer. */
export function withoutAnswer(call: Call, { view, replaced }: Views, reason: string): Result {
  const { lastRefusal } = call;
  const { code: last = Code.Unavailable, epoch = 0 } = lastRefusal ?? {};
  // A server with an older view may lack the permission, which must not end a watch (W1).
  const isDenied = last === Code.NotAllowed && !(epoch > 0 && epoch < (view?.epoch ?? 0));
  const isCause = last === Code.NotEnoughReplicas || last === Code.Overloaded || isDenied;
  const silent = replaced === undefined ? Code.Unavailable : Code.WrongCluster;
  const code = isUnknown(call) ? Code.OutcomeUnknown : isCause ? last : silent;
  return refused(code, reason, lastRefusal ?? {});
}

/** Explains a timeout. `trouble`: the unreachable addresses, with the reason of each. */
export function reasonFor(call: Call, views: Views, trouble: ReadonlyMap<string, string>): string {
  const { lastRefusal, address, operation, dueMs } = call;
  const { view, replaced } = views;
  if (replaced !== undefined) return replaced;
  if (lastRefusal !== null) {
    // The refusal says what became of its own attempt only.
    const isOfOther = isUnknown(call) && CODES[lastRefusal.code].noEffect;
    const other = isOfOther ? 'one attempt has no known outcome, and another was refused: ' : '';
    return `no result in time: ${other}${refusalIn(view, lastRefusal)}`;
  }
  const waits = isWrite(operation) ? ', and may wait for another replica' : '';
  const silent =
    address === '' || trouble.has(address) ? '' : `${address} has not answered${waits}`;
  const parts = [dueMs === Infinity ? WAITED : '', silent, silenceIn(view, trouble)];
  return `no answer in time: ${parts.filter((part) => part !== '').join('; ')}`;
}

function isUnknown(call: Call): boolean {
  return isWrite(call.operation) && call.isUnsure;
}
