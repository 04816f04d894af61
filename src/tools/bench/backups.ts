import { randomBytes } from 'node:crypto';
import { createReadStream, statSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { finished } from 'node:stream/promises';
import { crc32 } from 'node:zlib';

import { wholeNumber } from '../../cli/options.js';
import { count } from '../../cli/output.js';
import { connect } from '../../client/index.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import { faultAt, type LinkFault } from '../harness/relay.js';
import type { Figures } from './figures.js';
import { option, type Runner, type Scenario } from './runner.js';

const VALUE_BYTES = 64 * 1024;
const SERVERS = 3;
const WRITERS = 32;
const TIMEOUT_MS = 60_000;
/** Makes a process report its peak memory at its exit. */
const PEAK = `import { readFileSync } from 'node:fs';
process.on('exit', () => console.error(/VmHWM.*/.exec(readFileSync('/proc/self/status'))[0]));`;

export const BACKUPS: Scenario<{ megabytes: number }> = {
  title: 'Backups and S3',
  options: [option('--megabytes <n>', 'size of the values', wholeNumber(1, 1_000_000), 500)],
  extentOf: ({ megabytes }) => `${count(megabytes)} MB`,
  async measure(runner, { megabytes }) {
    runner.uses('MinIO');
    for (const [round, side] of runner.inTurns(['kvs'])) {
      await measureRound(runner, megabytes * 1e6, (row, figures) => {
        runner.add({ row, side, round, figures });
      });
    }
  },
};

/** Measures backups and restores of `bytes` with a real S3 server. Throws if one is wrong. */
function measureRound(
  runner: Runner,
  bytes: number,
  onRow: (row: string, figures: Figures) => void,
): Promise<void> {
  return runner.within(async ({ create, directory }) => {
    // The other benchmarks do not load the S3 library.
    const { S3Server } = await import('../harness/s3-server.js');
    const s3 = await S3Server.start(directory);
    const clientEnvironment = {
      KVS_TIMEOUT: `${TIMEOUT_MS}ms`,
      NODE_OPTIONS: `--import=data:text/javascript;base64,${btoa(PEAK)}`,
    };
    const start = async (): Promise<LocalCluster> => {
      const cluster = create({ clientEnvironment });
      await cluster.start(SERVERS);
      await cluster.settled(SERVERS);
      return cluster;
    };
    const file = join(directory, 'backup');
    let fileBytes = 0;
    const timed = async (what: string, work: () => Promise<Figures | void>): Promise<void> => {
      const startMs = performance.now();
      const figures = await work();
      const seconds = (performance.now() - startMs) / 1000;
      // The first row writes the file.
      fileBytes ||= statSync(file).size;
      onRow(what, { seconds, megabytesPerSecond: fileBytes / 1e6 / seconds, ...figures });
    };
    const run = (what: string, cluster: LocalCluster, args: string[], fault?: LinkFault) =>
      timed(what, async () => {
        Object.assign(clientEnvironment, s3.environment(fault ? 'relay' : 'direct'));
        Object.assign(s3.relay, { fault: fault ?? null, hits: 0 });
        const { code, stderr } = await cluster.client(args);
        if (code !== 0) throw new Error(`${what}: ${stderr}`);
        if (fault && s3.relay.hits === 0) throw new Error(`${what}: no connection was cut`);
        return { memoryMiB: Number(/VmHWM:\s*(\d+)/.exec(stderr)![1]) / 1024 };
      });
    try {
      const source = await start();
      const sum = await fill(source, Math.ceil(bytes / VALUE_BYTES));
      await run('backup into a file', source, ['backup', file]);
      const plain = { Bucket: 'backups', Key: 'plain' };
      await timed('plain upload of that file', async () => {
        const Body = createReadStream(file, { highWaterMark: 2 ** 20 });
        await s3.client.putObject({ ...plain, Body, ContentLength: fileBytes });
      });
      await rm(file);
      const [whole, cut] = ['s3://backups/whole', 's3://backups/cut'];
      await run('backup into S3', source, ['backup', whole]);
      await run(
        'backup into S3, cut midway',
        source,
        ['backup', cut],
        faultAt('up', 'cut', bytes / 2),
      );
      await source.killAll();
      await timed('plain download', async () => {
        await finished(((await s3.client.getObject(plain)).Body as Readable).resume());
      });
      await run('`backup verify` from S3', source, ['backup', 'verify', whole]);
      for (const [what, target, fault] of [
        ['restore from S3', whole, undefined],
        ['restore from S3, cut midway', cut, faultAt('down', 'cut', bytes / 2, 1.5 * bytes)],
      ] as const) {
        const cluster = await start();
        await run(what, cluster, ['restore', target], fault);
        if ((await sumOf(cluster)) !== sum) throw new Error(`${target} has other records`);
        await cluster.killAll();
      }
    } finally {
      await s3.stop();
    }
  });
}

/** Resolves to the sum of the checksums of the records. */
async function fill(cluster: LocalCluster, records: number): Promise<number> {
  const client = await connect({ ...cluster.clientOptions, timeoutMs: TIMEOUT_MS });
  let [next, sum] = [0, 0];
  const write = async (): Promise<void> => {
    while (next < records) {
      next += 1;
      const [key, value] = [String(next), randomBytes(VALUE_BYTES)];
      sum += crc32(value, crc32(key));
      await client.set(key, value);
    }
  };
  await Promise.all(Array.from({ length: WRITERS }, write)).finally(() => client.close());
  return sum;
}

async function sumOf(cluster: LocalCluster): Promise<number> {
  const client = await connect({ ...cluster.clientOptions, timeoutMs: TIMEOUT_MS });
  let sum = 0;
  try {
    for await (const { key, value } of client.scan()) sum += crc32(value, crc32(key));
  } finally {
    await client.close();
  }
  return sum;
}
