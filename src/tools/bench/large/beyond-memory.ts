// One server with ten times its memory in LevelDB's tables: written, used, restarted and copied.
import { setTimeout as pause } from 'node:timers/promises';

import { parseSize } from '../../../cli/options.js';
import { size } from '../../../cli/output.js';
import { connect, type KvsClient } from '../../../client/index.js';
import { MemoryCells } from '../../chaos/fuzz.js';
import type { LocalCluster } from '../../harness/local-cluster.js';
import { ONLY, option, type Runner, type Scenario } from '../runner.js';
import {
  type Calls,
  CheckedRecords,
  gigabytes,
  shuffled,
  stepsOf,
  VALUE_BYTES,
} from './checked-records.js';
import { measureOperations, operationsTable } from './operations.js';
import { ioOf, restart } from './step.js';

/** The write rate is recorded for each of these parts of the records. */
const PARTS = 10;
const MIXED_CALLERS = 64;
const COPY_MS = 3_600_000;

/** What `--only` must match for all steps under the memory limit. */
const BEYOND = 'beyond memory';

interface Options {
  readonly only?: RegExp;
  /** Bytes of all values. */
  readonly size: number;
  readonly limit: number;
  readonly seconds: number;
  readonly gb: readonly number[];
}

export const LARGE: Scenario<Options> = {
  title: 'Data beyond memory',
  rounds: 1,
  options: [
    option('--size <size>', 'of all values', parseSize, 10e9),
    option('--limit <size>', 'of the memory of a server', parseSize, parseSize('1GiB')),
    option('--seconds <n>', 'of each mixed load', Number, 30),
    option(
      '--gb <list>',
      'sizes for the costs of operations',
      (list) => list.split(',').map(Number),
      [1, 10],
    ),
    ONLY,
  ],
  extentOf: (options) =>
    options.only?.test(BEYOND) === false
      ? 'each size'
      : `${gigabytes(options.size)} in ${size(options.limit)} of memory`,
  summaryOf: operationsTable,
  async measure(runner, options) {
    for (const [round] of runner.inTurns(['kvs'])) {
      for (const gb of options.gb) await measureOperations(runner, round, gb * 1e9);
      if (!runner.selects(BEYOND)) continue;
      await runner.within(async ({ create, defer }) => {
        const cells = new MemoryCells(options.limit);
        if (!cells.isHere) throw new Error('a memory limit needs root and control groups');
        const cluster = create({ place: cells.place });
        defer(() => cluster.killAll().then(() => cells.remove()));
        await cluster.start(1);
        const client = await connect(cluster.clientOptions);
        defer(() => client.close({ timeoutMs: 0 }));
        await measureSteps({ runner, round, cluster, client }, options);
      });
    }
  },
};

interface Trial {
  readonly runner: Runner;
  readonly round: number;
  readonly cluster: LocalCluster;
  readonly client: KvsClient;
}

async function measureSteps({ runner, round, cluster, client }: Trial, options: Options) {
  const perPart = Math.ceil(options.size / VALUE_BYTES / PARTS);
  const records = new CheckedRecords(client, PARTS * perPart);
  const step = stepsOf(runner, round);
  const mixed = (calls: Calls) => records.mix(calls, MIXED_CALLERS, pause(options.seconds * 1000));

  const first = cluster.servers[0]!;
  const order = shuffled(PARTS * perPart);
  for (let part = 1; part <= PARTS; part += 1) {
    const some = order.subarray((part - 1) * perPart, part * perPart);
    const row = `write up to ${gigabytes((part * options.size) / PARTS)}`;
    await step(row, first, (calls) => records.fill(calls, some));
  }
  await step('mixed load', first, mixed);
  await step('restart after a kill, until the first read', first, async () => {
    await restart(first);
    await records.get(0);
    return { readMegabytes: ioOf(first).readBytes / 1e6 };
  });
  await step('mixed load after the restart', first, mixed);
  const second = await cluster.addServer();
  await step('copy to a second server, under a light load', second, (calls) => {
    return records.lightly(calls, cluster.settled(2, COPY_MS));
  });
  const { id } = first.ports!;
  await client.admin.settings.change({ minInSync: 1 });
  await client.admin.servers.drain(id);
  await cluster.drained(id, COPY_MS);
  await first.stop();
  await step('scan all records of the copy', second, () => records.scan());
}
