import { Numbering } from '../../client/numbering.js';
import { unknownNamespace } from '../../client/unknown-namespace.js';
import { Code, CODES } from '../../core/common/codes.js';
import { sees, seesAll } from '../../core/view/access.js';
import { DEFAULT_NAMESPACE, type Namespace, namespaceNamed } from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import { clock, sleep, type Timer } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { serviceError } from '../../transport/grpc-errors.js';
import type { AuditLog } from '../../transport/security/audit-log.js';
import { type Identity, ownerOf } from '../../transport/security/identity.js';
import type { OperationSink } from '../../transport/streams/operation-sink.js';
import type { Inbound } from '../inbound.js';

/** Interval at which the view is compared with the one before, while calls wait for one, ms. */
const LOOK_MS = 50;
/** Time to wait for a namespace that is not in the view yet, ms. */
const NAMESPACE_MS = 500;

/**
 * Serves gRPC clients that have no library, by running the library's stores on their behalf
 * (decision 29). This is what all their calls share: the view, and the numbers of writes.
 */
export class Gateway {
  /** Numbers the writes that have no idempotency key, so that the gateway can retry them (D4). */
  readonly numbering = new Numbering();
  /** Takes attempts. The metrics count an operation once, when its last attempt has finished. */
  readonly attempts: OperationSink = {
    alone: false,
    submit: (operations, ids, answers) => this.inbound.submit(operations, ids, answers, false),
  };
  private readonly listeners = new Set<(view: View) => void>();
  private timer: Timer | null = null;

  constructor(
    readonly inbound: Inbound,
    readonly audit: AuditLog | null,
  ) {}

  get view(): View | null {
    return this.inbound.view;
  }

  get clusterId(): string {
    return this.inbound.clusterId;
  }

  /** Counts a call that failed before it had an operation. */
  countRefusal(error: unknown): void {
    const name = error instanceof KvsError ? error.code : '';
    const code = Object.values(Code).find((one) => CODES[one].name === name);
    this.inbound.onRefused(null, code ?? Code.Invalid);
  }

  /** Calls `onView` soon after each new view. Returns the function that stops it. */
  watch(onView: (view: View) => void): () => boolean {
    const { listeners } = this;
    let seen = this.view;
    listeners.add(onView);
    this.timer ??= clock.setInterval(() => {
      const { view } = this;
      if (view !== seen) for (const listener of listeners) listener(view!);
      seen = view;
      if (listeners.size > 0) return;
      clock.clear(this.timer);
      this.timer = null;
    }, LOOK_MS);
    return () => listeners.delete(onView);
  }

  /** Returns the namespace that has the name now, if the sender may see it. '' is `default`. */
  known(name: string, sender: Identity): Namespace | undefined {
    const { view } = this;
    if (view === null || view.rows.length === 0) return undefined;
    const space = name === '' ? DEFAULT_NAMESPACE : namespaceNamed(view, name);
    return space && sees(view.users, ownerOf(sender), space) ? space : undefined;
  }

  /** Waits at most `timeoutMs` for the first view, and a moment for a new namespace. */
  async awaited(name: string, sender: Identity, timeoutMs: number): Promise<Namespace> {
    for (const beganMs = clock.now(); ; await sleep(LOOK_MS)) {
      const space = this.known(name, sender);
      if (space !== undefined) return space;
      const hasView = this.known('', sender) !== undefined;
      const mostMs = hasView ? Math.min(timeoutMs, NAMESPACE_MS) : timeoutMs;
      if (clock.now() + LOOK_MS - beganMs < mostMs) continue;
      if (!hasView) {
        throw KvsError.ofCode(
          Code.Unavailable,
          'this server is waiting for the view leader to set up the cluster',
        );
      }
      const isTenant = !seesAll(this.view!.users, ownerOf(sender));
      const error = unknownNamespace(name, isTenant);
      if (isTenant)
        this.audit?.refuse(sender, 'OpenNamespace', serviceError(Code.NotAllowed, error.message));
      throw error;
    }
  }
}
