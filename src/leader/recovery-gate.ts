import { AddressChecks } from './address-checks.js';
import type { ViewRecovery } from '../core/view-leader/view-recovery.js';
import { NO_VIEW, type View } from '../core/view/view.js';
import type { OwnCluster } from '../transport/cluster-id.js';
import type { Logger } from '../transport/logger.js';
import { viewFromWire } from '../wire/convert-view.js';
import { PLAIN } from '../transport/security/credentials.js';
import type { RegisterRequest } from '../wire/gen/kvs/v1/leader.js';
import type { AppendOnlyStore } from '../viewstore/port.js';
import type { LeaderDriver } from './driver.js';

const NOT_FOUNDED =
  'the view leader has no view of this cluster; if it has lost its disk, start it with --recover';
const MOST_LOGGED = 1000;

/**
 * Replaces the view leader while its view is rebuilt from the servers' copies. Without a recovery
 * the view leader starts at once.
 */
export class RecoveryGate {
  driver: LeaderDriver | null = null;
  /** For people: what the recovery waits for. */
  waitsFor = 'the view leader waits for the servers to bring their views';
  /** Warnings that were logged, because servers repeat their registrations. */
  private readonly logged = new Set<string>();
  private finishing: Promise<LeaderDriver> | null = null;

  constructor(
    private readonly recovery: ViewRecovery | null,
    private readonly store: AppendOnlyStore,
    private readonly begin: (view: View | null) => LeaderDriver,
    private readonly log: Logger,
    recovered: View | null,
    readonly addresses = new AddressChecks(PLAIN),
  ) {
    if (recovery === null) this.driver = begin(recovered);
  }

  /** Why the view leader serves no clients; '' if it does. */
  get obstacle(): string {
    return this.driver?.lostView ?? this.waitsFor;
  }

  get cluster(): OwnCluster {
    const { clusterId: id, rows } = this.driver?.view ?? NO_VIEW;
    return { id, obstacle: this.obstacle || (rows.length === 0 ? NOT_FOUNDED : '') };
  }

  /** Logs a warning unless it was logged recently. */
  warn(what: string): void {
    if (this.logged.has(what)) return;
    if (this.logged.size >= MOST_LOGGED) this.logged.clear();
    this.logged.add(what);
    this.log.warn(what);
  }

  /** Takes the view of a registering server. Resolves to the view leader after the recovery. */
  async offer({ id, clusterId, view }: RegisterRequest): Promise<LeaderDriver | null> {
    if (this.recovery === null || this.finishing !== null) return this.finishing;
    const brought = view === undefined ? null : viewFromWire(view);
    const problem = this.recovery.offer({ id, clusterId, view: brought });
    if (problem !== '') this.warn(`server ${id} cannot help to recover the view: ${problem}`);
    const missing = this.recovery.missing();
    if (missing !== null && missing.length > 0) {
      this.waitsFor =
        `the view leader recovers its view and waits for ${missing.join(', ')}; ` +
        'if one is gone for good, start it with --recover-without ID';
      this.warn(this.waitsFor);
    }
    const result = this.recovery.result(Date.now());
    if (result === null) return null;
    this.finishing = this.finish(result);
    return this.finishing;
  }

  /** Stores the recovered view before it is sent to any process (V1). */
  private async finish(view: View): Promise<LeaderDriver> {
    await this.store.append(view);
    this.log.info({ epoch: view.epoch }, view.reason);
    this.driver = this.begin(view);
    return this.driver;
  }
}
