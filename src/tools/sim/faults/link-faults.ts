import type { Prng } from '../../checkers/prng.js';
import { cutGroups, type Injector } from './injector.js';
import { loneServer } from '../clients/lone-writer.js';
import { CAUSAL_CLIENTS, CLIENTS } from '../network.js';
import type { Host, World } from '../world.js';

/** Returns a time that is longer than the view leader's reaction, up to the whole fault phase. */
function longMs({ settings }: World, random: Prng): number {
  return random.between(settings.leader.downAfterMs * 2, settings.chaosMs);
}

/** Restarts the server during the cut in most cases, so that it starts without the link. */
function maybeRestart(world: World, random: Prng, host: Host, withinMs: number): string {
  if (random.chance(0.3)) return '';
  const backMs = random.pick([1, 300, 2_000]);
  world.clock.after(random.between(0, withinMs), () => {
    if (world.clock.now >= world.settings.chaosMs) return;
    host.crash();
    world.clock.after(backMs, () => host.start());
  });
  return `, server on host ${host.node} restarted for ${backMs} ms meanwhile`;
}

/** Cuts a link between two servers, in one or both directions. Both still reach the view leader. */
const cutLinkForLong: Injector = (world, random) => {
  const { hosts } = world;
  if (hosts.length < 2) return null;
  const one = random.pick(hosts);
  const other = random.pick(hosts.filter((host) => host !== one));
  const forMs = longMs(world, random);
  const oneWay = random.chance(0.4);
  cutGroups(world, [one.node], [other.node], forMs, oneWay);
  const restart = maybeRestart(world, random, random.pick([one, other]), forMs);
  const link = `link ${one.node} ${oneWay ? '→' : '↔'} ${other.node}`;
  return `${link} cut for ${forMs.toFixed(0)} ms${restart}`;
};

/** Makes a server refuse connections. It still sends heartbeats to the view leader. */
const deafenServer: Injector = (world, random) => {
  const host = random.pick(world.hosts);
  const forMs = longMs(world, random);
  world.network.deafen(host.node);
  world.clock.after(forMs, () => world.network.undeafen(host.node));
  const restart = maybeRestart(world, random, host, forMs);
  return `server on host ${host.node} deaf for ${forMs.toFixed(0)} ms${restart}`;
};

/** Delays what clients send during one attempt. On unordered links their retries overtake it. */
export const delayRequests: Injector = ({ network, clock, hosts, settings }, random) => {
  const slowDown = (extraMs: number): void => {
    for (let index = 0; index < settings.clients; index++) {
      for (const { node } of hosts) network.slowDown(CLIENTS + index, node, extraMs);
    }
  };
  const lateMs = settings.attemptMs * random.whole(3, 8);
  slowDown(lateMs);
  clock.after(settings.attemptMs, () => slowDown(0));
  return `requests slower by ${lateMs} ms for ${settings.attemptMs} ms`;
};

/** Delays requests of causal clients to one server, so they arrive after tombstones are removed. */
export function delayCausalRequests(clients: number): Injector {
  return ({ network, hosts }, random) => {
    const { node } = hosts[0]!;
    const lateMs = random.whole(2000, 5000);
    for (let index = 0; index < clients; index++) {
      network.slowDown(CAUSAL_CLIENTS + index, node, lateMs);
    }
    return `requests of causal clients to host ${node} slower by ${lateMs} ms`;
  };
}

/** Cuts all links between servers for longer than they take to look for tombstones to remove. */
export const separateServers: Injector = (world, random) => {
  const nodes = world.hosts.map(({ node }) => node);
  const forMs = random.whole(1200, 2000);
  for (const [at, node] of nodes.entries()) {
    cutGroups(world, [node], nodes.slice(at + 1), forMs, false);
  }
  return `all links between servers cut for ${forMs} ms`;
};

/** Long cuts of single links, together with restarts. */
export const LINK_FAULTS: readonly Injector[] = [cutLinkForLong, deafenServer, loneServer];
