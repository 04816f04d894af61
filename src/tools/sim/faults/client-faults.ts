import { cutGroups, type Injector } from './injector.js';

/** Bandwidths at which a request of 60 bytes takes from 30 ms to 1.5 s, bytes per ms. */
const BANDWIDTHS = [0.04, 0.3, 2];

/** Cuts a client off from some machines, without a reset of its connections. */
const cutClient: Injector = (world, random) => {
  const { applications, leaders, hosts } = world;
  if (applications.size === 0) return null;
  const { node } = random.pick([...applications]);
  const others = [...leaders.all, ...hosts].map((one) => one.node).filter(() => random.chance(0.6));
  const forMs = random.pick([100, 1_200, 4_000]);
  const [from, to] = random.chance(0.5) ? [[node], others] : [others, [node]];
  const oneWay = random.chance(0.6);
  cutGroups(world, from, to, forMs, oneWay);
  return `links [${from.join()}] ${oneWay ? '→' : '↔'} [${to.join()}] cut for ${forMs} ms`;
};

/** Breaks connections of clients, with the requests and answers that are under way. */
export const resetConnections: Injector = ({ network }, random) => {
  const broken = [...network.connections].filter(() => random.chance(0.7));
  for (const one of broken) one.break();
  return `${broken.length} connections of clients reset`;
};

const throttleClient: Injector = ({ applications, network, clock }, random) => {
  if (applications.size === 0) return null;
  const { node } = random.pick([...applications]);
  const bandwidth = random.pick(BANDWIDTHS);
  const forMs = random.pick([500, 4_000]);
  network.bandwidths.set(node, bandwidth);
  clock.after(forMs, () => network.bandwidths.delete(node));
  return `client ${node} limited to ${bandwidth * 1000} bytes/s for ${forMs} ms`;
};

const pauseClient: Injector = ({ applications }, random) => {
  if (applications.size === 0) return null;
  const application = random.pick([...applications]);
  const forMs = random.pick([50, 700, 2_500]);
  application.pause(forMs);
  return `pause client ${application.node} for ${forMs} ms`;
};

/** Faults of the processes of clients, and of their links. */
export const CLIENT_FAULTS: readonly Injector[] = [
  cutClient,
  resetConnections,
  throttleClient,
  pauseClient,
];
