import type { HashedStore } from '../../../client/store/hashed-store.js';
import type { Key } from '../../../core/common/ids.js';
import { sleep } from '../../../runtime/clock.js';
import type { Call, History, Violation } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { Application } from '../library/application.js';
import { CLIENTS } from '../network.js';
import type { World } from '../world.js';
import { Recorder, type Wish } from './client.js';
import { get, type Playground, set, setr, write } from './workload.js';

const NODE = CLIENTS + 320;
/** The calls of a burst are this client and the next ones of the history. */
const FIRST_INDEX = 50;
const WRITES = 3;
/** Timeout of a call, in attempts. */
const ATTEMPTS = 12;

/**
 * Makes several writes of a key and a get at once, again and again. Their versions must show the
 * order of the calls (D8). The other checkers judge the calls, too.
 */
export function pipeline(world: World, history: History, random: Prng, play: Playground): void {
  const { clock, settings, watch } = world;
  const options = { failFast: random.chance(0.5) };
  const application = new Application(world, NODE, random.fork('process'), options);
  application.run(async () => {
    const recorder = new Recorder(world, history, await application.open<HashedStore>('default'));
    const timeoutMs = ATTEMPTS * settings.attemptMs;
    while (clock.now < settings.chaosMs) {
      const key = random.pick(play.keys);
      const burst = [...Array.from({ length: WRITES }, () => writeOf(key, random, play)), get(key)];
      const calls = burst.map((wish, at) => recorder.call(FIRST_INDEX + at, wish, timeoutMs));
      watch.violations.push(...checkOrder(await Promise.all(calls)));
      await sleep(random.between(50, 400));
    }
    await application.close();
  });
}

/** Returns a set, or a `setr` that also writes another key. */
function writeOf(key: Key, random: Prng, { keys, values }: Playground): Wish {
  if (random.chance(0.7)) return set(key, values.unique('p'));
  return setr(
    Array.from(new Set([random.pick(keys), key]), (one) => write(one, values.unique('p'))),
  );
}

function checkOrder(calls: readonly Call[]): Violation[] {
  // Another client may have deleted the key.
  const done = calls.filter((one) => one.outcome === 'ok' && (!one.isRead || one.result!.found));
  return done.flatMap((call, at) => {
    const last = done[at - 1];
    if (last === undefined || call.result!.version >= last.result!.version) return [];
    const what = `${call.describe()} took effect before the earlier call ${last.describe()}`;
    return { promise: 'D8', what, keys: call.keys };
  });
}
