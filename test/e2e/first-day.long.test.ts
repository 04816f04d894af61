// A new user starts a cluster on several machines, without the documents. Network namespaces stand
// for the machines, each with its own name and Debian's kind of /etc/hosts.
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { environment, waitFor } from '../../src/embedded/daemon.js';
import { BIN } from '../../src/embedded/programs.js';
import { Islands } from '../../src/tools/chaos/islands.js';
import { Page } from './sandbox/page.js';
import { afterTest, temporaryDirectory } from './support.js';

jest.setTimeout(300_000);

const WAIT_MS = 90_000;
const NAMES = ['host-a', 'host-b', 'host-c', 'laptop'];
const READY = /^ready /m;

const obstacle = Islands.obstacle();
const testIfPossible = obstacle === null || process.env['CI'] ? test : test.skip;
if (obstacle !== null) process.stderr.write(`test/e2e/first-day.long.test.ts: ${obstacle}\n`);

class Started {
  output = '';
  readonly closed: Promise<unknown>;

  constructor(readonly child: ChildProcess) {
    for (const stream of [child.stdout!, child.stderr!]) {
      stream.on('data', (part) => (this.output += part));
    }
    this.closed = once(child, 'close');
    afterTest(() => this.end('SIGKILL'));
  }

  async end(signal: NodeJS.Signals): Promise<void> {
    this.child.kill(signal);
    await this.closed;
  }

  async says(pattern: RegExp): Promise<string> {
    await waitFor(String(pattern), WAIT_MS, () => pattern.test(this.output)).catch(() => undefined);
    expect(this.output).toMatch(pattern);
    return pattern.exec(this.output)![0];
  }
}

class Machines {
  private readonly islands = new Islands(NAMES.length);
  private readonly folder = temporaryDirectory();

  constructor() {
    afterTest(() => this.islands.remove());
    for (const name of NAMES) {
      const lines = NAMES.map(
        (one) => `${one === name ? '127.0.1.1' : this.address(one)} ${one}\n`,
      );
      mkdirSync(join(this.folder, name));
      writeFileSync(join(this.folder, name, 'hosts'), ['127.0.0.1 localhost\n', ...lines].join(''));
    }
  }

  address(name: string): string {
    return this.islands.address(NAMES.indexOf(name) + 1);
  }

  /** Starts a line for a shell on a machine. */
  start(name: string, line: string): Started {
    const script = `mount --bind hosts /etc/hosts; echo ${name} >/proc/sys/kernel/hostname
      set -- ${line}; program=$1; shift; exec "$NODE" "$BIN/$program.js" "$@"`;
    const [command = '', ...args] = this.islands.prefix(NAMES.indexOf(name) + 1);
    const env = environment({ NODE: process.execPath, BIN, KVS_TIMEOUT: '60s' });
    const all = [...args, 'unshare', '--mount', '--uts', 'sh', '-ec', script];
    return new Started(spawn(command, all, { cwd: join(this.folder, name), env }));
  }

  /** Starts a daemon, and then the command that its output advises instead. */
  async startCorrected(name: string, line: string): Promise<Started> {
    const first = this.start(name, line);
    const advice = await first.says(new RegExp(`(?<=\`)${line.split(' ')[0]} .*?(?=\`)`));
    await first.end('SIGINT');
    const second = this.start(name, advice);
    await second.says(READY);
    return second;
  }

  /** Runs a command that must succeed, and returns its output. */
  async run(name: string, line: string): Promise<string> {
    const started = this.start(name, line);
    await started.closed;
    expect([started.output, started.child.exitCode]).toEqual([started.output, 0]);
    return started.output;
  }

  /** Uses the cluster from the fourth machine. */
  async use(leader: string): Promise<void> {
    const client = (line: string) => this.run('laptop', `kvs-client --leader ${leader} ${line}`);
    await client('rebalance wait --servers 3');
    await client('set greeting hello');
    await client('setr alice 90 bob 110');
    expect(await client('get bob')).toBe('110');
    const members = await client('members -o wide');
    for (const name of NAMES.slice(0, 3)) expect(members).toContain(` ${this.address(name)}:`);
    expect(members).toContain(' host-a+host-b+host-c ');
    expect(members + (await client('status'))).not.toContain('boot-');
  }

  ip(name: string, line: string): void {
    const [command = '', ...args] = this.islands.prefix(NAMES.indexOf(name) + 1);
    execFileSync(command, [...args, 'ip', ...line.split(' ')]);
  }
}

testIfPossible.each(['names', 'addresses'])(
  'each process needs only the correction in its own output, by %s',
  async (kind) => {
    const machines = new Machines();
    const leader = kind === 'names' ? 'host-a' : machines.address('host-a');
    await machines.startCorrected('host-a', 'kvs-viewleader');
    for (const name of NAMES.slice(0, 3)) {
      await machines.startCorrected(name, `kvs-server --leader ${leader}`);
    }
    await machines.use(leader);
  },
);

testIfPossible('the view leader that a waiting server advises is reached by all', async () => {
  const machines = new Machines();
  const waiting = machines.start('host-b', 'kvs-server --leader host-a --insecure');
  const advice = await waiting.says(/kvs-viewleader .*?(?=`)/);
  await machines.start('host-a', advice).says(READY);
  await machines.startCorrected('host-a', 'kvs-server --leader localhost');
  machines.start('host-c', 'kvs-server --leader host-a --insecure');
  await machines.use('host-a');
});

testIfPossible('the own name leads to a view leader on one address of the machine', async () => {
  const machines = new Machines();
  const own = machines.address('host-a');
  await machines.startCorrected('host-a', `kvs-viewleader --advertise ${own}`);
  // With several addresses, the server cannot know which one the name stands for.
  machines.ip('host-a', 'address add 172.17.0.1/16 dev eth');
  await machines.start('host-a', 'kvs-server --leader host-a --insecure').says(READY);
  await machines.start('host-b', 'kvs-server --leader host-a --insecure').says(READY);
  await machines.run('host-a', 'kvs-client --leader host-a rebalance wait --servers 2');
  await machines.run('laptop', 'kvs-client --leader host-a set greeting hello');
  expect(await machines.run('laptop', 'kvs-client --leader host-a members')).toMatch(/ host-a:\d/);
});

testIfPossible('a server that listens on IPv4 advertises no IPv6 address', async () => {
  const machines = new Machines();
  machines.ip('host-a', 'address add fd00::1/64 dev eth nodad');
  machines.ip('host-b', 'address add fd00::2/64 dev eth nodad');
  await machines.start('host-a', "kvs-viewleader --listen '[::]' --insecure").says(READY);
  const server = "kvs-server --leader '[fd00::1]' --insecure --listen";
  const first = machines.start('host-b', `${server} 0.0.0.0`);
  expect(await first.says(/reach this server at|--listen '\[::\]'/)).toBe("--listen '[::]'");
  await first.end('SIGKILL');
  machines.start('host-b', `${server} '[::]'`);
  await machines.run('host-a', 'kvs-client rebalance wait');
  await machines.run('host-a', 'kvs-client set greeting hello');
});

testIfPossible('the commands of the page work, and servers follow new addresses', async () => {
  const machines = new Machines();
  const page = new Page('docs/first-cluster.md');
  const linesOf = (block: number): string[][] =>
    page
      .commands('Three machines', block)
      .trimEnd()
      .split('\n')
      .map((line) => line.split('$ '));
  for (const [name = '', line = ''] of linesOf(0)) {
    // One server has all interfaces, and the others the address that they chose.
    const more = name === 'host-c' ? ' --listen 0.0.0.0' : '';
    await machines.start(name, line + more).says(READY);
  }
  let last = '';
  for (const [name = '', line = ''] of linesOf(1)) last = await machines.run(name, line);
  expect(last).toBe('hello');

  const client = (line: string) => machines.run('laptop', `kvs-client --leader host-a ${line}`);
  for (const name of ['host-b', 'host-c']) {
    const former = machines.address(name);
    machines.ip(name, `address del ${former}/24 dev eth`);
    machines.ip(name, `address add ${former}0/24 dev eth`);
    const isBack = new RegExp(` ${former}0:\\d+ +up +2048 `);
    await waitFor(`${name} to return`, WAIT_MS, async () => isBack.test(await client('members')));
  }
  await client('rebalance wait --servers 3');
  await client('set greeting again');
});
