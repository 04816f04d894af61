import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { Code } from '../core/common/codes.js';
import { KvsError } from '../runtime/kvs-error.js';
import { Daemon } from './daemon.js';
import { Janitor } from './janitor.js';

const MOST_SERVERS = 16;
const FREE_PORT = '127.0.0.1:0';
/** Tests need neither large caches nor a reserve on the disk. */
const SERVER_OPTIONS = ['--memory', '64MiB', '--min-free', '16MiB'];

export interface TestClusterOptions {
  /** Number of servers, from 1 to 16. Default: 1. Each record has a copy on up to three. */
  readonly servers?: number;
}

/**
 * A cluster of real processes on free loopback ports, for tests. Servers are numbered from 0.
 * Methods reject with `INVALID` for another number, and with `CLOSED` after `close`.
 */
export class TestCluster {
  private readonly directory = mkdtempSync(join(tmpdir(), 'kvs-test-'));
  private readonly janitor = new Janitor(this.directory);
  /** All processes. The first is the view leader, which may also be the only server. */
  private readonly daemons: Daemon[] = [];
  private readonly members: Daemon[] = [];
  private closing: Promise<void> | null = null;

  private constructor() {}

  /** @internal */
  static async start(servers: number): Promise<TestCluster> {
    const cluster = new TestCluster();
    try {
      await cluster.found(servers);
      return cluster;
    } catch (error) {
      await cluster.close();
      throw error;
    }
  }

  /** `kvs://127.0.0.1:PORT`, for `connect` and `KVS_URL`. */
  get url(): string {
    return `kvs://${this.address}`;
  }

  /** Ends all processes and removes their data. May be called again. */
  close(): Promise<void> {
    return (this.closing ??= this.end());
  }

  private get address(): string {
    return this.daemons[0]!.lastPorts!.listen;
  }

  private async found(servers: number): Promise<void> {
    const { members } = this;
    if (servers === 1) {
      members.push(this.add('server-0', ['--dev', '--listen', FREE_PORT, ...SERVER_OPTIONS]));
      await members[0]!.ready();
      return;
    }
    // Writes continue while one server is away, and a resumed server has no probation.
    const copies = Math.min(3, servers);
    const rules = ['--replicas', `${copies}`, '--min-in-sync', `${copies - 1}`, '--slow-after=off'];
    const ports = ['--listen', FREE_PORT, '--http', FREE_PORT];
    await this.add('leader', [...ports, ...rules], 'kvs-viewleader').ready();
    for (let n = 0; n < servers; n += 1) {
      members.push(this.add(`server-${n}`, ['--leader', this.address, ...SERVER_OPTIONS]));
    }
    await Promise.all(members.map((server) => server.ready()));
  }

  private add(name: string, options: string[], program: Daemon['program'] = 'kvs-server'): Daemon {
    const daemon = new Daemon(name, program, join(this.directory, name), options, false, [], []);
    this.daemons.push(daemon);
    daemon.onChange = () => {
      this.janitor.watch(this.daemons.filter(({ alive }) => alive).map(({ pid }) => pid));
    };
    daemon.spawn();
    return daemon;
  }

  private async end(): Promise<void> {
    await Promise.all(this.daemons.map((daemon) => daemon.kill()));
    rmSync(this.directory, { recursive: true, force: true });
    await this.janitor.close();
  }
}

/** Starts a cluster for tests. */
export async function testCluster({ servers = 1 }: TestClusterOptions = {}): Promise<TestCluster> {
  if (servers > MOST_SERVERS) throw KvsError.ofCode(Code.Invalid, 'there are too many servers');
  return TestCluster.start(servers);
}
