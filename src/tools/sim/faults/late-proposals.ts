import { learnersOf } from '../../../core/view/view.js';
import { cutGroups, type Injector } from './injector.js';

/**
 * Restarts the next primary that proposes a learner, and pauses the view leader meanwhile. So the
 * learner is admitted after the new process has begun, which cannot reach it and then dies, too.
 */
export const restartBeforeAnswer: Injector = (world, random) => {
  const { network, clock, settings } = world;
  const lateMs = settings.view.leaseMs * random.pick([2, 4]);
  network.onArrival = (kind, from) => {
    if (kind !== 'reconfigure') return;
    network.onArrival = null;
    if (clock.now + 2 * lateMs >= settings.chaosMs) return;
    const host = world.hosts[from - 1]!;
    const learners = world.view.rows
      .flatMap(learnersOf)
      .flatMap((one) => world.host(one)?.node ?? []);
    cutGroups(
      world,
      [from],
      learners.filter((node) => node !== from),
      lateMs,
      false,
    );
    world.leader.pause(lateMs);
    host.crash();
    clock.after(1, () => host.start());
    clock.after(lateMs - 1, () => {
      host.crash();
      clock.after(2 * settings.leader.downAfterMs, () => host.start());
    });
  };
  return `the next primary that proposes a learner restarts; the view leader pauses ${lateMs} ms`;
};

/** Cuts off the next primary that proposes a learner. It serves its clients, and then dies. */
export const isolateAfterProposal: Injector = (world) => {
  const { network, clock, settings, hosts, leaders } = world;
  const aloneMs = 50;
  network.onArrival = (kind, from) => {
    if (kind !== 'reconfigure' || clock.now + aloneMs >= settings.chaosMs) return;
    network.onArrival = null;
    const host = hosts[from - 1]!;
    const others = [...leaders.all, ...hosts].filter((one) => one !== host).map(({ node }) => node);
    cutGroups(world, [from], others, aloneMs, false);
    clock.after(aloneMs, () => {
      host.crash();
      clock.after(2 * settings.leader.downAfterMs, () => host.start());
    });
  };
  return `the next primary that proposes a learner is alone for ${aloneMs} ms, and dies`;
};
