import type { Store } from '../../../src/client/store/store.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { Application, type Route } from '../../../src/tools/sim/library/application.js';
import { CLIENTS } from '../../../src/tools/sim/network.js';
import { HONEST } from '../../../src/tools/sim/sabotage/sabotage.js';
import { World } from '../../../src/tools/sim/world.js';
import { SETTINGS } from './weather.js';

/** A healthy cluster with one application. */
export class Scene {
  readonly world = new World(SETTINGS, new Prng(1), HONEST);
  readonly application: Application;
  /** Number of operations that have reached a server. */
  attempts = 0;

  constructor(route: Route) {
    const { world } = this;
    for (const host of world.hosts) host.start();
    world.clock.run(3000);
    this.application = new Application(world, CLIENTS, new Prng(2), { route });
    world.onAnswer.set(CLIENTS, () => (this.attempts += 1));
  }

  /** Runs `work` in the application. Resolves to what that has cost, also afterwards. */
  async measure(work: (store: Store) => Promise<unknown>) {
    const { application, world, attempts } = this;
    const { bytes } = application.uplink;
    const { clock } = world;
    const beganMs = clock.now;
    let tookMs = Infinity;
    application.run(async () => {
      await work(await application.open('default'));
      tookMs = clock.now - beganMs;
    });
    await clock.passWhile(() => tookMs === Infinity, 60_000);
    await clock.pass(10_000);
    return { tookMs, bytes: application.uplink.bytes - bytes, attempts: this.attempts - attempts };
  }
}
