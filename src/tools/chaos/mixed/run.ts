import { rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import process from 'node:process';
import { setTimeout as pause } from 'node:timers/promises';

import { connect, type KvsClient } from '../../../client/index.js';
import { credentialsOf } from '../../../transport/security/credentials.js';
import type { LocalCluster } from '../../harness/local-cluster.js';
import { coverage, FAULTS } from '../coverage.js';
import { Records } from '../growth.js';
import { checkWorkload } from '../scenarios.js';
import { Workload } from '../workload.js';
import { Tenants } from './tenants.js';
import { type Sample, sampleOf, trendsOf } from './trends.js';
import { EngineCounts, REACHED } from './engine-counts.js';
import { SIZES_SEED } from '../../../storage/test-sizes.js';

const SERVERS = 5;
/** These first servers and the view leader are never restarted, so their leaks would show. */
const LASTING = 2;
const CLIENTS = 4;
const VALUE_BYTES = 1000;
const WRITES_PER_SECOND = 200;
const AWAY_MS = 3000;
const SETTLE_MS = 300_000;
const EVENTS = FAULTS.mixed;
/** Each quarter of a run must have every event for its trends to be judged. */
const JUDGED_ROUNDS = 4 * EVENTS.length;

export interface MixedOptions {
  readonly rounds: number;
  /** Least duration of a round. */
  readonly seconds: number;
  readonly records: number;
  /** Multiplies the rates of all callers but the owners. Very small sizes make each call dearer. */
  readonly pace: number;
}

/**
 * Mixed load on five servers with TLS and default settings. Each round has one fault, move or
 * backup, and its history is checked. Throws if a promise is broken, a call of the steady load
 * fails, or memory, open files, disk use or latency grow. With `KVS_TEST_SIZES`, the servers that
 * start in a round draw new sizes, and the run must reach compactions and cache misses.
 */
export async function mixedLoad(
  cluster: LocalCluster,
  options: MixedOptions,
  say: (line: string) => void,
): Promise<void> {
  if (SIZES_SEED !== null) {
    say(`KVS_TEST_SIZES=${SIZES_SEED}`);
    coverage.expect(...Object.values(REACHED));
  }
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  const client = await connect(cluster.clientOptions);
  try {
    await client.admin.namespaces.create('records');
    const sizes = { records: options.records, valueBytes: VALUE_BYTES };
    const records = new Records(client.namespace('records'), sizes);
    await records.fill();
    const tenants = new Tenants(client, options.pace);
    const stage = { cluster, client, records, tenants, say };
    const samples: Sample[] = [];
    const counts = new EngineCounts(cluster);
    const rounds = async (): Promise<void> => {
      for (let round = 0; round < options.rounds; round += 1) {
        if (SIZES_SEED !== null) process.env['KVS_TEST_SIZES'] = `${SIZES_SEED}.${round}`;
        samples.push(await runRound(stage, round, options));
        await counts.collect();
      }
    };
    await Promise.all([tenants.run(), rounds().finally(() => tenants.stop())]);
    await records.verify();
    say('every record has its last acknowledged value');
    if (samples.length >= JUDGED_ROUNDS) judge(samples, say);
    else say(`trends are judged from ${JUDGED_ROUNDS} rounds on`);
  } finally {
    await client.close({ timeoutMs: 0 });
  }
}

interface Stage {
  readonly cluster: LocalCluster;
  readonly client: KvsClient;
  readonly records: Records;
  readonly tenants: Tenants;
  readonly say: (line: string) => void;
}

/** The first quarter of a round is calm, and gives its sample. */
async function runRound(stage: Stage, round: number, options: MixedOptions): Promise<Sample> {
  const { seconds, pace } = options;
  const { cluster, client, records, tenants, say } = stage;
  const endMs = performance.now() + 1000 * seconds;
  const event = EVENTS[round % EVENTS.length]!;
  const prefix = `round${round}/`;
  const credentials = credentialsOf({ certsDir: cluster.certsDir! });
  const workload = new Workload(cluster.leaderAddress, CLIENTS, { prefix, credentials, pace });
  try {
    await workload.start();
    await records.during(pace * WRITES_PER_SECOND, () => pause(250 * seconds));
    const lasting = [cluster.leader, ...cluster.servers.slice(0, LASTING)];
    const used = sampleOf(lasting, dirname(cluster.leader.directory));
    const sample = { ...used, 'writes: latency, ms': records.medianMs };
    const load = await records.during(pace * WRITES_PER_SECOND, async () => {
      const healed = cause(event, stage).then(() =>
        cluster.settled(cluster.servers.filter(({ alive }) => alive).length, SETTLE_MS),
      );
      if (event === 'kill') tenants.restart = healed;
      await healed;
      tenants.restart = null;
      await pause(Math.max(0, endMs - performance.now()));
    });
    coverage.count(`fault ${event}`);
    say(`round ${round + 1}, ${event}: ${load}`);
    await checkWorkload(workload, (line) => say(`  ${line}`));
    await client.clear({ prefix });
    return sample;
  } finally {
    workload.close();
  }
}

async function cause(event: (typeof EVENTS)[number], { cluster, client }: Stage): Promise<void> {
  const live = cluster.servers.filter(({ alive }) => alive);
  const any = (from: number) => live[from + Math.floor(Math.random() * (live.length - from))]!;
  const victim = any(LASTING);
  switch (event) {
    case 'kill':
      await victim.kill();
      await pause(AWAY_MS);
      victim.spawn();
      return victim.ready();
    case 'pause':
    case 'pause of the view leader': {
      const paused = event === 'pause' ? any(0) : cluster.leader;
      paused.signal('SIGSTOP');
      await pause(AWAY_MS);
      return paused.signal('SIGCONT');
    }
    case 'backup': {
      const file = join(cluster.leader.directory, 'backup.kvs');
      for (const args of [[file], ['verify', file]]) {
        const { code, stderr } = await cluster.client(['backup', ...args]);
        if (code !== 0) throw new Error(`B1: backup ${args.join(' ')} has failed: ${stderr}`);
      }
      return rm(file);
    }
    case 'drain': {
      const id = victim.ports!.id;
      await client.admin.servers.drain(id);
      await cluster.drained(id, SETTLE_MS);
      await victim.stop();
      return rm(victim.directory, { recursive: true });
    }
    case 'join':
      await cluster.addServer();
  }
}

function judge(samples: readonly Sample[], say: (line: string) => void): void {
  const trends = trendsOf(samples);
  say('the median of each quarter of the run:');
  for (const { name, quarters, isGrowing } of trends) {
    const cells = quarters.map((value) => value.toFixed(1).padStart(9)).join('');
    say(`  ${name.padEnd(28)}${cells}${isGrowing ? '  grows' : ''}`);
  }
  const growing = trends.filter(({ isGrowing }) => isGrowing).map(({ name }) => name);
  if (growing.length > 0) throw new Error(`these figures grow: ${growing.join('; ')}`);
}
