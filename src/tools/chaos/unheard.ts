import type { LocalCluster, LocalClusterOptions } from '../harness/local-cluster.js';
import { AdvertisedRelay } from '../harness/relay.js';
import { Islands } from './islands.js';
import { type Scenario, workContinues } from './scenarios.js';
import { coverage } from './coverage.js';

const SERVERS = 4;
/** The view leader reacts to a fault within about 2 s, but a busy machine takes longer. */
const NOTICED_MS = 30_000;

type Place = NonNullable<LocalClusterOptions['place']>;

/**
 * One more server advertises the address of a relay that repeatedly stops. During that time no
 * process can connect to the server, but the server reaches all others.
 */
export function deafServer(times: number): Scenario {
  return async (cluster, say, answered) => {
    const relay = await AdvertisedRelay.open();
    const deaf = await cluster.addServer(relay.options);
    await cluster.settled(SERVERS + 1);
    for (let time = 1; time <= times; time += 1) {
      relay.close();
      const beganMs = performance.now();
      await cluster.waitForStatus('the deaf server to lead no bucket', NOTICED_MS, ({ members }) =>
        members.some(({ isUnreachable, primaries }) => isUnreachable && primaries === 0),
      );
      const tookMs = performance.now() - beganMs;
      await workContinues(cluster, answered);
      await relay.listen();
      await cluster.settled(SERVERS + 1);
      coverage.count('fault deaf server');
      say(`${time}: ${deaf.name} refused connections, and led no bucket after ${seconds(tookMs)}`);
    }
  };
}

/** Repeatedly cuts a link between two servers. Both reach all others and the view leader. */
export function cutPeers(islands: Islands, times: number): Scenario {
  return async (cluster, say, answered) => {
    for (let time = 1; time <= times; time += 1) {
      const one = 1 + (time % SERVERS);
      const other = 1 + ((time + 1 + (time % 2)) % SERVERS);
      islands.part(one, other);
      const beganMs = performance.now();
      await isReported(cluster);
      coverage.count('fault cut link');
      const tookMs = performance.now() - beganMs;
      await workContinues(cluster, answered);
      islands.unite(one, other);
      await cluster.settled(SERVERS);
      say(`${time}: servers ${one} and ${other} cut apart, reported after ${seconds(tookMs)}`);
    }
  };
}

async function isReported(cluster: LocalCluster): Promise<void> {
  await cluster.waitForStatus('the status to report the cut', NOTICED_MS, ({ problems }) =>
    problems.some(({ facts }) => {
      // A cut link can look like slowness. The second server is then its other end.
      return (
        facts?.kind === 'link-cut' || (facts?.kind === 'server-slow' && facts.servers.length > 1)
      );
    }),
  );
}

/** Runs each server, and the view leader, in a network namespace of its own. */
export async function onIslands(
  run: (islands: Islands, place: Place) => Promise<void>,
): Promise<void> {
  const islands = new Islands(SERVERS + 1);
  try {
    await run(islands, (name) => {
      const island = Number(/^server-(\d)$/.exec(name)?.[1] ?? SERVERS + 1);
      return { prefix: islands.prefix(island), host: islands.address(island) };
    });
  } finally {
    islands.remove();
  }
}

function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`;
}
