import { EventEmitter } from 'node:events';

import { Code } from '../core/common/codes.js';
import { isUp } from '../core/view/view.js';
import { sleep } from '../runtime/clock.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { ViewSource } from './view-source.js';

/** Pause between two attempts to reach the cluster, ms. */
const AGAIN_MS = 250;
/** Servers that are probed at once. */
const PROBES = 4;

/** Emits the `ClientEvents`. It probes servers only while there are listeners for them. */
export class ConnectionEvents extends EventEmitter {
  private isConnected: boolean;
  private isChecking = false;
  private isStopped = false;

  constructor(private readonly views: ViewSource) {
    super();
    this.isConnected = views.view !== null;
    views.onDoubt = () => this.check();
  }

  /** Tries to get the first view, until that succeeds. */
  async connect(): Promise<void> {
    this.isChecking = true;
    while (!this.isStopped && !(await this.views.current(0).then(Boolean, () => false))) {
      await sleep(AGAIN_MS, { ref: false });
    }
    this.isChecking = false;
    this.report(true);
  }

  /** Call when the cluster may be unreachable. */
  check(): void {
    if (!this.isChecking) void this.probe();
  }

  stop(): void {
    this.isStopped = true;
  }

  private async probe(): Promise<void> {
    this.isChecking = true;
    try {
      while (!this.isStopped && this.listenerCount('connect') + this.listenerCount('disconnect')) {
        this.report(await this.isAnswered());
        if (this.isConnected) return;
        await sleep(AGAIN_MS, { ref: false });
        // The servers may return at other addresses.
        this.views.doubt();
      }
    } finally {
      this.isChecking = false;
    }
  }

  private async isAnswered(): Promise<boolean> {
    const { views } = this;
    const { view, gateways } = views;
    const up = Array.from(view?.members.values() ?? []).filter((one) => isUp(view!, one.ordinal));
    const left = gateways.length > 0 ? [...gateways] : up.map(({ address }) => address);
    while (left.length > 0) {
      const answers = await Promise.all(left.splice(0, PROBES).map((one) => views.answers(one)));
      if (answers.includes(true)) return true;
    }
    return false;
  }

  private report(isConnected: boolean): void {
    if (isConnected === this.isConnected || this.isStopped) return;
    this.isConnected = isConnected;
    if (isConnected) this.emit('connect');
    else this.emit('disconnect', KvsError.ofCode(Code.Unavailable, 'no server answers'));
  }
}
