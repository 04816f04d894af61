// Heavy requests on the data of a large Kubernetes cluster, while another client sends small ones.
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { Option } from 'commander';

import { parseSize, wholeNumber } from '../../../cli/options.js';
import { plural, size } from '../../../cli/output.js';
import { MemoryCells } from '../../chaos/fuzz.js';
import { makeCertificates } from '../../harness/certificates.js';
import { ClientProcess } from '../../harness/client-process.js';
import { type Figure, type Figures, quantile } from '../figures.js';
import { etcdVersion } from '../machine.js';
import { ONLY, option, type Runner, type Scenario, type Settings } from '../runner.js';
import type { Probed, ProbeKind, ProbeTask } from './probe.js';
import { CountingWatch } from './requests.js';
import { type MeasureOptions, type Row, type Scene, Workload } from './rows.js';
import { type Member, Store, type SystemName, SYSTEMS, systemsOf } from './stores.js';

const SAMPLE_MS = 100;
const AFTER_MS = 200;
/** Ends a row that hangs. Each of its calls has a shorter deadline. */
const ROW_MS = 900_000;

interface Options extends Settings {
  readonly keys: number;
  readonly systems: readonly SystemName[];
  /** Memory limit of each server of kvs, bytes. */
  readonly memory: number;
  readonly tls: boolean;
  /** Separated by spaces. */
  readonly nodeOptions?: string;
}

/** A figure is missing if the row has failed before it was measured, or has no probe. */
interface RowResult {
  readonly figures: Partial<Record<Figure, number>>;
  /** Errors, failed probes, and healthy servers that were found slow. */
  readonly faults: string[];
}

export const PRODUCTION: Scenario<Options> = {
  title: 'The data of a large Kubernetes cluster',
  options: [
    ONLY,
    option('--keys <n>', 'number of pods; other sizes follow', wholeNumber(1000, 10 ** 7), 100_000),
    option('--systems <names>', 'separated by commas', systemsOf, SYSTEMS),
    option('--memory <size>', 'limit of each server of kvs', parseSize, parseSize('2GiB')),
    new Option('--no-tls', 'without certificates').default(true),
    new Option('--node-options <options>', "of the servers, as '--cpu-prof --cpu-prof-dir=/tmp/p'"),
  ],
  extentOf: ({ memory }) =>
    `new clusters, ${new MemoryCells(memory).isHere ? 'with' : 'without'} a control group`,
  async measure(runner, options) {
    if (options.systems.includes('etcd')) runner.uses(`etcd ${etcdVersion()}`);
    for (const [round, side] of runner.inTurns(options.systems)) {
      await measureRound(runner, { side, round }, options);
    }
  },
};

/** Runs the selected rows, and those that they need, on a new cluster. */
function measureRound(
  runner: Runner,
  turn: { side: SystemName; round: number },
  { keys, only, memory, tls, nodeOptions = '' }: Options,
): Promise<void> {
  return runner.within(async (around) => {
    const store = await Store.start(turn.side, around, {
      certsDir: tls ? makeCertificates(join(around.directory, 'certs')) : undefined,
      memory,
      nodeOptions: nodeOptions.split(' ').filter((word) => word !== ''),
    });
    const isKvs = turn.side === 'kvs';
    const meter = new Meter(store, isKvs ? memory : Infinity);
    around.defer(() => meter.probe.kill());
    for (const row of new Workload(keys).rows()) {
      if (row.isNeeded !== true && !runner.selects(row.name)) continue;
      runner.add({ ...turn, row: row.name, ...(await meter.run(row)) }, { mayFail: !isKvs });
    }
    if (only === undefined) runner.add({ ...turn, row: 'all probes', figures: meter.allProbes() });
  });
}

/** Runs rows on one cluster. */
class Meter {
  readonly probe = new ClientProcess<ProbeTask>(new URL('probe-process.js', import.meta.url));
  private readonly probed: Probed[] = [];
  /** The members that the present row kills. */
  private killed: readonly Member[] = [];

  constructor(
    private readonly store: Store,
    private readonly limitBytes: number,
  ) {}

  async run(row: Row): Promise<RowResult> {
    const { store } = this;
    const result: RowResult = { figures: {}, faults: [] };
    const note = (error: unknown): void => void result.faults.push((error as Error).message);
    const members = await store.byRole();
    const client = store.connect(members[1]!);
    const watches: CountingWatch[] = [];
    const scene: Scene = {
      members,
      client,
      watch: async (...requests) => {
        const watch = new CountingWatch(client);
        watches.push(watch);
        await watch.create(requests);
        return watch;
      },
      measure: (work, options = {}) => this.measure(result, work, options),
    };
    this.killed = [];
    await row.run(scene).catch(note);
    for (const watch of watches) watch.cancel();
    client.close();
    await this.recover(result.faults).catch(note);
    return result;
  }

  /** Covers the rows that kill no member. */
  allProbes(): Figures {
    const p99Of = (kind: ProbeKind): number => {
      const all = this.probed.flatMap(({ timesMs }) => timesMs[kind]);
      return quantile(all, 0.99);
    };
    return {
      writeP99Ms: p99Of('update'),
      readP99Ms: p99Of('read'),
      renewalP99Ms: p99Of('renewal'),
      eventP99Ms: p99Of('event'),
    };
  }

  private async measure(
    result: RowResult,
    work: () => Promise<unknown>,
    { afterMs = AFTER_MS, killed = [] }: MeasureOptions,
  ): Promise<void> {
    const { store, probe } = this;
    this.killed = killed;
    const addresses = store.processes.members
      .filter((member) => !killed.includes(member))
      .map(({ address }) => address);
    if (addresses.length > 0)
      await probe.ask({ type: 'start', addresses, certsDir: store.certsDir });
    const [usedMs, startMs] = [store.cpuMs(), performance.now()];
    let peakBytes = store.memoryBytes();
    const sampler = setInterval(() => {
      // The CPU time of a process cannot be read after its end.
      store.cpuMs();
      peakBytes = Math.max(peakBytes, store.memoryBytes());
    }, SAMPLE_MS);
    const late = pause(ROW_MS, null, { ref: false }).then(() => {
      throw new Error(`no end after ${ROW_MS / 1000} s`);
    });
    await Promise.race([work(), late]).catch(({ message }: Error) => result.faults.push(message));
    result.figures.seconds = (performance.now() - startMs) / 1000;
    await pause(afterMs);
    clearInterval(sampler);
    result.figures.cpuSeconds = (store.cpuMs() - usedMs) / 1000;
    result.figures.memoryMiB = peakBytes / 2 ** 20;
    if (peakBytes > this.limitBytes) result.faults.push(`a server has used ${size(peakBytes)}`);
    if (addresses.length > 0) this.note(result, await probe.ask<Probed>({ type: 'stop' }));
  }

  private note(result: RowResult, probed: Probed): void {
    // The elections of etcd would be its p99.
    if (this.killed.length === 0) this.probed.push(probed);
    const { timesMs, failures } = probed;
    const all = Object.values(timesMs).flat();
    result.figures.probeP99Ms = quantile(all, 0.99);
    result.figures.probeLongestMs = quantile(all, 1);
    if (failures.length === 0) return;
    result.faults.push(`${plural(failures.length, 'failed probe')}, first ${failures[0]}`);
  }

  /** Makes the cluster whole for the next row, and notes what has happened to healthy members. */
  private async recover(faults: string[]): Promise<void> {
    const { processes } = this.store;
    const healthy = processes.members.filter((member) => !this.killed.includes(member));
    for (const member of processes.members.filter((one) => one.pid() === null)) {
      if (healthy.includes(member))
        faults.push(`${member.address} has exited, or run out of memory`);
      await member.start();
    }
    await processes.settled();
    for (const address of await processes.takeSlow()) {
      if (healthy.some((one) => one.address === address)) faults.push(`${address} was found slow`);
    }
  }
}
