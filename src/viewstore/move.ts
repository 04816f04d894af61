import { randomInt } from 'node:crypto';

import { nextMoveStep } from '../core/election/move.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { ViewStore } from './port.js';
import { decodeRecord, encodeRecord, FULL_RECORD_BYTES } from './record-codec.js';

const CALL_MS = 10_000;
/** Each epoch of a view leader that still runs on the former store costs one more step. */
const MOST_STEPS = 100;

/**
 * Moves a cluster's view to another store. Resolves to false if it is there already. After any
 * failure or crash, the same call resumes the move. Throws KvsError.
 */
export async function moveView(
  from: ViewStore,
  to: ViewStore,
  isShared: boolean,
): Promise<boolean> {
  for (let steps = 0; steps < MOST_STEPS; steps += 1) {
    // In this order, a fence of another process is never read without its mark.
    const [former, next] = [await placeOf(from), await placeOf(to)];
    const step = nextMoveStep(former, next, randomInt(1, 2 ** 32));
    if (step.kind === 'done') return steps > 0;
    if (step.kind === 'refused') throw refusal(step.why, step.hint);
    const bytes = encodeRecord(step.record);
    if (step.kind !== 'fence') {
      await to.write(next.version, bytes, AbortSignal.timeout(CALL_MS));
      continue;
    }
    if (isShared && bytes.length > FULL_RECORD_BYTES) {
      const why = `it has ${bytes.length} bytes; ${to.name} accepts at most ${FULL_RECORD_BYTES}`;
      throw refusal(why, 'remove users or permissions');
    }
    await from.write(former.version, bytes, AbortSignal.timeout(CALL_MS));
  }
  throw refusal(
    `it keeps changing in ${from.name}`,
    'stop the view leaders that use that store, and try again',
  );
}

async function placeOf(store: ViewStore) {
  const { name } = store;
  return { name, ...decodeRecord(await store.read(AbortSignal.timeout(CALL_MS)), name) };
}

function refusal(why: string, hint: string): KvsError {
  return KvsError.ofProcess(
    'MOVE_REFUSED',
    `the cluster's configuration was not moved: ${why}`,
    hint,
  );
}
