// R1: no message that passes the decoder fails an assertion, however wrong its fields are.
import { expect, test } from '@jest/globals';

import { Prng } from '../../../src/tools/checkers/prng.js';
import { ASSERTION } from '../../../src/tools/sim/assertions.js';
import { codecOf } from '../../../src/tools/sim/codec.js';
import { LeaderProcess } from '../../../src/tools/sim/leader-process.js';
import { run } from '../../../src/tools/sim/run.js';
import { together, wrap } from '../../../src/tools/sim/sabotage/patch.js';
import type { Sabotage } from '../../../src/tools/sim/sabotage/sabotage.js';
import { ServerProcess } from '../../../src/tools/sim/server-process.js';
import { WireError } from '../../../src/wire/binary.js';

const WIRE = codecOf({ wireBytes: true });
/** Most forged messages of one type in a run, so that frequent types do not stop the cluster. */
const MOST_OF_A_TYPE = 20;

/** Returns a copy in which one number or boolean is wrong. */
function changed<Message extends object>(message: Message, random: Prng): Message {
  const fields = Object.entries(message).filter(([, one]) => /number|boolean/.test(typeof one));
  if (fields.length === 0) return message;
  const [name, value] = random.pick(fields);
  const numbers = [0, 1, 2, Math.max(0, value - 1), value + 1, value + 1000, 2 ** 31 - 1];
  const wrong = typeof value === 'boolean' ? !value : random.pick(numbers);
  return Object.assign(Object.create(Object.getPrototypeOf(message)), message, { [name]: wrong });
}

/** Delivers a changed copy before some messages to servers and view leaders. */
function forgery(random: Prng, counts: Map<string, number>): Sabotage {
  function forge<Message extends { readonly type: string }>(
    message: Message,
    deliver: (forged: Message) => void,
  ): void {
    const count = counts.get(message.type) ?? 0;
    if (count >= MOST_OF_A_TYPE || !random.chance(0.1)) return;
    counts.set(message.type, count + 1);
    try {
      deliver(changed(message, random));
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
    }
  }
  const install = () =>
    together(
      wrap(ServerProcess.prototype, 'receive', (original, _, [from, message, start]) => {
        forge(message, (forged) => original(from, WIRE.peer(forged), start));
        original(from, message, start);
      }),
      wrap(LeaderProcess.prototype, 'receive', (original, _, [from, message]) => {
        forge(message, (forged) => original(from, WIRE.leader(forged)));
        original(from, message);
      }),
    );
  return { name: 'forgery', breaks: 'every promise but R1', install };
}

test.each([3, 4])('forged messages end no process in seed %d', async (seed) => {
  const counts = new Map<string, number>();
  const { violations } = await run(seed, forgery(new Prng(seed), counts), { causal: seed % 2 });
  expect(violations.filter(({ promise }) => [ASSERTION, 'bug'].includes(promise))).toEqual([]);
  expect(counts.size).toBeGreaterThan(0);
});
