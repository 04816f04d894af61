import { HEALTHY } from '../view-store.js';
import { cutGroups, type Injector } from './injector.js';

/** Makes the store slow, or lets it lose requests or answers, or apply writes late. */
export const troubleStore: Injector = (world, random) => {
  const { store } = world.leaders;
  const { downAfterMs } = world.settings.leader;
  const chance = (): number => random.pick([0, 0.3, 0.8]);
  const delayMs = random.pick([HEALTHY.delayMs, downAfterMs / 4, downAfterMs]);
  const weather = { delayMs, lostRequest: chance(), lostAnswer: chance(), late: chance() };
  const forMs = random.pick([300, 2_500]);
  store.weather = weather;
  world.clock.after(forMs, () => {
    if (store.weather === weather) store.weather = HEALTHY;
  });
  return `the view store has ${JSON.stringify(weather)} for ${forMs} ms`;
};

const loseStore: Injector = (world, random) => {
  const { store, all, active } = world.leaders;
  const nodes = (random.chance(0.5) ? all : [active]).map(({ node }) => node);
  const forMs = world.settings.leader.downAfterMs * random.pick([1, 4, 8]);
  for (const node of nodes) store.cutOff.add(node);
  world.clock.after(forMs, () => {
    for (const node of nodes) store.cutOff.delete(node);
  });
  return `the view store is away for [${nodes.join()}] for ${forMs} ms`;
};

/** The standbys take the active view leader for dead, while it still leads some servers. */
export const splitLeaders: Injector = (world, random) => {
  const { all, active } = world.leaders;
  const standbys = all.filter((one) => one !== active).map(({ node }) => node);
  const servers = world.hosts.map(({ node }) => node).filter(() => random.chance(0.4));
  const forMs = world.settings.leader.downAfterMs * random.pick([1, 2, 5]);
  cutGroups(world, [active.node], [...standbys, ...servers], forMs, false);
  return `view leader ${active.node} cut from the others and [${servers.join()}] for ${forMs} ms`;
};

const crashAny: Injector = (world, random) => {
  const victim = random.pick(world.leaders.all);
  const backMs = random.pick([5, 200, 3_000]);
  victim.crash();
  world.clock.after(backMs, () => world.leaders.restart(victim));
  return `kill -9 view leader ${victim.node}, back in ${backMs} ms`;
};

export const ELECTION_FAULTS: readonly Injector[] = [
  troubleStore,
  loseStore,
  splitLeaders,
  crashAny,
];
