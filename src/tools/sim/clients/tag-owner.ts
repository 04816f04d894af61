import type { HashedStore } from '../../../client/store/hashed-store.js';
import type { BucketId, Key } from '../../../core/common/ids.js';
import { isOfBucket } from '../../../core/common/operation-kinds.js';
import { isInRange, type KeyRange } from '../../../core/common/ordered.js';
import { justAfter } from '../../../core/records/scan-pages.js';
import { bucketInPool } from '../../../core/view/key-location.js';
import { sleep } from '../../../runtime/clock.js';
import { toBytes, toText, type Violation } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { Application, refusalIn } from '../library/application.js';
import { CLIENTS } from '../network.js';
import type { World } from '../world.js';
import { some } from './workload.js';

const NODE = CLIENTS + 260;
/** Ends of keys with the tag `own`, and with them those that only look alike. */
const TAGGED = ['{own}', '{own}a', '{own}b', '{own}c', '{own}{x}'];
const KEYS = [...TAGGED, '{own', '{own2}a', '{x}{own}', '{}{own}a', '{}{own}b', '{}{own}c'];
/** Ends of prefixes. Those that begin with `{own}` have a whole tag. */
const PREFIXES = ['{own}', '{own}', '{own}{', '{own', '{', '{}{own}', ''];

/**
 * The only writer of keys with hash tags, which it scans, counts and clears with the library. Each
 * answer must be complete, and within a tag only its bucket may be asked (D1).
 */
export class TagOwner {
  readonly violations: Violation[] = [];
  idle = false;
  private store!: HashedStore;
  /** Beginning of the present keys. A write whose outcome is unknown leaves them behind. */
  private head = 't0/';
  private values = new Map<Key, string>();
  private writes = 0;
  /** The only bucket that the present call may ask; null: any. */
  private only: BucketId | null = null;

  constructor(
    private readonly world: World,
    private readonly random: Prng,
    isOver: () => boolean,
  ) {
    const application = new Application(world, NODE, random.fork('process'));
    application.run(async () => {
      this.store = await application.open('default');
      await application.observe(({ kind, bucket }) => {
        const isStray = isOfBucket(kind) && this.only !== null && bucket !== this.only;
        if (isStray) this.violated(`bucket ${bucket} was asked for a tag of bucket ${this.only}`);
        return () => undefined;
      });
      while (!isOver()) {
        await sleep(random.between(0, 8) * world.settings.thinkMs);
        await this.act().catch(refusalIn);
      }
      this.idle = true;
      await application.close();
    });
  }

  private async act(): Promise<void> {
    const { random, head, values, world } = this;
    const end = random.pick(PREFIXES);
    const isTagged = end.startsWith('{own}');
    const start = head + end + (isTagged ? random.pick(['', '', 'b']) : '');
    const range = { start, end: justAfter(head + end) };
    const keys = Array.from(values.keys()).filter((key) => isInRange(key, range));
    const draw = random.real();
    this.only = isTagged ? bucketInPool('own', world.settings.view) : null;
    if (draw < 0.35) await this.change(() => this.write());
    else if (draw < 0.45) await this.change(() => this.clear(range, keys));
    else if (draw < 0.8) await this.scan(range, keys.toSorted());
    else {
      const count = await this.store.count(range, this.options);
      if (count !== keys.length) this.violated(`a count found ${count} of ${keys.length} keys`);
    }
  }

  private get options(): { timeoutMs: number } {
    return { timeoutMs: 4 * this.world.settings.attemptMs };
  }

  private async change(work: () => Promise<void>): Promise<void> {
    this.writes += 1;
    await work().catch((error) => {
      [this.head, this.values] = [`t${this.writes}/`, new Map()];
      throw error;
    });
  }

  private async write(): Promise<void> {
    const { random, head } = this;
    const ends = some(random, random.chance(0.5) ? TAGGED : KEYS, 4);
    const value = `tag:${this.writes}`;
    const writes = ends.map((end) => ({ key: head + end, value: toBytes(value) }));
    await this.store.setr(writes, this.options);
    for (const { key } of writes) this.values.set(key, value);
  }

  private async clear(range: KeyRange, keys: readonly Key[]): Promise<void> {
    let count = 0;
    await this.store.clear(range, this.options, (deleted) => (count += deleted));
    if (count !== keys.length) this.violated(`a clear counted ${count} of ${keys.length} keys`);
    for (const key of keys) this.values.delete(key);
  }

  /** Scans a few keys at a time, and continues with the cursor. */
  private async scan(range: KeyRange, keys: readonly Key[]): Promise<void> {
    const { random } = this;
    const options = { ...this.options, reverse: random.chance(0.5), limit: random.whole(1, 6) };
    const found: string[] = [];
    for (let [cursor, hasMore] = ['', true]; hasMore;) {
      const pages = this.store.scan(range, { ...options, cursor });
      while (!pages.position.isDone) {
        for (const { key, value } of await pages.fetch()) {
          found.push(`${key}=${toText(value)}`);
          cursor = pages.position.cursorAfter(key);
        }
      }
      pages.finish?.();
      hasMore = pages.position.hasMore;
    }
    const wanted = keys.map((key) => `${key}=${this.values.get(key)}`);
    if (options.reverse) wanted.reverse();
    if (found.join() !== wanted.join()) this.violated(`a scan found [${found}], not [${wanted}]`);
  }

  private violated(what: string): void {
    if (this.violations.length === 0) this.violations.push({ promise: 'D1', what, keys: [] });
  }
}
