import { EventEmitter } from 'node:events';

import { Code } from '../core/common/codes.js';
import { retryUntil } from '../runtime/backoff.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { Router } from './router.js';
import type { ViewSource } from './view-source.js';

/** Pause between two attempts to reach the cluster. */
const BACKOFF_MS = { least: 100, most: 300 } as const;
const SILENT = 'no server answers';

/**
 * Finds out whether the cluster can be reached, and emits the `ClientEvents`. It probes servers
 * only while there are listeners for them, or calls fail fast.
 */
export class ConnectionEvents extends EventEmitter {
  /** See `ConnectOptions.failFast`. */
  failsFast = false;
  /** Why calls fail at once; null while they do not. */
  outage: KvsError | null = null;
  private isConnected: boolean;
  private isChecking = false;
  private isStopped = false;

  constructor(
    private readonly views: ViewSource,
    private readonly router: Router,
  ) {
    super();
    this.isConnected = views.view !== null;
    views.onRevalidate = () => this.check();
  }

  /** Tries to get the first view, until that succeeds. */
  connect(): Promise<void> {
    return this.repeat(async () => {
      try {
        await this.views.current(0);
      } catch (error) {
        if (this.failsFast && error instanceof KvsError) this.outage = error;
        return false;
      }
      this.report(true);
      return true;
    });
  }

  /** Call when the cluster may be unreachable. */
  check(): void {
    const isWanted = (): boolean =>
      !this.isStopped &&
      (this.failsFast || this.listenerCount('connect') + this.listenerCount('disconnect') > 0);
    if (this.isChecking || !isWanted()) return;
    void this.repeat(async () => {
      // The servers may return at other addresses.
      if (!this.isConnected) this.views.revalidate();
      const isAnswered = await this.router.routes.isAnswered(isWanted);
      if (isWanted()) this.report(isAnswered);
      return isAnswered || !isWanted();
    });
  }

  stop(): void {
    this.isStopped = true;
  }

  /** Runs `attempt` until it resolves to true. */
  private async repeat(attempt: () => Promise<boolean>): Promise<void> {
    this.isChecking = true;
    const isOver = async (): Promise<true | null> => this.isStopped || (await attempt()) || null;
    try {
      await retryUntil(Infinity, BACKOFF_MS, isOver, { ref: false });
    } finally {
      this.isChecking = false;
    }
  }

  private report(isConnected: boolean): void {
    if (isConnected === this.isConnected || this.isStopped) return;
    this.isConnected = isConnected;
    this.outage = null;
    if (isConnected) {
      this.emit('connect');
      return;
    }
    if (this.failsFast) {
      this.outage = KvsError.ofCode(Code.Unavailable, `${SILENT}, and failFast is set`);
      this.router.fail(this.outage.message);
    }
    this.emit('disconnect', KvsError.ofCode(Code.Unavailable, SILENT));
  }
}
