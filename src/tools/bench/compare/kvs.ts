import { withClusters } from '../../harness/temporary-clusters.js';
import { type Mix, READS as READ, UPDATES } from '../../../cli/workload/mix.js';
import { connect } from '../../../client/index.js';
import { Crew } from '../lib/load-processes.js';
import { figuresOf, type Report } from '../lib/report.js';
import { unary, UNARY_IN_FLIGHT, UNARY_KEY } from './h2load.js';
import {
  BATCH,
  BATCHES_IN_FLIGHT,
  COLD,
  FIRST_WARM,
  IN_FLIGHT,
  MANY,
  RECORDS,
  type RoundOptions,
  type Step,
  type SystemName,
  WARM_SECONDS,
} from './sample.js';

const SERVERS = 3;
const SINGLE_IN_FLIGHT = 64;

/** Keys without skew, as in the other load generators. */
const WRITES: Mix = { ...UPDATES, skew: { by: 'zipf', exponent: 0 } };
const READS: Mix = { ...READ, skew: WRITES.skew };

/** Measures three servers with default settings. All three replicas flush before the answer. */
export async function measureKvs(options: RoundOptions, withUnary: boolean): Promise<void> {
  const { seconds, emit } = options;
  await onCluster(SERVERS, [], async (leader, pids) => {
    const crew = await loadedCrew(leader, pids);
    const point = pointOf(seconds);
    const measureUnary = async (work: 'read' | 'write') =>
      unary('kvs', work, await primaryOf(leader, UNARY_KEY), pids, seconds);
    try {
      emit('kvs', 'cold', COLD.inFlight, figuresOf(await run(crew, WRITES, COLD)));
      await warm(crew, WRITES, FIRST_WARM.writes);
      await warm(crew, READS, FIRST_WARM.reads);
      for (const concurrency of IN_FLIGHT) {
        const reads = await crew.run({ ...point, mix: READS, concurrency });
        emit('kvs', 'read', concurrency, figuresOf(reads));
      }
      if (withUnary) emit('kvs', 'unaryRead', UNARY_IN_FLIGHT, await measureUnary('read'));
      await measureWrites(crew, 'kvs', options);
    } finally {
      await crew.stop();
    }
    const { processes, clients } = MANY;
    const many = await Crew.start(leader, processes, clients / processes, pids);
    try {
      const of = { ...point, mix: WRITES, concurrency: clients };
      await warm(many, WRITES, FIRST_WARM.many);
      emit('kvs', 'many', clients, figuresOf(await many.run(of)));
    } finally {
      await many.stop();
    }
    if (withUnary) emit('kvs', 'unaryWrite', UNARY_IN_FLIGHT, await measureUnary('write'));
  });
}

/** Measures writes with the same numbers in flight as the other systems, then in transactions. */
async function measureWrites(
  crew: Crew,
  system: SystemName,
  { seconds, emit }: RoundOptions,
): Promise<void> {
  const point = { ...pointOf(seconds), mix: WRITES };
  for (const concurrency of IN_FLIGHT) {
    emit(system, 'write', concurrency, figuresOf(await crew.run({ ...point, concurrency })));
  }
  const batches = { concurrency: BATCHES_IN_FLIGHT, batch: BATCH, commits: true };
  const warmMs = FIRST_WARM.batches * 1000;
  const inBatches = await crew.run({ ...point, ...batches, warmMs });
  emit(system, 'batch', BATCHES_IN_FLIGHT * BATCH, figuresOf(inBatches));
}

/** Measures one server with one replica, for comparison with a bare log. */
export async function measureSingle({ seconds, emit }: RoundOptions): Promise<void> {
  await onCluster(1, ['--replicas', '1'], async (leader, pids) => {
    const crew = await loadedCrew(leader, pids);
    try {
      await warm(crew, WRITES, FIRST_WARM.writes);
      const point = { ...pointOf(seconds), mix: WRITES, concurrency: SINGLE_IN_FLIGHT };
      emit('kvs', 'single', SINGLE_IN_FLIGHT, figuresOf(await crew.run(point)));
    } finally {
      await crew.stop();
    }
  });
}

function pointOf(seconds: number) {
  return { records: RECORDS, warmMs: WARM_SECONDS * 1000, forMs: seconds * 1000 };
}

async function loadedCrew(leader: string, pids: readonly number[]): Promise<Crew> {
  const crew = await Crew.start(leader, 1, 1, pids);
  try {
    await crew.load(WRITES, RECORDS);
  } catch (error) {
    await crew.stop();
    throw error;
  }
  return crew;
}

async function warm(crew: Crew, mix: Mix, steps: readonly Step[]): Promise<void> {
  for (const step of steps) await run(crew, mix, step);
}

/** Counts from the first operation on. */
function run(crew: Crew, mix: Mix, { inFlight: concurrency, seconds }: Step): Promise<Report[]> {
  return crew.run({ mix, records: RECORDS, warmMs: 0, forMs: seconds * 1000, concurrency });
}

/** Returns the address of the primary of a key. */
async function primaryOf(leader: string, key: string): Promise<string> {
  const client = await connect({ leader });
  try {
    return (await client.locate(key)).primary;
  } finally {
    client.close();
  }
}

/** `pids`: process ids of the servers and of the view leader. */
function onCluster(
  servers: number,
  leaderOptions: readonly string[],
  measure: (leader: string, pids: readonly number[]) => Promise<void>,
): Promise<void> {
  return withClusters(async (create) => {
    const cluster = create({ leaderOptions });
    await cluster.start(servers);
    await cluster.settled(servers);
    await measure(
      cluster.leaderAddress,
      cluster.daemons.map(({ pid }) => pid),
    );
  });
}
