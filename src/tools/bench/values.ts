// Writes of large values: their CPU time, and what they write to the disk and leave on it.
import { setTimeout as pause } from 'node:timers/promises';

import { VALUE_BYTES } from '../../cli/workload/mix.js';
import { RECORDS } from './comparison.js';
import { startKvs } from './kvs.js';
import { WRITE } from './mixes.js';
import { startEtcd } from './peers.js';
import { ONLY, option, RECORDS_OPTION, type Runner, type Scenario } from './runner.js';
import type { DiskSystem, Load } from './system.js';
import { diskBytes, untilIdle, usedBy } from './usage.js';

export const CALLERS = 32;
/** Bytes of all values of a load. */
export const LIVE_BYTES = 64 * 2 ** 20;
/** In each round, the number of writes for each record. */
const OVERWRITES = 2;
/** After the writes of the last size, everything is deleted. */
const SIZES = { '128 B': VALUE_BYTES, '4 KiB': 4096, '16 KiB': 16_384, '64 KiB': 65_536 } as const;
/** The space is back when the disk holds less than this part of its peak. */
const SPACE = { percent: 5, deadlineMs: 300_000, pollMs: 1000 } as const;

type SizedLoad = Load & { readonly records: number };

interface Measured {
  readonly side: string;
  readonly system: DiskSystem;
  /** The most space that the system took after a pass. */
  peakBytes: number;
}

export const VALUES: Scenario<{ warmUp: number; records?: number }> = {
  title: 'Large values and disk space',
  options: [ONLY, option('--warm-up <seconds>', 'of kvs', Number, 8), RECORDS_OPTION],
  extentOf: () => `${OVERWRITES} writes for each record`,
  // One kvs serves all sizes, because its code is compiled by then. Each size has a new etcd.
  measure: (runner, { warmUp, records = Infinity, rounds }) =>
    runner.within(async (surroundings) => {
      const kvs = await startKvs({ name: 'kvs' }, surroundings);
      const loads = loadsOf(records).filter(({ name }) => runner.selects(name));
      for (const load of loads) {
        const measureLoad = (): Promise<void> =>
          runner.within(async (around) => {
            const etcd = await startEtcd(around);
            runner.uses(...etcd.versions);
            await kvs.clear();
            if (load === loads[0] && warmUp > 0) {
              await kvs.load({ ...load, seconds: warmUp, leadSeconds: 0 });
            }
            const both = Object.entries({ kvs, etcd }).map(([side, system]) => {
              return { side, system, peakBytes: 0 };
            });
            await overwrite(runner, both, load, rounds);
            if (load.mix.valueBytes === SIZES['64 KiB']) await deleteAll(runner, both);
          });
        await runner.attempt(load.name, measureLoad);
      }
    }),
};

function loadsOf(mostRecords: number): SizedLoad[] {
  return Object.entries(SIZES).map(([size, valueBytes]) => ({
    name: `writes of ${size}`,
    mix: { ...WRITE, valueBytes },
    inFlight: CALLERS,
    records: Math.min(valueBytes === VALUE_BYTES ? RECORDS : LIVE_BYTES / valueBytes, mostRecords),
  }));
}

async function overwrite(
  runner: Runner,
  both: readonly Measured[],
  load: SizedLoad,
  rounds: number,
): Promise<void> {
  const { name: row, mix, records } = load;
  const liveBytes = records * (mix.keyBytes + mix.valueBytes);
  // With small values, the disk shows the fixed sizes of files.
  const showsDisk = mix.valueBytes > VALUE_BYTES;
  const used = new Map<Measured, ReturnType<typeof usedBy>>();
  for (const one of both) {
    await one.system.fill(mix, records);
    await passes(one, load, 1);
    used.set(one, usedBy(one.system));
  }
  for (const [round, one] of runner.inTurns(both)) {
    // Counts from the end of the former turn, so that no delayed work is left out.
    const before = used.get(one)!;
    await passes(one, load, OVERWRITES);
    const after = usedBy(one.system);
    used.set(one, after);
    const written = after.writtenBytes.map((bytes, at) => bytes - before.writtenBytes[at]!);
    const figures = {
      serverMicroseconds: (1000 * (after.cpuMs - before.cpuMs)) / (OVERWRITES * records),
      ...(showsDisk && { writtenPerByte: Math.max(...written) / (OVERWRITES * liveBytes) }),
    };
    runner.add({ row, side: one.side, round, figures });
  }
  for (const { side, system } of showsDisk ? both : []) {
    const figures = { diskPerByte: diskBytes(system) / liveBytes };
    runner.add({ row, side, round: rounds, figures });
  }
}

async function passes(one: Measured, load: SizedLoad, count: number): Promise<void> {
  for (let pass = 0; pass < count; pass += 1) {
    await one.system.overwrite(load);
    one.peakBytes = Math.max(one.peakBytes, diskBytes(one.system));
  }
  await untilIdle(one.system);
}

/** Waits only for kvs, because the file of etcd does not shrink. */
async function deleteAll(runner: Runner, both: readonly Measured[]): Promise<void> {
  for (const { side, system, peakBytes } of both) {
    await system.clear();
    const beganMs = performance.now();
    const waitedMs = (): number => performance.now() - beganMs;
    const percent = (): number => (100 * diskBytes(system)) / peakBytes;
    const waits = side === 'kvs';
    const isDone = (): boolean => percent() < SPACE.percent || waitedMs() >= SPACE.deadlineMs;
    if (waits) while (!isDone()) await pause(SPACE.pollMs);
    const figures = { leftPercent: percent(), ...(waits && { seconds: waitedMs() / 1000 }) };
    runner.add({ row: 'all is deleted', side, round: 1, figures });
  }
}
