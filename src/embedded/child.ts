import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';

import { clock } from '../runtime/clock.js';

/** A child process that can be signalled, stopped and killed. A subclass starts it. */
export abstract class Child {
  protected child: ChildProcess | null = null;
  /** Time after which `stop` kills the process. */
  protected abstract readonly stopMs: number;

  get alive(): boolean {
    const { child } = this;
    return child !== null && child.exitCode === null && child.signalCode === null;
  }

  get pid(): number {
    return this.child?.pid ?? 0;
  }

  /** Null while it runs, and after a signal has killed it. */
  get exitCode(): number | null {
    return this.child?.exitCode ?? null;
  }

  signal(signal: NodeJS.Signals): void {
    if (this.alive) this.child?.kill(signal);
  }

  /** Asks the process to stop. Resolves to its exit code, or null if it had to be killed. */
  async stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<number | null> {
    const { child } = this;
    if (child === null) return null;
    if (this.alive) {
      const timer = clock.setTimeout(() => child.kill('SIGKILL'), this.stopMs);
      child.kill(signal);
      await once(child, 'exit');
      clock.clear(timer);
    }
    return child.exitCode;
  }

  /** Kills the process without warning, as a crash does. */
  async kill(): Promise<void> {
    await this.stop('SIGKILL');
  }

  /** Lets this process exit while the child continues. */
  release(): void {
    this.child?.unref();
  }
}
