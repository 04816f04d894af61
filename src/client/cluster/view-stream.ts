import { applyDelta } from '../../core/view/view.js';
import { backoffMs } from '../../runtime/backoff.js';
import { sleep } from '../../runtime/clock.js';
import type { Monitor } from '../../transport/discovery/leader-finder.js';
import { type CallError, STANDBY, STATUS } from '../../transport/grpc/call-error.js';
import { viewUpdateFromWire } from '../../wire/convert-view.js';
import { LeaderServiceService, type WatchViewResponse } from '../../wire/gen/kvs/v1/leader.js';
import type { Contacts } from './contacts.js';
import type { ClusterIdentity } from './identity.js';
import type { ViewCache } from './view-cache.js';
import type { ViewRequests } from './view-requests.js';

/** Longest interval at which a client that knows only servers requests a new view, ms. */
const POLL_MS = 5000;
/**
 * Pause before the next stream: usually, and while a standby may take over, ms. It doubles up to
 * `POLL_MS` while streams bring no view, because all clients lose theirs together.
 */
const RETRY_MS = 500;
const TAKEOVER_RETRY_MS = 50;
/** Pause after the view leader had no capacity. Meanwhile servers' answers reveal new views, ms. */
const FULL_RETRY_MS = 60_000;

/** Receives the views that the active view leader sends. */
export class ViewStream {
  private monitor: Monitor | null = null;
  private isStarted = false;
  /** Number of streams that have closed since one brought a view. */
  private failures = 0;
  private hasFollowed = false;
  private stopFollowing: () => void = () => undefined;

  constructor(
    private readonly cache: ViewCache,
    private readonly contacts: Contacts,
    private readonly identity: ClusterIdentity,
    private readonly requests: ViewRequests,
  ) {}

  /** Has an effect once. `onEnd` is called whenever a stream has closed, or none could begin. */
  start(onEnd: () => void): void {
    if (this.isStarted || this.contacts.leaders.length === 0) return;
    this.isStarted = true;
    void this.follow(onEnd);
  }

  /** Checks now whether another view leader has taken over. */
  hurry(): void {
    this.monitor?.hurry();
  }

  stop(): void {
    this.stopFollowing();
  }

  /** Subscribes to the active view leader, and again when the stream closes, until `close`. */
  private async follow(onEnd: () => void): Promise<void> {
    for (let turn = 0; !this.cache.closed; turn += 1) {
      // Further connections would add to the load of a view leader to which all clients return.
      const patienceMs = this.hasFollowed ? 2 * POLL_MS : undefined;
      const address = await this.contacts.finder.find('active', POLL_MS, patienceMs);
      if (this.cache.closed) return;
      let pauseMs = this.contacts.finder.isShared ? 0 : POLL_MS / this.contacts.leaders.length;
      if (address === null) void this.requests.fetch(turn);
      else pauseMs = await this.watchAt(address);
      onEnd();
      await sleep(backoffMs(0, { least: pauseMs, most: pauseMs }), { ref: false });
    }
  }

  /** Takes views from one stream. Resolves to the pause before the next one when it has closed. */
  private watchAt(address: string): Promise<number> {
    const { finder } = this.contacts;
    const { clusterId } = this.cache;
    return new Promise((resolve) => {
      const call = finder.channelTo(address).stream(
        LeaderServiceService.watchView,
        { clusterId, isPinged: true },
        {
          onMessage: (response) => this.onUpdate(address, response),
          onEnd: (error) => {
            monitor.stop();
            resolve(this.onStreamEnd(address, error));
          },
        },
      );
      call.write({});
      const monitor = finder.monitor(address, () => call.cancel());
      this.monitor = monitor;
      this.stopFollowing = () => call.cancel();
    });
  }

  private onUpdate(address: string, { update: sent }: WatchViewResponse): void {
    const update =
      sent === undefined ? null : this.requests.read(address, () => viewUpdateFromWire(sent));
    if (update === null) return;
    this.failures = 0;
    this.hasFollowed = true;
    const next =
      update.view ??
      (this.cache.view && update.delta ? applyDelta(this.cache.view, update.delta) : null);
    if (next !== null) this.cache.take(next);
    this.identity.recheck();
  }

  /** Returns the pause before the next stream of views, ms. */
  private onStreamEnd(address: string, error: CallError | null): number {
    if (error === null || this.cache.closed) return RETRY_MS;
    this.contacts.finder.onFailure(address, error);
    if (error.errorCode === 'OVERLOADED') {
      this.contacts.finder.release(address);
      return FULL_RETRY_MS;
    }
    if (
      error.status === STATUS.FAILED_PRECONDITION &&
      this.identity.foreignIn(error, address) === null
    ) {
      // The address is a server, which has a view but sends no updates.
      void this.requests.fromServer(address);
      return POLL_MS / this.contacts.leaders.length;
    }
    const isGone = error.refusal === '' ? error.denial() === null : error.refusal === STANDBY;
    const leastMs = this.contacts.finder.isShared && isGone ? TAKEOVER_RETRY_MS : RETRY_MS;
    return Math.min(POLL_MS, leastMs * 2 ** this.failures++);
  }
}
