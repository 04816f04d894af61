// `kvs-client` in the process of the test, because a process of its own costs 0.4 s of CPU time.
import { PassThrough, Readable } from 'node:stream';
import { buffer, text } from 'node:stream/consumers';

import type { LocalCluster, Ran } from '../../src/tools/harness/local-cluster.js';

/** Where a cluster is, and the certificates of its clients. */
export type Reachable = Pick<LocalCluster, 'leaderAddress' | 'certsDir'>;

/** Runs a command against a cluster, as `root` if that has certificates. */
export async function runClient(
  { leaderAddress: leader, certsDir }: Reachable,
  args: readonly string[],
  input: string | Uint8Array = '',
): Promise<Ran> {
  const { processSurroundings, run } = await import('../../src/cli/client/client-main.js');
  const [stdout, stderr] = [new PassThrough(), new PassThrough()];
  const [out, errors] = [buffer(stdout), text(stderr)];
  const stdin = Readable.from([Buffer.from(input)], { objectMode: false });
  const target = { leader, ...(certsDir !== undefined && { certsDir, user: 'root' }) };
  const code = await run(
    [...args],
    { ...processSurroundings(new AbortController().signal), stdin, stdout, stderr },
    new Map(Object.entries(target).map(([name, value]) => [name, [value, 'shell']])),
  );
  stdout.end();
  stderr.end();
  return { code, stdout: await out, stderr: await errors };
}
