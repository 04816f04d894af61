// What goes wrong at the hands of a newcomer: one clear line, the right exit code, nothing lost (U1).
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { credentials, status } from '@grpc/grpc-js';
import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { type Daemon, waitFor } from '../../src/tools/harness/local-cluster.js';
import { LeaderServiceClient, RegisterRequest } from '../../src/wire/gen/kvs/v1/leader.js';
import { newCluster, startCluster, temporaryDirectory, THROUGH_FAULTS_MS } from './support.js';
import { sharedCluster, type SharedCluster, unique } from '../support/shared-cluster.js';

jest.setTimeout(120_000);

const BIN = fileURLToPath(new URL('../../bin/', import.meta.url));
const ANY = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0'];
const running: ChildProcess[] = [];

afterEach(() => {
  for (const child of running.splice(0)) child.kill('SIGKILL');
});

/** A daemon under the eyes of the test. */
class Watched {
  text = '';
  readonly ended: Promise<unknown>;
  private readonly child: ChildProcess;

  constructor(program: 'kvs-server' | 'kvs-viewleader', ...args: string[]) {
    this.child = spawn(process.execPath, [join(BIN, `${program}.js`), ...args]);
    running.push(this.child);
    for (const stream of [this.child.stdout, this.child.stderr]) {
      stream?.on('data', (data: Buffer) => (this.text += data.toString()));
    }
    this.ended = once(this.child, 'close');
  }

  stop(): void {
    this.child.kill('SIGTERM');
  }

  async says(pattern: RegExp): Promise<void> {
    await waitFor(`"${pattern.source}" in: ${this.text}`, 20_000, () => pattern.test(this.text));
  }

  /** Ends by itself with exit code 1 and this as its last line. */
  async refuses(pattern: RegExp): Promise<void> {
    await this.ended;
    expect(this.text.trimEnd().split('\n').at(-1)).toMatch(pattern);
    expect(this.child.exitCode).toBe(1);
  }
}

function dataOf(daemon: Daemon | undefined): string {
  return join(daemon?.directory ?? '', 'data');
}

describe('clients', () => {
  let cluster: SharedCluster;

  /** The exit code, after checking that there is one line and that it says this. */
  async function refused(
    args: readonly string[],
    says: RegExp,
    input = '',
  ): Promise<number | null> {
    const { code, stderr } = await cluster.client(args, input);
    expect(stderr.trimEnd().split('\n')).toHaveLength(1);
    expect(stderr).toMatch(says);
    return code;
  }

  test('keys and values out of bounds, unknown keys, wrong addresses', async () => {
    cluster = await sharedCluster();
    const key = unique('k');
    expect((await cluster.client(['set', key, 'kept'])).code).toBe(0);
    expect(await refused(['get', 'nothing'], /NOT_FOUND.*"nothing"/)).toBe(3);
    expect(await refused(['get', ''], /INVALID.*empty/)).toBe(2);
    expect(await refused(['set', '', 'v'], /INVALID.*empty/)).toBe(2);
    expect(await refused(['set', 'k'.repeat(4097), 'v'], /TOO_LARGE.*4097.*4 KiB/)).toBe(1);
    const large = 'v'.repeat(1.5 * 1024 * 1024 + 1);
    expect(await refused(['set', key, '-'], /TOO_LARGE.*1572865.*1\.5 MiB/, large)).toBe(1);
    expect(await refused(['set', key], /USAGE.*missing/)).toBe(2);
    expect(await refused(['frob'], /USAGE.*unknown command/)).toBe(2);
    const wrongAddress = ['--leader', '127.0.0.1:1', '--timeout', '1s', 'get', key];
    expect(await refused(wrongAddress, /UNAVAILABLE.*connection refused at 127\.0\.0\.1:1;/)).toBe(
      5,
    );
    expect(await refused(['--leader', 'a b', 'get', key], /INVALID.*"a b"/)).toBe(2);
    expect((await cluster.client(['get', key])).stdout.toString()).toBe('kept');
    // The bounds themselves are fine.
    expect((await cluster.client(['set', 'k'.repeat(4096), '-'], large.slice(1))).code).toBe(0);
  });
});

describe('daemons', () => {
  test('a server waits for its view leader and says so; Ctrl-C ends it', async () => {
    const data = ['--data-dir', temporaryDirectory()];
    const server = new Watched('kvs-server', '--leader', '127.0.0.1:1', ...ANY, ...data);
    await server.says(/waiting for the view leader at 127\.0\.0\.1:1: connect ECONNREFUSED/);
    expect(server.text).not.toMatch(/^ready/m);
    server.stop();
    await server.ended;
  });

  test('ports and directories in use', async () => {
    const cluster = await startCluster(2);
    const [first] = cluster.servers;
    const elsewhere = ['--data-dir', temporaryDirectory()];
    const leader = ['--leader', cluster.leaderAddress];
    const taken = ['--listen', first?.listen ?? '', '--http', '127.0.0.1:0'];
    await new Watched('kvs-server', ...leader, ...taken, ...elsewhere).refuses(/ADDRESS_IN_USE/);
    await new Watched('kvs-viewleader', ...taken, ...elsewhere).refuses(
      /ADDRESS_IN_USE|NOT_A_DATA/,
    );
    const held = ['--data-dir', dataOf(first)];
    await new Watched('kvs-server', ...leader, ...ANY, ...held).refuses(
      /IN_USE.*nothing was changed.*--data-dir/,
    );
    const view = ['--data-dir', dataOf(cluster.leader)];
    await new Watched('kvs-viewleader', ...ANY, ...view).refuses(/IN_USE/);
    await new Watched('kvs-viewleader', ...ANY, ...held).refuses(
      /NOT_A_DATA_DIRECTORY.*nothing was changed/,
    );
    await new Watched('kvs-server', ...leader, ...ANY, ...view).refuses(/NOT_A_DATA_DIRECTORY/);
    await cluster.settled(2);
  });

  test('say at their start where their data is, and whether there is any', async () => {
    const cluster = await startCluster(1);
    const [server] = cluster.servers;
    await cluster.stopAll();
    for (const daemon of [cluster.leader, server!]) {
      daemon.spawn(daemon === server ? [] : ['--listen', cluster.leaderAddress]);
      await daemon.ready();
      const log = readFileSync(join(daemon.directory, 'log'), 'utf8');
      // The advised command for other machines has the directory, too.
      const lines = log.split('\n').filter((line) => !line.includes('--data-dir'));
      const found = lines.filter((line) => line.includes(dataOf(daemon)));
      expect(found).toEqual([
        expect.stringMatching(/has no (data: this is the|view: a) new/),
        expect.stringMatching(/(starts with the data|resumes from epoch \d+) in/),
      ]);
    }
  });

  test('a server that registers with an invalid address is not admitted', async () => {
    const cluster = await startCluster(2);
    const leader = new LeaderServiceClient(cluster.leaderAddress, credentials.createInsecure());
    const request = RegisterRequest.create({ id: 'stray', address: 'nowhere', weight: 1 });
    const refusal = await new Promise((resolve) => leader.register(request, resolve));
    leader.close();
    expect(refusal).toMatchObject({
      code: status.INVALID_ARGUMENT,
      details: expect.stringMatching(/"nowhere" is not an address.*not registered/),
    });
    await cluster.settled(2);
  });

  test('a server of another cluster is refused and keeps its data', async () => {
    const cluster = await startCluster(2);
    await cluster.client(['set', 'k', 'kept']);
    const other = newCluster();
    await other.start(1);
    await other.settled(1);
    const [first] = cluster.servers;
    await first?.kill();
    const data = ['--data-dir', dataOf(first)];
    const lost = new Watched('kvs-server', '--leader', other.leaderAddress, ...ANY, ...data);
    await lost.refuses(/FOREIGN_CLUSTER.*the server's data is kept/);
    first?.spawn();
    await first?.ready();
    await cluster.settled(2);
    expect(
      (await cluster.client(['get', 'k', '--timeout', `${THROUGH_FAULTS_MS}ms`])).stdout.toString(),
    ).toBe('kept');
  });

  test('a damaged data directory is refused, and not changed (D7)', async () => {
    const cluster = await startCluster(2);
    await cluster.client(['set', 'k', 'kept']);
    const [first] = cluster.servers;
    await first?.kill();
    const log = join(dataOf(first), 'log');
    const file = join(log, readdirSync(log).toSorted()[0] ?? '');
    const content = readFileSync(file);
    content.fill(0xff, 40, 48);
    writeFileSync(file, content);
    const args = ['--leader', cluster.leaderAddress, ...ANY, '--data-dir', dataOf(first)];
    await new Watched('kvs-server', ...args).refuses(/DAMAGED.*--if-damaged replace/);
    expect(readFileSync(file).equals(content)).toBe(true);
  });
});
