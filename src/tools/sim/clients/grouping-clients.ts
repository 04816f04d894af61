import type { HashedStore } from '../../../client/store/hashed-store.js';
import { bucketInPool } from '../../../core/view/key-location.js';
import type { Key } from '../../../core/common/ids.js';
import { ConditionKind } from '../../../core/common/operation.js';
import { sleep } from '../../../runtime/clock.js';
import type { History } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { Application, calmTimeoutMs } from '../library/application.js';
import { CLIENTS } from '../network.js';
import type { Settings } from '../settings.js';
import type { World } from '../world.js';
import { Recorder } from './client.js';
import { getr, type Playground, setr, some, write } from './workload.js';

const NODE = CLIENTS + 330;
/** The calls of the bursts are this client and the next ones of the history. */
const FIRST_INDEX = 60;
const APPLICATIONS = 3;
const CALLS = 3;
const KEYS_OF_BUCKET = 6;
const EVERY_MS = 500;
/** Timeout of a call, in attempts. */
const ATTEMPTS = 12;

/** Returns keys of the first bucket, and then as many of the last one; none if there is one log. */
export function pairedKeys({ view, servers }: Settings): Key[] {
  if (view.bucketCount === 1 || servers === 1) return [];
  return [0, view.bucketCount - 1].flatMap((bucket) => {
    const keys: Key[] = [];
    for (let at = 0; keys.length < KEYS_OF_BUCKET; at += 1) {
      if (bucketInPool(`pair${at}`, view) === bucket) keys.push(`pair${at}`);
    }
    return keys;
  });
}

/**
 * Makes transactions between the same two buckets at the same instants, so that they form groups in
 * which some members commit, some are refused and some leave.
 */
export function formGroups(world: World, history: History, drawn: Prng, play: Playground): void {
  const { clock, settings } = world;
  const { paired = [], values } = play;
  const sides = [paired.slice(0, KEYS_OF_BUCKET), paired.slice(KEYS_OF_BUCKET)];
  const timeoutMs = ATTEMPTS * settings.attemptMs;
  for (let number = 0; number < APPLICATIONS; number += 1) {
    const random = drawn.fork(`application ${number}`);
    const index = FIRST_INDEX + number * CALLS;
    const writeOf = (key: Key) => {
      const value = random.chance(0.1) ? null : values.unique('g');
      return write(key, value, random.chance(0.15) ? ConditionKind.IfAbsent : ConditionKind.None);
    };
    const application = new Application(world, NODE + number, random.fork('process'), {});
    application.run(async () => {
      const recorder = new Recorder(world, history, await application.open<HashedStore>('default'));
      while (clock.now < settings.chaosMs - EVERY_MS) {
        await sleep(EVERY_MS - (clock.now % EVERY_MS));
        const ordered = random.chance(0.2) ? sides.toReversed() : sides;
        const [near, far] = ordered.map((keys) => some(random, keys, CALLS));
        const burst = near!.map((key, at) => setr([key, far![at]!].map(writeOf)));
        await Promise.all(burst.map((wish, at) => recorder.call(index + at, wish, timeoutMs)));
        // The burst may have outlasted the faults. Then the read must be answered.
        const readMs = clock.now > settings.chaosMs ? calmTimeoutMs(world) : timeoutMs;
        if (number === 0) await recorder.call(index, getr(paired), readMs);
      }
      await application.close();
    });
  }
}
