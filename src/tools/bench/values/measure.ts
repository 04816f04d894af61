import { setTimeout as pause } from 'node:timers/promises';

import { plural } from '../../../cli/output.js';
import { type Mix, VALUE_BYTES } from '../../../cli/workload/mix.js';
import type { Figure } from '../figures.js';
import { type KvsSystem, startKvs } from '../kvs.js';
import { occasionOf } from '../machine.js';
import { writePage } from '../page.js';
import { startEtcd, startValkey } from '../peers.js';
import { inTurns, measureLoads, RECORDS, type Settings, withSurroundings } from '../runner.js';
import type { DiskSystem, Load, Side, System } from '../scenario.js';
import { SCAN, WRITE } from '../scenarios.js';
import { CACHES } from './caches.js';
import { saveRow, tableOf } from './page.js';
import {
  CALLERS,
  type Compared,
  LEFT_PERCENT,
  lineOf,
  LIVE_BYTES,
  OVERWRITES,
  SCANNED_RECORDS,
  SIZES,
} from './rows.js';
import { diskBytes, untilIdle, usedBy } from './usage.js';

const KVS: Side = { name: 'kvs' };
const CACHE_RECORDS = 100_000;
/** Part of the warm-up that a further workload gets, because most code is compiled by then. */
const FURTHER_WARM_UP = 0.25;
const SPACE = { deadlineMs: 300_000, pollMs: 1000 } as const;
/** After the writes of this size, everything is deleted. */
const LAST_SIZE = '64KiB';

export interface ValuesOptions extends Settings {
  /** Some of `PARTS`. */
  readonly only: readonly string[];
  readonly save?: boolean;
}

type SizedLoad = Load & { readonly records: number };

/** Prints each row when it is known, and the table at the end. Returns false if a part failed. */
export async function measureValues(
  options: ValuesOptions,
  docs: string,
  say: (line: string) => void,
): Promise<boolean> {
  const run = new Run(options, docs, say);
  await withSurroundings(async (surroundings) => {
    const sizes = Object.entries(SIZES).filter(([name]) => options.only.includes(name));
    if (sizes.length > 0) await run.writes(await startKvs(KVS, surroundings), sizes);
    if (options.only.includes('scan')) await run.attempt('scan', () => run.scans());
    const caches = CACHES.filter(({ name }) => options.only.includes(name));
    if (caches.length > 0) await run.attempt('caches', () => run.caches(caches));
    await run.freeing;
  });
  say(`\n${tableOf(run.rows)}`);
  return !run.hasFailed;
}

class Run {
  readonly rows: Record<string, Compared> = {};
  hasFailed = false;
  /** Stops the cluster of the writes when its space is back. Other parts run meanwhile. */
  freeing: Promise<void> = Promise.resolve();
  /** The most space that each system took after a pass. */
  private readonly peaks = new Map<DiskSystem, number>();

  constructor(
    private readonly options: ValuesOptions,
    private readonly docs: string,
    private readonly say: (line: string) => void,
  ) {}

  /** Reports a failure, so that the other parts still run. */
  async attempt(part: string, work: () => Promise<void>): Promise<void> {
    try {
      await work();
    } catch (error) {
      this.say(`FAILED: ${part}: ${(error as Error).message}`);
      this.hasFailed = true;
    }
  }

  /** One kvs serves all sizes, because its code is compiled by then. Each size has a new etcd. */
  async writes(kvs: KvsSystem, sizes: readonly [string, number][]): Promise<void> {
    let seconds = this.options.warmUp;
    for (const [name, valueBytes] of sizes) {
      const load = this.loadOf(
        { ...WRITE, name, valueBytes },
        valueBytes === VALUE_BYTES ? RECORDS : Infinity,
      );
      await this.attempt(name, () =>
        withSurroundings(async (surroundings) => {
          const etcd = await startEtcd(surroundings);
          await kvs.clear();
          if (seconds > 0) await kvs.load({ ...load, seconds, leadSeconds: 0 });
          seconds = 0;
          await this.overwrites(kvs, etcd, load);
          if (name === LAST_SIZE) await this.deleteAll(kvs, etcd);
        }),
      );
    }
    this.freeing = this.freeing.then(() => kvs.cluster.killAll());
  }

  scans(): Promise<void> {
    return withSurroundings(async (surroundings) => {
      const [kvs, etcd] = [await startKvs(KVS, surroundings), await startEtcd(surroundings)];
      const records = Math.min(SCANNED_RECORDS, this.options.records ?? Infinity);
      await kvs.fill(SCAN, records);
      await etcd.fill(SCAN, records);
      await untilIdle(etcd);
      await etcd.cluster.stop();
      for (const member of etcd.cluster.members) member.start();
      await etcd.cluster.leader();
      await Promise.all([kvs, etcd].map(untilIdle));
      const load = { name: 'scan', mix: SCAN, inFlight: CALLERS, records };
      await this.compare(load, { kvs, peer: etcd, as: 'etcd' }, 'serverMicroseconds', this.options);
    });
  }

  caches(mixes: readonly Mix[]): Promise<void> {
    return withSurroundings(async (surroundings) => {
      const [peer, kvs] = [await startValkey(surroundings), await startKvs(KVS, surroundings)];
      for (const mix of mixes) {
        const load = this.loadOf(mix, CACHE_RECORDS);
        const warmUp = this.options.warmUp * (mix === mixes[0] ? 1 : FURTHER_WARM_UP);
        await this.attempt(mix.name, async () => {
          await kvs.clear();
          for (const system of [kvs, peer]) await system.fill(mix, load.records);
          await this.compare(load, { kvs, peer, as: 'valkey' }, 'perSecond', {
            ...this.options,
            warmUp,
          });
        });
      }
    });
  }

  private loadOf(mix: Mix, mostRecords: number): SizedLoad {
    const fitting = Math.floor(LIVE_BYTES / mix.valueBytes);
    const records = Math.min(fitting, mostRecords, this.options.records ?? Infinity);
    return { name: mix.name, mix, inFlight: CALLERS, records };
  }

  /** Keeps one figure of a timed load on two systems that are filled. */
  private async compare(
    load: SizedLoad,
    { kvs, peer, as }: { kvs: System; peer: System; as: 'etcd' | 'valkey' },
    figure: Figure,
    settings: Settings,
  ): Promise<void> {
    const filled = { fill: () => Promise.resolve() };
    const all = [
      { side: KVS, system: { ...kvs, ...filled } },
      { side: { name: 'peer', peer: as }, system: { ...peer, ...filled } },
    ];
    const row = { kvs: [] as number[], peer: [] as number[] };
    await measureLoads(all, [load], settings, ({ side, figures }, error) => {
      if (error !== '') throw new Error(`${side}: ${error}`);
      row[side as keyof typeof row].push(figures[figure]!);
    });
    this.keep(load.name, row, peer);
  }

  private async overwrites(kvs: DiskSystem, etcd: DiskSystem, load: SizedLoad): Promise<void> {
    const { name, mix, records } = load;
    const liveBytes = records * (mix.keyBytes + mix.valueBytes);
    const sides = [];
    for (const system of [kvs, etcd]) {
      await system.fill(mix, records);
      await this.passes(system, load, 1);
      sides.push({ system, used: usedBy(system), cpu: [] as number[], written: [] as number[] });
    }
    for (const [, side] of inTurns(sides, this.options.rounds)) {
      // Counts from the end of the former turn, so that no delayed work is left out.
      const { system, used: before, cpu, written } = side;
      await this.passes(system, load, OVERWRITES);
      side.used = usedBy(system);
      cpu.push((1000 * (side.used.cpuMs - before.cpuMs)) / (OVERWRITES * records));
      const bytes = side.used.writtenBytes.map((after, at) => after - before.writtenBytes[at]!);
      written.push(Math.max(...bytes) / (OVERWRITES * liveBytes));
    }
    const [ours, theirs] = [sides[0]!, sides[1]!];
    this.keep(`cpu ${name}`, { kvs: ours.cpu, peer: theirs.cpu }, etcd);
    if (mix.valueBytes === VALUE_BYTES) return;
    this.keep(`written ${name}`, { kvs: ours.written, peer: theirs.written }, etcd);
    this.keep(
      `disk ${name}`,
      { kvs: [diskBytes(kvs) / liveBytes], peer: [diskBytes(etcd) / liveBytes] },
      etcd,
    );
  }

  private async passes(system: DiskSystem, load: SizedLoad, passes: number): Promise<void> {
    for (let pass = 0; pass < passes; pass += 1) {
      await system.overwrite(load);
      this.peaks.set(system, Math.max(this.peaks.get(system) ?? 0, diskBytes(system)));
    }
    await untilIdle(system);
  }

  /** Deletes all records, and sets `freeing`. */
  private async deleteAll(kvs: DiskSystem, etcd: DiskSystem): Promise<void> {
    const percentOf = (system: DiskSystem) => (100 * diskBytes(system)) / this.peaks.get(system)!;
    await etcd.clear();
    const peer = [percentOf(etcd)];
    await kvs.clear();
    const beganMs = performance.now();
    const waitedMs = (): number => performance.now() - beganMs;
    this.freeing = this.attempt('deleted', async () => {
      while (percentOf(kvs) >= LEFT_PERCENT && waitedMs() < SPACE.deadlineMs)
        await pause(SPACE.pollMs);
      const remark = `after ${Math.round(waitedMs() / 1000)} s`;
      this.keep('deleted', { kvs: [percentOf(kvs)], peer, remark }, etcd);
    });
  }

  private keep(name: string, row: Compared, { versions }: System): void {
    this.rows[name] = row;
    this.say(lineOf(name, row));
    if (this.options.save !== true) return;
    const occasion = `${plural(this.options.rounds, 'round')}, ${occasionOf(versions)}`;
    saveRow(this.docs, name, { ...row, occasion });
    writePage(this.docs);
  }
}
