// M3 in virtual time: servers are restarted or replaced in turn, under load.
import { expect, test } from '@jest/globals';

import { StartGate, bucketsBehind } from '../../../src/core/server/readiness.js';
import { History } from '../../../src/tools/checkers/history.js';
import { Prng } from '../../../src/tools/checkers/prng.js';
import { checkHistory, checkLastWrites } from '../../../src/tools/checkers/register.js';
import { Client, type Script } from '../../../src/tools/sim/clients/client.js';
import { byBucket, touchAll, Values } from '../../../src/tools/sim/clients/workload.js';
import { type Maintenance, RollingOperator } from '../../../src/tools/sim/rolling.js';
import { wrap } from '../../../src/tools/sim/sabotage/patch.js';
import { HONEST } from '../../../src/tools/sim/sabotage/sabotage.js';
import { World } from '../../../src/tools/sim/world.js';
import { SETTINGS } from './weather.js';

/** Number of seeds for each scenario. */
const SEEDS = 3;
/** The client has its default timeout, and the addresses of the view leader and the servers. */
const OPTIONS = { timeoutMs: () => undefined, route: 'all' } as const;

type Scenario = [maintenance: Maintenance, policy: string, servers: number, zones: number];

function worldOf([maintenance, policy, servers, zones]: Scenario, random: Prng): World {
  const moves = maintenance === 'new host';
  const settings = {
    ...SETTINGS,
    servers,
    joinsLater: moves ? servers : 0,
    thinkMs: 50,
    locations: Array.from({ length: zones }, (_, at) => ({ zone: `z${at}`, machine: `m${at}` })),
    view: { ...SETTINGS.view, bucketCount: 12, policy, shardCount: policy === 'shards' ? 2 : 0 },
    leader: { ...SETTINGS.leader, replaceAfterMs: moves ? 4000 : 300_000 },
  };
  const world = new World(settings, random, HONEST);
  for (const host of world.hosts.slice(0, servers)) host.start();
  world.clock.run(3000);
  return world;
}

/** Returns the broken promises of one run. */
async function run(scenario: Scenario, seed: number): Promise<string[]> {
  const random = new Prng(seed);
  const world = worldOf(scenario, random.fork('world'));
  const keys = Array.from({ length: 24 }, (_, at) => `key${at}`);
  let isOver = false;
  const buckets = byBucket(keys, world.settings.view);
  const unused = { accounts: [], lists: [], counters: [], sums: [] };
  const play = { ...unused, keys, buckets, values: new Values(), over: () => isOver };
  const failures: string[] = [];
  function* script(): Script {
    while (!play.over()) {
      for (const wish of Array.from(touchAll(play))) {
        if ((yield wish)?.outcome !== 'ok') failures.push('M3: an operation has failed');
        yield 'think';
      }
    }
  }
  const history = new History();
  const client = new Client(world, history, 0, random.fork('client'), script(), OPTIONS);
  const found = await new RollingOperator(world, random.fork('operator')).roll(scenario[0]);
  isOver = true;
  while (!client.idle) await world.clock.pass(100);
  found.push(...checkHistory(history, []).violations, ...checkLastWrites(history));
  found.push(...world.watch.violations);
  return [...found.map(({ promise, what }) => `${promise}: ${what}`), ...failures];
}

test.each<Scenario>([
  ['restart', 'ring', 4, 1],
  ['new disk', 'ring', 3, 3],
  ['new disk', 'ring', 5, 1],
  ['new disk', 'ring', 6, 3],
  ['new disk', 'modulo', 4, 1],
  ['new disk', 'shards', 6, 3],
  ['new host', 'ring', 3, 1],
  ['new host', 'ring', 5, 3],
])('%s in turn loses nothing: %s, %i servers, %i zones', async (...scenario) => {
  for (let seed = 1; seed <= SEEDS; seed += 1) {
    expect({ seed, broken: await run(scenario, seed) }).toEqual({ seed, broken: [] });
  }
});

test('the sabotage is caught that a server is ready once it has its own copies', async () => {
  const sabotage = wrap(StartGate.prototype, 'obstacle', (_, __, [server]) => {
    return bucketsBehind(server) > 0 ? 'behind' : '';
  });
  const broken = await run(['new disk', 'ring', 3, 3], 1).finally(sabotage);
  expect(broken).toContainEqual(expect.stringMatching(/^M3: all servers are ready, but/));
});
