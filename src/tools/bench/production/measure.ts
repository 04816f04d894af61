// Heavy requests on the data of a large Kubernetes cluster, while another client sends small ones.
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { plural, size } from '../../../cli/output.js';
import { MemoryCells } from '../../chaos/fuzz.js';
import { makeCertificates } from '../../harness/certificates.js';
import { ClientProcess } from '../../harness/client-process.js';
import { quantile } from '../figures.js';
import { etcdVersion, occasionOf } from '../machine.js';
import { withSurroundings } from '../runner.js';
import { rowText } from './page.js';
import { CountingWatch } from './requests.js';
import {
  type MeasuredProduction,
  PROBE_KINDS,
  type Probed,
  type ProbeTask,
  type Round,
  type RowResult,
} from './results.js';
import { type MeasureOptions, type Row, type Scene, Workload } from './rows.js';
import { type Member, Store, type SystemName } from './stores.js';

const SAMPLE_MS = 100;
const AFTER_MS = 200;
/** Ends a row that hangs. Each of its calls has a shorter deadline. */
const ROW_MS = 900_000;

export interface ProductionOptions {
  readonly keys: number;
  readonly rounds: number;
  readonly systems: readonly SystemName[];
  readonly only?: RegExp;
  /** Memory limit of each server of kvs, bytes. */
  readonly memory: number;
  readonly tls: boolean;
  /** Separated by spaces. */
  readonly nodeOptions?: string;
  readonly keep?: boolean;
}

/** Measures the systems in turns, and prints a line after each row. */
export async function measureProduction(
  options: ProductionOptions,
  say: (line: string) => void,
): Promise<MeasuredProduction> {
  const { keys, tls, memory, systems } = options;
  const occasion = occasionOf(systems.includes('etcd') ? [`etcd ${etcdVersion()}`] : []);
  const rounds: Round[] = [];
  for (let round = 1; round <= options.rounds; round += 1) {
    for (const system of systems) {
      rounds.push(
        await measureRound(system, options, (line) => say(`${system} ${round}, ${line}`)),
      );
    }
  }
  return { keys, tls, memory, isEnforced: new MemoryCells(memory).isHere, rounds, occasion };
}

function measureRound(
  system: SystemName,
  { keys, only, memory, tls, nodeOptions = '', keep = false }: ProductionOptions,
  say: (line: string) => void,
): Promise<Round> {
  const onKept = (directory: string): void => say(`logs and data are in ${directory}`);
  return withSurroundings(
    async (around) => {
      const store = await Store.start(system, around, {
        certsDir: tls ? makeCertificates(join(around.directory, 'certs')) : undefined,
        memory,
        nodeOptions: nodeOptions.split(' ').filter((word) => word !== ''),
      });
      const meter = new Meter(store, system === 'kvs' ? memory : Infinity);
      around.defer(() => meter.probe.kill());
      const rows: RowResult[] = [];
      for (const row of new Workload(keys).rows()) {
        if (row.isNeeded !== true && only?.test(row.name) === false) continue;
        rows.push(await meter.run(row));
        say(rowText(rows.at(-1)!));
      }
      return { system, rows, p99Ms: meter.p99Ms() };
    },
    keep ? onKept : undefined,
  );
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
    const result: RowResult = { row: row.name, faults: [] };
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

  p99Ms(): Round['p99Ms'] {
    const entries = PROBE_KINDS.map((kind) => {
      const all = this.probed.flatMap(({ timesMs }) => timesMs[kind]);
      return [kind, quantile(all, 0.99)];
    });
    return Object.fromEntries(entries) as Round['p99Ms'];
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
    result.seconds = (performance.now() - startMs) / 1000;
    await pause(afterMs);
    clearInterval(sampler);
    result.cpuSeconds = (store.cpuMs() - usedMs) / 1000;
    result.memoryMiB = peakBytes / 2 ** 20;
    if (peakBytes > this.limitBytes) result.faults.push(`a server has used ${size(peakBytes)}`);
    if (addresses.length > 0) this.note(result, await probe.ask<Probed>({ type: 'stop' }));
  }

  private note(result: RowResult, probed: Probed): void {
    // The elections of etcd would be its p99.
    if (this.killed.length === 0) this.probed.push(probed);
    const { timesMs, failures } = probed;
    const all = Object.values(timesMs).flat();
    result.p99Ms = quantile(all, 0.99);
    result.longestMs = quantile(all, 1);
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
