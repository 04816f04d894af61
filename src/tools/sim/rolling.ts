import { exclusionOf, LinkGate, repairOf, StartGate } from '../../core/server/readiness.js';
import type { Violation } from '../checkers/history.js';
import type { Prng } from '../checkers/prng.js';
import type { ServerProcess } from './server-process.js';
import type { Host, World } from './world.js';

const PROBE_MS = 10;
/** Servers must be ready within this time after a start. */
const READY_MS = 20_000;

/** What the operator does to a server: start it again, give it an empty disk, or use a new host. */
export type Maintenance = 'restart' | 'new disk' | 'new host';

/** Stops one server at a time, each as soon as all servers are ready (M3). */
export class RollingOperator {
  private readonly gates = new WeakMap<ServerProcess, readonly [StartGate, LinkGate]>();

  constructor(
    private readonly world: World,
    private readonly random: Prng,
  ) {}

  /** Treats each running server once. `new host` needs as many hosts that have not started. */
  async roll(maintenance: Maintenance): Promise<Violation[]> {
    const { world, random } = this;
    const { clock, hosts, settings } = world;
    const spares = hosts.filter(({ up, broken }) => !up && !broken);
    const waiting = hosts.filter(({ up }) => up);
    while (waiting.length > 0) {
      const host = waiting.splice(random.whole(0, waiting.length - 1), 1)[0]!;
      if (random.chance(0.5)) host.kill();
      else host.crash();
      const noticedMs = 2 * settings.leader.downAfterMs;
      // Nothing relates a new host to the former one, so the view leader must have noticed its end.
      const awayMs = maintenance === 'new host' ? noticedMs : random.pick([1, noticedMs]);
      await clock.pass(awayMs);
      if (maintenance === 'restart') host.start();
      else {
        world.lost.add(host.disk.ordinal);
        host.breakDown();
        if (maintenance === 'new host') spares.shift()!.start();
        else host.repair(world.newDisk(host.node, random.fork(`disk ${host.node}`)));
      }
      const what = (await this.awaitReady()) ? this.danger() : 'the servers do not become ready';
      if (what !== '') return [{ promise: 'M3', what, keys: [] }];
    }
    return [];
  }

  private async awaitReady(): Promise<boolean> {
    const { clock, hosts, network } = this.world;
    for (const untilMs = clock.now + READY_MS; clock.now < untilMs;) {
      network.sent = 0;
      await clock.pass(PROBE_MS);
      if (hosts.filter((host) => host.up && !this.isReady(host)).length === 0) return true;
    }
    return false;
  }

  private isReady({ process }: Host): boolean {
    if (process === null) return false;
    const [start, links] = this.gates.get(process) ?? [new StartGate(), new LinkGate()];
    this.gates.set(process, [start, links]);
    const { machine } = process;
    const link = links.obstacle(machine, machine.now, true);
    return start.obstacle(machine) + exclusionOf(machine) + repairOf(machine) + link === '';
  }

  /** Judges by the processes that really run, not by the states of the members in the view. */
  private danger(): string {
    const { view, running } = this.world;
    const short = view.rows.filter(({ replicas }) => {
      const copies = running.filter(({ machine }) => replicas.includes(machine.self));
      return copies.length <= view.parameters.minInSync;
    });
    if (short.length === 0) return '';
    return `all servers are ready, but ${short.length} buckets have no copy to spare`;
  }
}
