// The write amplification of one storage engine, which runs in this process.
import { randomBytes, randomInt } from 'node:crypto';
import { readFileSync } from 'node:fs';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';

import { count } from '../../../cli/output.js';
import { VALUE_BYTES } from '../../../cli/workload/mix.js';
import { DEFAULT_ENGINE_SETTINGS, Engine } from '../../../storage/engine/engine.js';
import { RECORDS_OPTION, type Scenario } from '../runner.js';
import { untilIdle } from '../usage.js';

const RECORDS = 2_000_000;
const BUCKETS = 2048;
/** Share of `RECORDS` that fills level 0 once. A shorter turn could end before any compaction. */
const OVERWRITTEN = 0.18;
const RATES = { 'at full speed': Infinity, 'at 2,000 per second': 2000 } as const;
/** The writer waits for the engine when this much is in memory. */
const OVERLAY_BYTES = 8 * 2 ** 20;
const PAUSE_MS = 20;

export const OVERWRITES: Scenario<{ records?: number }> = {
  title: 'Write amplification',
  rounds: 1,
  options: [RECORDS_OPTION],
  extentOf: ({ records = RECORDS }) => `${count(Math.round(OVERWRITTEN * records))} overwrites`,
  measure: (runner, { records = RECORDS }) =>
    runner.within(async ({ directory, defer }) => {
      // `settled` rejects after a failure.
      const ports = { onFatal: () => undefined };
      const engine = await Engine.open(directory, DEFAULT_ENGINE_SETTINGS, ports);
      defer(() => engine.close());
      const write = writerOf(engine);
      await write(records, Infinity, (at) => at);
      const writes = Math.round(OVERWRITTEN * records);
      for (const [round, [row, perSecond]] of runner.inTurns(Object.entries(RATES))) {
        const before = writtenBytes();
        await write(writes, perSecond, () => randomInt(records));
        const figures = { writtenPerWrite: (writtenBytes() - before) / writes };
        runner.add({ row, side: 'kvs', round, figures });
      }
    }),
};

/** Returns a function that writes records, and resolves when their compactions have ended. */
function writerOf(engine: Engine) {
  const noise = randomBytes(16 * 2 ** 20);
  let version = 0;
  return async (writes: number, perSecond: number, recordAt: (at: number) => number) => {
    const beganMs = performance.now();
    for (let at = 0; at < writes; at += 1) {
      if (performance.now() < beganMs + (1000 * at) / perSecond) await pause(PAUSE_MS);
      const [record, start] = [recordAt(at), randomInt(noise.length - VALUE_BYTES)];
      const key = `key${String(record).padStart(13, '0')}`;
      const value = noise.subarray(start, start + VALUE_BYTES);
      engine.put(record % BUCKETS, { key, value, version: ++version });
      if (engine.overlayBytes >= OVERLAY_BYTES) await engine.settled();
    }
    await engine.settled();
    await untilIdle({ pids: () => [process.pid] });
  };
}

function writtenBytes(): number {
  return Number(/^wchar: (\d+)/m.exec(readFileSync('/proc/self/io', 'utf8'))![1]);
}
