import { Code, CODES } from '../common/codes.js';
import { isWrite, keysOf, type Operation, refused, type Result } from '../common/operation.js';
import {
  type KeyVersion,
  onlyKeyOf,
  rangeOfStep,
  type StepResult,
  stepsThatRan,
} from '../common/ordered.js';
import type { HostWith } from '../protocol/server-context.js';
import {
  accessObjection,
  hasLostToken,
  mayRead,
  namespaceTextFor,
  type Users,
} from '../view/access.js';
import { namespaceNumbered, namespaceOf } from '../view/namespace.js';
import type { View } from '../view/view.js';
import type { OpenOperations } from './open-operations.js';

const NO_BYTES = new Uint8Array(0);

/**
 * Keeps data from the open requests that lose their permission (S2). Permissions change only with
 * the view. So checking all open requests when a view is adopted covers every place where a request
 * can wait, without code in that place. Every answer passes through `delivered`.
 */
export class Revocations {
  /** The open writes that have lost their permission, with their refusals. */
  private readonly revoked = new Map<number, Result>();

  constructor(
    private readonly host: HostWith<'requests'>,
    private readonly open: OpenOperations,
  ) {}

  /**
   * Call when a view is adopted, before anything is answered under it. Refuses reads at once. A
   * write may complete, so only its answer is restricted.
   */
  onView(before: Users): void {
    const { host } = this;
    if (host.view.users === before) return;
    for (const [request, operation] of this.open.all()) {
      if (operation.identity === '' || this.revoked.has(request)) continue;
      const refusal = this.refusalOf(operation, before);
      if (refusal === null) continue;
      if (!isWrite(operation)) host.requests.answer(request, refusal);
      else this.revoked.set(request, refusal);
    }
  }

  /**
   * Returns what the user of an open request may see of its answer. This is the only place that
   * withholds data, because a server that forwarded the request may have a newer view.
   */
  delivered(request: number, result: Result): Result {
    const refusal = this.revoked.size === 0 ? undefined : this.revoked.get(request);
    if (refusal !== undefined) {
      this.revoked.delete(request);
      if (CODES[result.code].noEffect) return refusal;
      // An acknowledgement only reports an effect that was allowed when it was accepted.
      if (result.code !== Code.Ok || hasValues(result)) return unknownAfter(refusal);
    }
    if (result.ordered === null && result.records.length === 0) return result;
    const operation = this.open.get(request);
    if (operation === undefined || operation.identity === '') return result;
    const { users } = this.host.view;
    return result.ordered === null
      ? withoutNames(operation, result, users)
      : withoutSecrets(operation, result, users);
  }

  private refusalOf(operation: Operation, before: Users): Result | null {
    const { view, self: server } = this.host;
    const from = { epoch: view.epoch, server };
    const why = accessObjection(operation, view);
    if (why !== null) {
      const { code, detail } = denialOf(operation, view, why);
      return refused(code, detail, from);
    }
    const { identity } = operation;
    if (!hasLostToken(before, view.users, identity)) return null;
    // A request does not name its token. A client with a valid one retries.
    return refused(
      Code.Unavailable,
      `an access token of user ${identity} was revoked while the request ran`,
      from,
    );
  }
}

function hasValues({ value, ordered, sums }: Result): boolean {
  return value !== null || ordered !== null || sums.length > 0;
}

function unknownAfter({ detail, epoch, server }: Result): Result {
  const why = `${detail}, but the write was under way already and may have taken effect`;
  return refused(Code.OutcomeUnknown, why, { epoch, server });
}

/** Removes from the answer to a write, such as a clear, the keys that its user may not read. */
function withoutNames(operation: Operation, result: Result, users: Users): Result {
  // The key of a refusal is one that the user has sent.
  if (!isWrite(operation) || result.code !== Code.Ok) return result;
  const records = result.records.filter(({ key }) => mayRead(users, operation.identity, key));
  return Object.assign(refused(result.code, ''), result, { records });
}

/**
 * Removes from the answer to a transaction the replaced and deleted keys that its user may not
 * read. Of a key that the transaction names, the revisions stay.
 */
function withoutSecrets(operation: Operation, result: Result, users: Users): Result {
  const { identity, key: space, ordered: request } = operation;
  const { ordered: answer } = result;
  if (identity === '' || request?.type !== 'transact' || answer === null) return result;
  const steps = stepsThatRan(request, answer);
  const shown = (whole: StepResult, at: number): StepResult => {
    const step = steps[at];
    const named =
      step === undefined || step.type === 'transact' ? null : onlyKeyOf(rangeOfStep(step));
    const visible = whole.versions.flatMap((version): KeyVersion[] => {
      if (mayRead(users, identity, space + version.key)) return [version];
      return version.key === named ? [{ ...version, value: NO_BYTES, lease: 0 }] : [];
    });
    return { ...whole, versions: visible };
  };
  const ordered = { ...answer, results: answer.results.map(shown) };
  return Object.assign(refused(result.code, ''), result, { ordered });
}

/**
 * Returns the refusal of an operation that lacks a permission. Permissions are deleted with their
 * namespace, and a new grant would not help the handle of a deleted one (I1).
 */
export function denialOf(
  operation: Operation,
  { namespaces, users }: View,
  why: string,
): { readonly code: Code; readonly detail: string } {
  const spaces = keysOf(operation).map((key) =>
    namespaceNumbered({ namespaces }, namespaceOf(key)),
  );
  const gone = spaces.find((space) => space?.deleted === true);
  if (gone === undefined) return { code: Code.NotAllowed, detail: why };
  return {
    code: Code.WrongNamespace,
    detail: `${namespaceTextFor(users, operation.identity, gone)} was deleted`,
  };
}
