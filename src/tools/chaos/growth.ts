import { Buffer } from 'node:buffer';
import { execFileSync } from 'node:child_process';
import { randomBytes, randomInt } from 'node:crypto';
import { rm } from 'node:fs/promises';
import { setTimeout as pause } from 'node:timers/promises';

import { connect, type KvsClient, type Namespace } from '../../client/index.js';
import { MemberState } from '../../core/view/view.js';
import type { GetStatusResponse } from '../../wire/gen/kvs/v1/leader.js';
import { type Daemon, type LocalCluster, waitFor } from '../harness/local-cluster.js';
import { coverage } from './coverage.js';

const REPLICAS = 3;
const STEP_MS = 30 * 60_000;
const FAULT_EVERY_MS = 20_000;
/** Duration of the writes after a start with cold caches. */
const COLD_MS = 40_000;
/** Writes in flight while the capacity is measured, and the duration of that. */
const CAPACITY = { inFlight: 64, forMs: 10_000 } as const;
const LOAD_SHARE = 1 / 4;
/** Most records that may be copied for each one that has to be. */
const MOST_COPIED = 1.2;
/** In a calm join or drain, a copy must be missing for less than this share of the time. */
const MOST_SHORT = 0.02;
const NOISE_BYTES = 16 * 2 ** 20;

export const STEPS = [
  'cold-start',
  'join',
  'drain',
  'replace',
  'away',
  'rolling',
  'rough-join',
] as const;
/** Drains one of three servers, with faults. It leaves two copies, so it needs a run of its own. */
export const SHRINK = 'rough-shrink';
/** A restart repeats the read that a shrinking set waits for, so its faults must end. */
const SHRINK_FAULTS = 3;
type Step = (typeof STEPS)[number] | typeof SHRINK;

export interface GrowthOptions {
  readonly records: number;
  readonly valueBytes: number;
  readonly steps: readonly Step[];
}

/**
 * Changes the servers of a large cluster with default settings, under a quarter of the writes that
 * it can take (M1 to M3). Throws if a step does not end by itself, an operation fails, too much is
 * copied, healthy replicas fall out of sync, or a record differs afterwards.
 */
export async function grow(
  cluster: LocalCluster,
  options: GrowthOptions,
  say: (line: string) => void,
): Promise<void> {
  await cluster.start(REPLICAS);
  await cluster.settled(REPLICAS);
  const client = await connect(cluster.clientOptions);
  try {
    const records = new Records(client, options);
    await records.fill();
    const rate = LOAD_SHARE * (await records.capacity());
    const calm = await records.during(rate, () => pause(CAPACITY.forMs));
    say(`${options.records} records of ${options.valueBytes} B; at rest: ${calm}`);
    for (const step of options.steps) {
      // Two copies take no writes while one is killed, unless one is enough (D2).
      if (step === SHRINK) await client.admin.settings.change({ minInSync: 1 });
      if (step === 'cold-start') await startCold(cluster);
      const change = new Change(cluster, client, await cluster.status());
      const writesBefore = records.writes;
      const load = await records.during(rate, () => change.run(step));
      // A server that returns needs at most what was written meanwhile.
      const needed = change.planned || records.writes - writesBefore;
      say(`${step}: ${load}; copied ${change.copied} of ${needed} records; ${change.marks}`);
      coverage.count(`fault ${step}`);
      coverage.count(`set during ${step}`, records.writes - writesBefore);
      // A record that is overwritten before its page is due arrives with the log instead.
      const least = change.planned * (1 - (records.writes - writesBefore) / options.records);
      if (change.copied < least) throw new Error(`V4: ${step} counted too little`);
      if (change.copied > MOST_COPIED * needed) throw new Error(`M1: ${step} copied too much`);
      if ((step === 'join' || step === 'drain') && change.shortShare >= MOST_SHORT) {
        throw new Error(`H2: healthy replicas were out of sync during the ${step}`);
      }
      const copies = step === SHRINK ? REPLICAS - 1 : REPLICAS;
      await cluster.waitForStatus(`${copies} copies of each record`, STEP_MS, ({ members }) => {
        return members.reduce((sum, one) => sum + one.records, 0) === copies * options.records;
      });
    }
    await records.verify();
    say('every record has its last acknowledged value');
  } finally {
    await client.close({ timeoutMs: 0 });
  }
}

/** One step, and what the status showed meanwhile. */
class Change {
  /** Records of the server that joins or leaves. */
  planned = 0;
  private readonly moved = new Map<number, number>();
  private looks = 0;
  private slowLooks = 0;
  private shortLooks = 0;

  constructor(
    private readonly cluster: LocalCluster,
    private readonly client: KvsClient,
    private readonly before: GetStatusResponse,
  ) {}

  get copied(): number {
    return Array.from(this.moved.values()).reduce((sum, records) => sum + records, 0);
  }

  get shortShare(): number {
    return this.shortLooks / this.looks;
  }

  get marks(): string {
    const [slow, short] = [this.slowLooks, this.shortLooks].map((looks) => {
      return Math.round((100 * looks) / this.looks);
    });
    return `a server was slow for ${slow} % of it, and a copy was missing for ${short} %`;
  }

  async run(step: Step): Promise<void> {
    const { cluster, before } = this;
    // The oldest server leaves, so that the last comparison reads copies.
    const oldest = this.live[0]!;
    const { listen } = oldest;
    const id = oldest.ports!.id!;
    if (step === 'drain' || step === 'replace') {
      this.planned = before.members.find(({ member }) => member?.id === id)!.records;
    }
    switch (step) {
      case 'cold-start':
        await pause(COLD_MS);
        return this.untilWhole(this.live.length);
      case 'join':
      case 'rough-join':
        await cluster.addServer();
        this.planned = Math.round((REPLICAS * before.records) / this.live.length);
        return this.untilWhole(this.live.length, step === 'rough-join' ? Infinity : 0);
      case 'drain':
      case SHRINK:
        await this.client.admin.servers.drain(id);
        await this.untilWhole(this.live.length - 1, step === SHRINK ? SHRINK_FAULTS : 0);
        await cluster.drained(id, 60_000);
        await oldest.stop();
        return rm(oldest.directory, { recursive: true });
      case 'replace':
        await oldest.kill();
        await rm(oldest.directory, { recursive: true });
        await this.untilReady(await cluster.addServer(['--listen', listen]));
        return this.untilWhole(this.live.length);
      case 'away':
        await this.restart(oldest, 60_000);
        return this.untilWhole(this.live.length);
      case 'rolling':
        for (const server of this.live) await this.restart(server, 0);
        return this.untilWhole(this.live.length);
    }
  }

  private get live(): Daemon[] {
    return this.cluster.servers.filter(({ alive }) => alive);
  }

  private async restart(server: Daemon, awayMs: number): Promise<void> {
    const { listen } = server;
    await server.stop();
    await pause(awayMs);
    server.spawn(['--listen', listen]);
    await server.ready();
    await this.untilReady(server);
  }

  private untilReady(server: Daemon): Promise<void> {
    return waitFor(`${server.name} to be ready`, STEP_MS, async () => {
      await pause(250);
      const { ok } = await fetch(`http://${server.ports!.http}/readyz`);
      this.note(await this.cluster.status());
      return ok;
    });
  }

  private async untilWhole(servers: number, mostFaults = 0): Promise<void> {
    let faults = 0;
    if (mostFaults > 0) coverage.expect('fault kill or pause');
    const beganMs = performance.now();
    await this.cluster.waitForStatus(`${servers} servers in sync`, STEP_MS, async (status) => {
      this.note(status);
      const { members, viewChange, underReplicated } = status;
      const holders = members.filter(({ buckets }) => buckets > 0).length;
      const isWhole = underReplicated === 0 || servers < REPLICAS;
      if (holders === servers && isWhole && viewChange?.phase === 'idle') return true;
      if (faults < mostFaults && performance.now() - beganMs > (faults + 0.25) * FAULT_EVERY_MS) {
        faults += 1;
        coverage.count('fault kill or pause');
        await disturb(this.live.at(-(faults % servers))!, faults % 3 > 0);
      }
      await pause(250);
      return false;
    });
  }

  private note({ members, viewChange, underReplicated }: GetStatusResponse): void {
    const { number, recordsMoved } = viewChange!;
    if (number > this.before.epoch) this.moved.set(number, recordsMoved);
    const up = members.filter(({ member }) => member?.state === MemberState.Up);
    this.looks += 1;
    if (underReplicated > 0) this.shortLooks += 1;
    if (up.some(({ member }) => member?.slowness?.endedAtMs === 0)) this.slowLooks += 1;
  }
}

/** Stops all servers, drops their files from the page cache (GNU dd), and starts them again. */
async function startCold(cluster: LocalCluster): Promise<void> {
  const live = cluster.servers.filter(({ alive }) => alive);
  const addresses = live.map(({ listen }) => listen);
  await Promise.all(live.map((server) => server.stop()));
  const evict = ['dd', 'if={}', 'iflag=nocache', 'count=0', 'status=none'];
  const directories = live.map(({ directory }) => directory);
  execFileSync('find', [...directories, '-type', 'f', '-exec', ...evict, ';']);
  for (const [at, server] of live.entries()) server.spawn(['--listen', addresses[at]!]);
  for (const server of live) await server.ready();
  await cluster.settled(live.length, STEP_MS);
}

/** Kills a server and starts it again, or pauses it for two seconds. */
async function disturb(server: Daemon, kills: boolean): Promise<void> {
  const { listen } = server;
  if (kills) {
    await server.kill();
    server.spawn(['--listen', listen]);
    await server.ready();
    return;
  }
  server.signal('SIGSTOP');
  await pause(2000);
  server.signal('SIGCONT');
}

/** Records in no order of keys, whose values are parts of one buffer that does not compress. */
export class Records {
  writes = 0;
  /** Median latency of the writes in the last `during`. */
  medianMs = 0;
  private readonly noise: Buffer;
  /** Where the last value of each record begins. Writes of one key keep their order (D8). */
  private readonly offsets: Uint32Array;

  constructor(
    private readonly client: Namespace,
    private readonly options: Omit<GrowthOptions, 'steps'>,
  ) {
    this.noise = randomBytes(NOISE_BYTES + options.valueBytes);
    this.offsets = new Uint32Array(options.records);
  }

  async fill(): Promise<void> {
    const { records, valueBytes } = this.options;
    const batch = Math.min(200, Math.ceil(65_536 / valueBytes));
    let next = 0;
    await together(6, async () => {
      while (next < records) {
        const from = next;
        next = Math.min(records, from + batch);
        const length = next - from;
        await this.client.setr(Array.from({ length }, (_, at) => this.change(from + at)));
      }
    });
  }

  /** Returns the overwrites per second that the cluster takes. */
  async capacity(): Promise<number> {
    const untilMs = performance.now() + CAPACITY.forMs;
    await together(CAPACITY.inFlight, async () => {
      while (performance.now() < untilMs) await this.overwrite();
    });
    return (1000 * this.writes) / CAPACITY.forMs;
  }

  /** Overwrites `rate` records per second until `work` ends. Returns the figures, for people. */
  async during(rate: number, work: () => Promise<void>): Promise<string> {
    const beganMs = performance.now();
    const seconds = (): number => (performance.now() - beganMs) / 1000;
    const latencies: number[] = [];
    const failures: unknown[] = [];
    let sent = 0;
    const timer = setInterval(() => {
      const sentMs = performance.now();
      for (const due = rate * seconds(); sent < due; sent += 1) {
        this.overwrite().then(
          () => latencies.push(performance.now() - sentMs),
          (error: unknown) => failures.push(error),
        );
      }
    }, 10);
    await work().finally(() => clearInterval(timer));
    await waitFor('the last writes', STEP_MS, () => latencies.length + failures.length === sent);
    if (failures.length > 0) {
      throw new Error(`${failures.length} of ${sent} writes failed`, { cause: failures[0] });
    }
    const sorted = Float64Array.from(latencies).toSorted();
    this.medianMs = sorted[sent >> 1]!;
    const p99 = sorted[Math.floor(0.99 * sent)]!;
    return `${seconds().toFixed(0)} s, ${rate.toFixed(0)} writes/s with p99 ${p99.toFixed(0)} ms`;
  }

  async verify(): Promise<void> {
    let found = 0;
    for await (const { key, value } of this.client.scan()) {
      const name = Buffer.from(key).toString();
      if (!this.valueOf(Number(name.split('/')[1])).equals(value)) {
        throw new Error(`D2: ${name} does not have its last value`);
      }
      found += 1;
    }
    if (found !== this.options.records) throw new Error(`D2: there are ${found} records`);
  }

  private async overwrite(): Promise<void> {
    const { key, value } = this.change(randomInt(this.options.records));
    await this.client.set(key, value);
    this.writes += 1;
  }

  private change(index: number): { key: string; value: Buffer } {
    this.offsets[index] = randomInt(NOISE_BYTES);
    const scattered = (Math.imul(index, 0x9e3779b1) >>> 8).toString(16);
    return { key: `${scattered}/${index}`, value: this.valueOf(index) };
  }

  private valueOf(index: number): Buffer {
    const offset = this.offsets[index]!;
    return this.noise.subarray(offset, offset + this.options.valueBytes);
  }
}

async function together(count: number, work: () => Promise<void>): Promise<void> {
  await Promise.all(Array.from({ length: count }, work));
}
