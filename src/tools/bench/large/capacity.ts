// The largest tested server: large values, many times its memory, with every answer checked.
import { parseSize } from '../../../cli/options.js';
import { size } from '../../../cli/output.js';
import { connect } from '../../../client/index.js';
import { MemoryCells, peakBytes } from '../../chaos/fuzz.js';
import { option, type Scenario } from '../runner.js';
import { CheckedRecords, gigabytes, shuffled, stepsOf } from './checked-records.js';
import { ioOf, MOST_RESTART_BYTES, restart } from './step.js';

const OVERWRITTEN = 1 / 10;
/** The default of `--memory`, as a part of the limit. */
const MEMORY_SHARE = 1 / 8;

interface Options {
  readonly size: number;
  readonly value: number;
  readonly limit: number;
}

export const CAPACITY: Scenario<Options> = {
  title: 'A large server under a memory limit',
  rounds: 1,
  options: [
    option('--size <size>', 'of all values', parseSize, 25e9),
    option('--value <size>', 'of each value', parseSize, parseSize('16KiB')),
    option('--limit <size>', 'of the memory of the server', parseSize, parseSize('1GiB')),
  ],
  extentOf: (options) => `${gigabytes(options.size)} in ${size(options.limit)} of memory`,
  async measure(runner, { size: bytes, value, limit }) {
    for (const [round] of runner.inTurns(['kvs'])) {
      await runner.within(async ({ create, defer }) => {
        const cells = new MemoryCells(limit);
        if (!cells.isHere) runner.note('without control groups, only the peak memory is checked');
        const serverOptions = ['--memory', String(Math.floor(MEMORY_SHARE * limit))];
        const cluster = create({ place: cells.place, serverOptions });
        defer(() => cluster.killAll().then(() => cells.remove()));
        await cluster.start(1);
        const client = await connect(cluster.clientOptions);
        defer(() => client.close({ timeoutMs: 0 }));
        const server = cluster.servers[0]!;
        const checkMemory = (): void => {
          const peak = peakBytes(server.pid);
          if (peak > limit) runner.fail(`the server has used ${size(peak)} of memory`);
        };
        const step = stepsOf(runner, round);
        const records = new CheckedRecords(client, Math.ceil(bytes / value), value);
        const order = shuffled(records.records);
        await step('write', server, (calls) => records.fill(calls, order));
        const some = shuffled(records.records).subarray(0, OVERWRITTEN * records.records);
        await step('overwrite a tenth', server, (calls) => records.overwrite(calls, some));
        checkMemory();
        await step('restart after a kill, until the first read', server, async () => {
          await restart(server);
          await records.get(0);
          const { readBytes } = ioOf(server);
          if (readBytes > MOST_RESTART_BYTES) runner.fail(`a restart has read ${size(readBytes)}`);
          return { readMegabytes: readBytes / 1e6 };
        });
        // In the order of the writes, because the value files are then read sequentially.
        await step('get every record', server, (calls) => records.getAll(calls, order));
        const found = await client.count();
        if (found !== records.records) runner.fail(`${found} of ${records.records} were counted`);
        checkMemory();
      });
    }
  },
};
