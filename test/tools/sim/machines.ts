// Machines in virtual time, each with a server and a view leader.
import { expect } from '@jest/globals';

import { Weather } from './weather.js';

export function threeMachines(viewLeaders = 3): Weather {
  const weather = new Weather({}, 3, 1, viewLeaders);
  weather.writeEveryMs = 100;
  weather.readEveryMs = 100;
  weather.pass(1000);
  return weather;
}

export function cut({ world }: Weather, one: readonly number[], other: readonly number[]): void {
  for (const from of one) {
    for (const to of other.filter((node) => !one.includes(node))) {
      world.network.cut(from, to);
      world.network.cut(to, from);
    }
  }
}

/** Silences the active view leader and the primary, and returns the longest wait of a key. */
export function waitAfterLoss(weather: Weather): number {
  const { leader, leaders } = weather.world;
  for (const { node } of leaders.all) cut(weather, [leader.node], [node]);
  leader.crash();
  weather.host(weather.row.replicas[0]!).crash();
  const { longest, longestRead } = weather.pass(8000);
  expect(weather.row.replicas).toHaveLength(2);
  return Math.max(longest, longestRead);
}
