import type { Namespace, Range, Watch, WatchOptions } from '../../../src/client/index.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';

/** Follows a watch in the background. */
export class Follower {
  /** `key=value` or `key deleted`, in the order of arrival. */
  readonly seen: string[] = [];
  token = '';
  private readonly stop = new AbortController();
  private readonly running: Promise<void>;

  constructor(kvs: Namespace, selection: Range = {}, options: WatchOptions = {}) {
    const { signal } = this.stop;
    this.running = this.follow(kvs.watch(selection, { progressMs: 50, ...options, signal }));
  }

  /** Resolves when the watch has begun. */
  async begun(): Promise<this> {
    await waitFor('the first token', 20_000, () => this.token !== '');
    return this;
  }

  async end(): Promise<string[]> {
    this.stop.abort();
    await this.running;
    return this.seen;
  }

  private async follow(opening: Promise<Watch>): Promise<void> {
    const elements = await opening;
    this.token = elements.token;
    for await (const { changes, token } of elements) {
      for (const change of changes) {
        const key = change.key.toString();
        this.seen.push('deleted' in change ? `${key} deleted` : `${key}=${String(change.value)}`);
      }
      this.token = token;
    }
  }
}
