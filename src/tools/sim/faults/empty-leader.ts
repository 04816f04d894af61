import { BUILD } from '../../../core/common/build.js';
import type { Prng } from '../../checkers/prng.js';
import type { Registrant } from '../../../core/view-leader/registration.js';
import { ViewLeader } from '../../../core/view-leader/view-leader.js';
import { LEADER_NODE } from '../network.js';
import type { Host, World } from '../world.js';

const FOUNDING_DELAY_MS = 300;
const TICK_MS = 50;
/** Longest pause between two registrations of a server, ms. */
const RETRY_MS = 250;
const NEW_SERVER: Registrant = {
  id: 'new server',
  address: 'new:7000',
  zone: '',
  machine: '',
  weight: 1,
  incarnation: 1,
  start: 1,
  clusterId: '',
  epoch: 0,
  build: BUILD,
};

/**
 * A view leader with an empty disk that runs while the real one is dead. A new server and the
 * servers of the cluster register with it in any order. Checks that it founds no second cluster
 * once a server of the first one has reached it, and admits no new server before they can (I1).
 */
export class EmptyLeader {
  private readonly machine: ViewLeader;
  private readonly startMs: number;
  /** True once a server of the cluster has registered before anything was founded. */
  private isWarned = false;
  private isOver = false;

  constructor(
    private readonly world: World,
    private readonly random: Prng,
  ) {
    const { clock, leaderSettings, leader, hosts } = world;
    const settings = { ...leaderSettings, foundingDelayMs: FOUNDING_DELAY_MS };
    this.startMs = clock.now;
    this.machine = new ViewLeader(settings, null, 'second', clock.now);
    const repeat = (mostMs: number, action: () => void): void => {
      clock.after(random.between(0, mostMs), () => {
        if (this.isOver || world.leader !== leader) return;
        action();
        repeat(mostMs, action);
      });
    };
    repeat(TICK_MS, () => this.tick());
    repeat(RETRY_MS, () => this.machine.registrar.register(NEW_SERVER, null, clock.now));
    for (const host of hosts) repeat(RETRY_MS, () => this.register(host));
  }

  private register({ process, node, disk }: Host): void {
    const { machine, world } = this;
    const { clusterId = '', epoch = 0 } = process?.machine.view ?? {};
    if (clusterId === '' || !world.network.canConnect(node, LEADER_NODE)) return;
    // Lost like any message, so that the new server is sometimes far ahead.
    if (this.random.chance(0.3)) return;
    const { now } = world.clock;
    const { rows, members } = machine.view;
    if (members.size > 0 && now - this.startMs < RETRY_MS) {
      this.report('admitted a new server before the servers of the cluster could register');
    }
    if (rows.length === 0) this.isWarned = true;
    machine.registrar.register({ ...NEW_SERVER, id: disk.id, clusterId, epoch }, null, now);
  }

  private tick(): void {
    const { machine, world } = this;
    machine.tick(world.clock.now, world.wallMs);
    machine.flush(world.clock.now, world.wallMs, {
      publish: ignore,
      send: ignore,
      tryConnect: (to, address) => machine.onTriedToConnect(to, address, '', world.clock.now),
    });
    if (machine.view.rows.length === 0) return;
    if (this.isWarned)
      this.report('founded a second cluster after a server of the first registered');
    this.isOver = true;
  }

  private report(what: string): void {
    this.isOver = true;
    const violation = { promise: 'I1', what: `a view leader without a view ${what}`, keys: [] };
    this.world.watch.violations.push(violation);
  }
}

function ignore(): void {}
