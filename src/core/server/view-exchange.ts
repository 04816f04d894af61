import type { Epoch, Ordinal } from '../common/ids.js';
import type { ViewUpdate } from '../protocol/messages.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import { canFollow } from '../view/later-view.js';
import { applyDelta, type View } from '../view/view.js';
import type { CopyCheck } from '../integrity/copy-release.js';

/** Receives views, and sends the present one to servers that are behind. */
export class ViewExchange {
  /** Servers that were sent the current view, and when. */
  private readonly shown = new Map<Ordinal, { epoch: number; atMs: number }>();
  /** Servers with an older view: its epoch, and when that was first seen, monotonic ms. */
  private readonly behind = new Map<Ordinal, { epoch: Epoch; sinceMs: number }>();

  constructor(
    private readonly host: ReplicationContext,
    /** Newest view received. It is adopted when it is durable (V1). */
    public newest: View,
    private readonly copyCheck: CopyCheck,
  ) {}

  /** Logs a newer view, which is adopted when it is durable. `from`: 0 for the view leader. */
  onView(from: Ordinal, { view, delta }: ViewUpdate): void {
    const { host, newest } = this;
    // Only the view leader sends deltas.
    if (from !== 0 && view === null) return;
    const next = view ?? (delta === null ? null : applyDelta(newest, delta));
    if (next === null) {
      host.hastenReport();
      return;
    }
    if (next.epoch <= newest.epoch || !canFollow(next, newest, from)) return;
    this.newest = next;
    this.copyCheck.foresee(newest, next);
    // A whole view is large, and most epochs change a few logs.
    if (delta === null) host.outbox.persist({ type: 'view', view: next });
    else host.outbox.persist({ type: 'viewDelta', delta });
    host.outbox.sendAfter(host.self, { type: 'adopt', view: next });
  }

  /**
   * Call with the epoch of each beacon and answer. Sends the view to a server that stays behind,
   * because the view leader may have died before it had sent the view to all servers (V3).
   */
  onEpoch(from: Ordinal, epoch: Epoch): void {
    const { now, settings, view } = this.host;
    const known = this.behind.get(from);
    if (epoch >= view.epoch) this.behind.delete(from);
    else if (known?.epoch !== epoch) this.behind.set(from, { epoch, sinceMs: now });
    else if (now - known.sinceMs >= settings.resendMs) this.share(from);
  }

  /** See `ServerContext.shareView`. */
  share(to: Ordinal): void {
    const { now, settings, view } = this.host;
    const last = this.shown.get(to);
    if (last?.epoch === view.epoch && now - last.atMs < settings.resendMs) return;
    this.shown.set(to, { epoch: view.epoch, atMs: now });
    this.host.send(to, { type: 'viewUpdate', view, delta: null });
  }
}
