import type { Key } from '../../core/common/ids.js';
import type { Result } from '../../core/common/operation.js';
import { answerAt, type OrderedRequest } from '../../core/common/ordered.js';
import { Code } from '../../core/common/codes.js';
import { keyIn, Mode, type Namespace, USUAL_HISTORY } from '../../core/view/namespace.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { Admin } from '../admin.js';
import { type AskKey, type AskOrdered, OrderedNamespace } from './ordered-namespace.js';
import type { ViewSource } from '../view-source.js';
import { WatchTokens } from '../watch/watch-tokens.js';

/** The namespace of locks that are taken outside ordered namespaces. */
export const LOCK_SPACE = 'locks';

/** Sends a request to the ordered namespace whose stored keys begin with `prefix`. */
export type AskSpace = (prefix: Key, ordered: OrderedRequest) => Promise<Result>;

/**
 * The ordered namespaces of a connection. Each has one object, also if several clients of the
 * connection use it, so that one request renews all of its leases.
 */
export class NamespaceHandles {
  private readonly known = new Map<number, OrderedNamespace>();
  private readonly onClose: (() => void)[] = [];

  constructor(
    /** `askKey` gets stored keys. */
    private readonly asks: { readonly ask: AskSpace; readonly askKey: AskKey },
    private readonly timeoutMs: number,
    private readonly views: ViewSource,
    private readonly admin: Admin,
  ) {
    views.onReplaced = () => {
      for (const space of this.known.values()) OrderedNamespace.endLeases(space);
    };
    views.watch(({ namespaces }) => {
      for (const [number, space] of this.known) {
        if (namespaces.get(number)?.deleted !== false) OrderedNamespace.endLeases(space);
      }
    });
  }

  /** Returns the namespace itself if it is ordered, and otherwise `locks`, which it may create. */
  async forLocks(space: Namespace | null): Promise<OrderedNamespace> {
    if (space?.history !== undefined) return this.of(space);
    const { namespaces } = await this.views.current();
    const isThere = Array.from(namespaces.values()).some((one) => {
      return one.name === LOCK_SPACE && !one.deleted;
    });
    if (!isThere) await this.createLocks();
    return this.of(await this.views.namespace(LOCK_SPACE));
  }

  close(): void {
    for (const call of this.onClose) call();
  }

  private async createLocks(): Promise<void> {
    try {
      await this.admin.createNamespace(LOCK_SPACE, Mode.Strong, { history: USUAL_HISTORY });
    } catch (error) {
      const { code, exitCode = 1 } = error as Partial<KvsError>;
      if (code !== 'NOT_ALLOWED') throw error;
      // Another client may just have created it.
      const isThere = await this.views.namespace(LOCK_SPACE).catch(() => null);
      if (isThere !== null) return;
      const why = `locks are in the namespace ${LOCK_SPACE}, which does not exist`;
      const command = `kvs-client namespace create ${LOCK_SPACE} --mode strong --ordered`;
      const hint = `ask an administrator to run \`${command}\``;
      throw new KvsError(code, why, hint, exitCode, false, 'not-done', error);
    }
  }

  of({ name, number, history }: Namespace): OrderedNamespace {
    if (history === undefined) {
      const hint = 'create one with `kvs-client namespace create NAME --mode strong --ordered`';
      throw KvsError.ofCode(Code.Invalid, `namespace ${name} is not ordered`, hint);
    }
    const known = this.known.get(number);
    if (known !== undefined) return known;
    const prefix = keyIn(number, '');
    const ask: AskOrdered = async (ordered) => {
      const { ordered: answer, more: hasMore } = await this.asks.ask(prefix, ordered);
      // Spreading the answer would take 2 µs, which is a fifth of a scan without its records.
      const { revision, succeeded, results, changes, leases, buckets } = answer ?? answerAt(0);
      return { revision, succeeded, results, changes, leases, buckets, hasMore };
    };
    const askKey: AskKey = (kind, key, value, read) =>
      this.asks.askKey(kind, prefix + key, value, read);
    const space = new OrderedNamespace(
      ask,
      askKey,
      this.timeoutMs,
      name,
      (call) => this.onClose.push(call),
      new WatchTokens(this.views.clusterId, number),
    );
    this.known.set(number, space);
    return space;
  }
}
