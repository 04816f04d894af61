import { randomBytes } from 'node:crypto';
import { createReadStream, existsSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import type { Readable } from 'node:stream';
import { finished } from 'node:stream/promises';
import { crc32 } from 'node:zlib';

import { count, size } from '../../cli/output.js';
import { connect } from '../../client/index.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import { faultAt, type LinkFault } from '../harness/relay.js';
import { withClusters } from '../harness/temporary-clusters.js';
import { threeDigits } from './figures.js';
import { occasionOf } from './machine.js';

const VALUE_BYTES = 64 * 1024;
const SERVERS = 3;
const WRITERS = 32;
const TIMEOUT_MS = 60_000;
/** Makes a process report its peak memory at its exit. */
const PEAK = `import { readFileSync } from 'node:fs';
process.on('exit', () => console.error(/VmHWM.*/.exec(readFileSync('/proc/self/status'))[0]));`;

interface Row {
  readonly what: string;
  readonly seconds: number;
  /** Peak memory of `kvs-client`; 0 for a plain copy. */
  readonly peakBytes: number;
}

interface MeasuredBackups {
  readonly bytes: number;
  readonly rows: readonly Row[];
  readonly occasion: string;
}

/** Measures backups and restores of `bytes` with a real S3 server. Throws if one is wrong. */
export function measureBackups(bytes: number): Promise<MeasuredBackups> {
  return withClusters(async (create, directory) => {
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
    const rows: Row[] = [];
    const timed = async (what: string, work: () => Promise<number>): Promise<void> => {
      const startMs = performance.now();
      const peakBytes = await work();
      rows.push({ what, seconds: (performance.now() - startMs) / 1000, peakBytes });
    };
    const run = (what: string, cluster: LocalCluster, args: string[], fault?: LinkFault) =>
      timed(what, async () => {
        Object.assign(clientEnvironment, s3.environment(fault ? 'relay' : 'direct'));
        Object.assign(s3.relay, { fault: fault ?? null, hits: 0 });
        const { code, stderr } = await cluster.client(args);
        if (code !== 0) throw new Error(`${what}: ${stderr}`);
        if (fault && s3.relay.hits === 0) throw new Error(`${what}: no connection was cut`);
        return 1024 * Number(/VmHWM:\s*(\d+)/.exec(stderr)![1]);
      });
    try {
      const source = await start();
      const sum = await fill(source, Math.ceil(bytes / VALUE_BYTES));
      const file = join(directory, 'backup');
      await run('backup into a file', source, ['backup', file]);
      const plain = { Bucket: 'backups', Key: 'plain' };
      const ContentLength = statSync(file).size;
      await timed('plain upload of that file', async () => {
        const Body = createReadStream(file, { highWaterMark: 2 ** 20 });
        await s3.client.putObject({ ...plain, Body, ContentLength });
        return 0;
      });
      await rm(file);
      const [whole, cut] = ['s3://backups/whole', 's3://backups/cut'];
      await run('backup into S3', source, ['backup', whole]);
      await run('the same, cut midway', source, ['backup', cut], faultAt('up', 'cut', bytes / 2));
      await source.killAll();
      await timed('plain download', async () => {
        await finished(((await s3.client.getObject(plain)).Body as Readable).resume());
        return 0;
      });
      await run('`backup verify` from S3', source, ['backup', 'verify', whole]);
      for (const [what, target, fault] of [
        ['restore from S3', whole, undefined],
        ['the same, cut midway', cut, faultAt('down', 'cut', bytes / 2, 1.5 * bytes)],
      ] as const) {
        const cluster = await start();
        await run(what, cluster, ['restore', target], fault);
        if ((await sumOf(cluster)) !== sum) throw new Error(`${target} has other records`);
        await cluster.killAll();
      }
      return { bytes: ContentLength, rows, occasion: occasionOf(['MinIO']) };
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

export function backupsTable({ bytes, rows, occasion }: MeasuredBackups): string {
  const lines = rows.map(({ what, seconds, peakBytes }) => {
    const rate = threeDigits(bytes / 1e6 / seconds);
    return `| ${what} | ${threeDigits(seconds)} | ${rate} | ${peakBytes ? size(peakBytes) : ''} |`;
  });
  const megabytes = count(Math.round(bytes / 1e6));
  return `A backup of ${megabytes} MB, with random values of ${size(VALUE_BYTES)}.
Times include the start of \`kvs-client\`. A plain copy is one request of the same S3 library. A
restore downloads the backup twice, because it checks it first, and writes three copies. For a cut,
a proxy resets the connection in the middle of each transfer. All restored records are compared.

| | seconds | MB/s | peak memory of \`kvs-client\` |
|---|--:|--:|--:|
${lines.join('\n')}

\`make bench BENCH=backups\`, 1 round: ${occasion}.
`;
}

export function saveBackups(docs: string, measured: MeasuredBackups): void {
  writeFileSync(fileIn(docs), `${JSON.stringify(measured)}\n`);
}

/** Returns the section of docs/benchmarks.md, if results are saved in `docs`. */
export function backupsSections(docs: string): string[] {
  if (!existsSync(fileIn(docs))) return [];
  const measured = JSON.parse(readFileSync(fileIn(docs), 'utf8')) as MeasuredBackups;
  const source = 'The table is written from [these results](benchmarks/backups.json).';
  return [`## Backups and S3\n\n${source}\n${backupsTable(measured)}`];
}

function fileIn(docs: string): string {
  return join(docs, 'benchmarks', 'backups.json');
}
