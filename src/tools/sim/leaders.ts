import type { Prng } from '../checkers/prng.js';
import { NO_VIEW, type View } from '../../core/view/view.js';
import type { ViewLeader } from '../../core/view-leader/view-leader.js';
import { LeaderProcess } from './leader-process.js';
import { LEADER_NODE, type Node } from './network.js';
import { HEALTHY, SimulatedViewStore } from './view-store.js';
import type { World } from './world.js';

/** A call to the store ends after this many times `downAfterMs`. */
const CALL_TIMEOUT = 4;

export type Command = (machine: ViewLeader) => void;

/** The machines of the view leaders, and their store. */
export class Leaders {
  readonly store: SimulatedViewStore;
  /** The last process of each machine, by the negative of its node. */
  readonly all: LeaderProcess[] = [];
  /** The newest view that any view leader has published or begun with. */
  view: View;
  /** Commands that the operator repeats with each new tenure, until they are acknowledged. */
  commands: readonly Command[] = [];
  private starts = 0;

  constructor(
    private readonly world: World,
    private readonly random: Prng,
    private readonly clockRandom: Prng,
  ) {
    const { clock, settings, clusterId } = world;
    const timeoutMs = CALL_TIMEOUT * settings.leader.downAfterMs;
    this.view = { ...NO_VIEW, clusterId, parameters: settings.view };
    this.store = new SimulatedViewStore(clock, random.fork('store'), timeoutMs, (what) => {
      this.report(what);
    });
    for (let at = 0; at < (settings.viewLeaders ?? 1); at += 1) this.start(LEADER_NODE - at);
  }

  /** The last process of the machine that the store names. It may be dead. */
  get active(): LeaderProcess {
    return this.on(Number(this.store.found.record.active?.address ?? LEADER_NODE));
  }

  /** Every view that is stored, or may still be. */
  get views(): View[] {
    const { found, underWay } = this.store;
    const made = this.all.map((one) => (one.alive ? one.election.tenure?.leader.view : null));
    const stored = [found.record, ...underWay].map(({ view }) => view);
    return [this.view, ...stored, ...made].flatMap((view) => view ?? []);
  }

  on(node: Node): LeaderProcess {
    return this.all[LEADER_NODE - node]!;
  }

  /** Starts another process in the place of a dead one, unless that has happened. */
  restart(dead: LeaderProcess): void {
    if (!dead.alive && this.on(dead.node) === dead) this.start(dead.node);
  }

  /** Ends all faults of the view leaders and their store. */
  heal(): void {
    this.store.weather = HEALTHY;
    this.store.cutOff.clear();
    for (const process of this.all.slice()) {
      process.onPublish = null;
      process.wake();
      this.restart(process);
    }
  }

  /** Reports a violation of V1, once for each run. */
  report(what: string): void {
    const { violations } = this.world.watch;
    if (violations.length === 0) violations.push({ promise: 'V1', what, keys: [] });
  }

  private start(node: Node): void {
    const { world, random } = this;
    this.starts += 1;
    const self = { id: `start ${this.starts}`, address: String(node) };
    const clock = world.newClock(this.clockRandom);
    this.all[LEADER_NODE - node] = new LeaderProcess(world, self, clock, random);
  }
}
