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
import { addressesUp, isUp, type View } from '../core/view/view.js';
import type { Call, Views } from './call.js';
import { causeOf } from './causes.js';

/** Most servers that a message names. */
const NAMED = 3;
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
  // A server with an older view may lack the permission, which must not fail a watch (W1).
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
    const other = isOfOther ? 'one attempt may have taken effect, and another was refused: ' : '';
    return `no result in time: ${other}${refusalIn(view, lastRefusal)}`;
  }
  const waits = isWrite(operation) ? ' (it may be waiting for another replica)' : '';
  const silent =
    address === '' || trouble.has(address) ? '' : `${address} has not answered${waits}`;
  const parts = [dueMs === Infinity ? WAITED : '', silent, silenceIn(view, trouble)];
  return `no answer in time: ${parts.filter((part) => part !== '').join('; ')}`;
}

function isUnknown(call: Call): boolean {
  return isWrite(call.operation) && call.isUnsure;
}

/** Returns why a server refused an operation, with details from the view. */
function refusalIn(view: View | null, { code, detail, bucket, server }: Result): string {
  if (view === null) return detail;
  if (code === Code.NotPrimary) {
    const address = view.members.get(server)?.address ?? '?';
    return `server ${server} at ${address} holds the key and cannot be reached`;
  }
  const row = view.rows[bucket];
  if (code !== Code.NotEnoughReplicas || row === undefined) return detail;
  const { replicas, target, floor } = row;
  const away = target.filter((one) => !isUp(view, one));
  const missing = away.length > 0 ? `; down: server ${away.toSorted().join(', ')}` : '';
  return `${detail}: ${replicas.length} of ${target.length} in sync, ${floor} needed${missing}`;
}

/** Describes servers that do not answer. `trouble`: address → reason. */
function silenceIn(view: View | null, trouble: ReadonlyMap<string, string>): string {
  const causes = [...new Set(Array.from(trouble, ([address, why]) => causeOf(why, address).what))];
  const more = causes.length > NAMED ? ` and ${causes.length - NAMED} more` : '';
  const named = causes.slice(0, NAMED).join(', ') + more;
  const up = addressesUp(view);
  if (view !== null && up.length === 0) return 'no server of the cluster is up';
  const lost = up.filter((address) => trouble.has(address)).length;
  if (lost * 2 <= up.length || up.length < 2) return named;
  return `${named}: most servers cannot be reached (${lost} of ${up.length})`;
}
