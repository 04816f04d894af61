// Idle simulated clusters of any size, and the messages in them.
import { expect } from '@jest/globals';

import { Mode, USUAL_HISTORY } from '../../../src/core/view/namespace.js';
import { Weather } from './weather.js';

/** Returns an idle cluster with all three kinds of namespace, one of them with a quota. */
export function idle(policy: string, servers: number): Weather {
  const shardCount = policy === 'shards' ? Math.floor(servers / 3) : 0;
  const weather = new Weather({ policy, shardCount, bucketCount: 512 }, servers);
  const { leader } = weather.world;
  weather.writeEveryMs = weather.readEveryMs = Infinity;
  leader.createNamespace('carts', Mode.Causal, 0, 0);
  leader.createNamespace('locks', Mode.Strong, 0, 0, USUAL_HISTORY);
  leader.setQuota('default', 2 ** 30);
  for (let second = 0; second < 5; second += 1) weather.pass(1000);
  expect(weather.world.view.namespaces.size).toBe(2);
  return weather;
}

/** Returns the sender and the receiver of each message in that time whose kind matches. */
export function linksIn(weather: Weather, ms: number, kinds = /./): (readonly [number, number])[] {
  const links: (readonly [number, number])[] = [];
  weather.world.network.onArrival = (kind, from, to) => {
    if (kinds.test(kind)) links.push([from, to]);
  };
  weather.pass(ms);
  return links;
}

/** Returns the messages that an idle server sends in a second, on average. */
export function idleRate(policy: string, servers: number): number {
  return linksIn(idle(policy, servers), 3000).length / servers / 3;
}
