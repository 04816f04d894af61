import { Lock } from '../../../client/ordered/lock.js';
import type { OrderedStore } from '../../../client/ordered/ordered-store.js';
import { hasCode } from '../../../client/store/retries.js';
import type { KeyRange } from '../../../core/common/ordered.js';
import { sleep } from '../../../runtime/clock.js';
import { toBytes } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { refusalIn } from '../library/application.js';
import type { OrderedCaller } from './ordered-caller.js';
import type { OrderedPlay } from './ordered-client.js';

const NAME = 'queue';
const QUEUE: KeyRange = { start: `lock/${NAME}/`, end: `lock/${NAME}0` };
/** The key that holders write. */
const GUARDED = 'guarded';
const TTL_MS = [300, 900];
/** Probability that the process dies while it waits for the lock or has it. */
const DIES = 0.1;

/**
 * Takes a lock again and again. Sometimes it dies as a waiter or a holder, or writes after its
 * lease has ended. The history gets every request that the library makes for the lock.
 */
export class LockContender {
  idle = false;
  private values = 0;

  constructor(
    /** Starts a process. */
    private readonly start: () => OrderedCaller,
    /** Number of clients that may have the lock at once. */
    private readonly holders: number,
    private readonly random: Prng,
    private readonly play: Pick<OrderedPlay, 'isCalm' | 'isOver'>,
  ) {
    this.live();
  }

  private live(): void {
    const { random, play } = this;
    const caller = this.start();
    const { application, world } = caller;
    caller.run(async (store) => {
      await caller.recordAll();
      while (!play.isOver()) {
        await sleep(random.between(0, 200));
        if (random.chance(DIES)) world.clock.after(random.between(0, 300), () => this.die(caller));
        await this.contend(caller, store).catch((error) => {
          if (!hasCode(error, 'LOCK_TIMEOUT')) refusalIn(error);
        });
      }
      await application.close();
      this.idle = true;
    });
  }

  /** A key that is left in the queue stays until its lease ends. */
  private die({ application }: OrderedCaller): void {
    if (!application.alive || this.play.isOver()) return;
    application.kill();
    this.live();
  }

  private async contend(caller: OrderedCaller, store: OrderedStore): Promise<void> {
    const { random, holders, play } = this;
    const { history, name: client } = caller;
    const value = (): Uint8Array => toBytes(`${client}.${++this.values}`);
    const timeoutMs = caller.timeoutMs(play.isCalm());
    const options = { ttlMs: random.pick(TTL_MS), waitMs: random.pick([300, 2000]), holders };
    const lock = await Lock.take(store, NAME, value(), { ...options, timeoutMs });
    const { token } = lock;
    history.queue.granted({ client, queue: QUEUE, holders, token, seen: history.seen });
    await Lock.during(lock, async () => {
      await sleep(random.pick([0, 20, 100, 300]));
      const put = { type: 'put', key: GUARDED, value: value(), lease: 0 } as const;
      await store.transact({ success: [put] }, { under: lock, timeoutMs });
    });
  }
}
