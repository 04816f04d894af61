// A cluster with certificates, its users and namespaces, and the events of `table.ts`.
import { join } from 'node:path';

import { createCa, createClient, createNode } from '../../../src/cli/files/certs-directory.js';
import { connect, type KvsClient } from '../../../src/client/index.js';
import { internals } from '../../../src/client/internal.js';
import { STEPS } from '../../../src/core/common/session-context.js';
import { EtcdConnection } from '../../../src/tools/chaos/etcd/client.js';
import { type Daemon, LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { credentialsOf } from '../../../src/transport/security/credentials.js';
import { type Handles, MANY } from './cases.js';
import type { EventName, Kind } from './table.js';

const SERVERS = 3;
const WAIT_MS = 60_000;
/** Namespaces by their names. `locks` has the locks of those that are not ordered. */
const NAMESPACES = {
  hashed: 'hashed',
  ordered: 'ordered',
  causal: 'causal',
  locks: 'ordered',
} as const;
const KINDS: readonly Kind[] = ['plain', 'hashed', 'ordered', 'causal'];

/** `user` may read and write all keys, `operator` is an administrator. */
export type Role = 'user' | 'operator';
/** The handles of one connection. */
export type Connection = Readonly<Record<Kind, Handles>>;

export class Stage {
  private cluster!: LocalCluster;
  private clusters = 0;
  /** Address of the view leader, also while it restarts. */
  private leader = '';
  private readonly clients: KvsClient[] = [];
  private readonly etcds: EtcdConnection[] = [];
  private readonly tokens = new Map<Role, string>();
  /** An administrator's connection, which follows the replacement of namespaces and cluster. */
  root!: Connection;

  constructor(private readonly directory: string) {}

  private get certsDir(): string {
    return join(this.directory, 'certs');
  }

  async start(): Promise<void> {
    await createCa(this.certsDir);
    await createNode(['127.0.0.1'], this.certsDir);
    await createClient('root', this.certsDir);
    await this.found();
  }

  async stop(): Promise<void> {
    this.closeClients();
    await this.cluster.killAll();
  }

  /** Closes the connections of the last event, and restores the permissions. */
  async reset(): Promise<void> {
    this.closeClients();
    this.root = await this.open();
    await this.grant();
  }

  /** Connects in a role, or as `root`. */
  async open(role?: Role): Promise<Connection> {
    const kvs = await this.connect(role);
    const locks = kvs.namespace('locks', { kind: 'ordered' });
    const etcd = await this.etcdOf(kvs, role);
    const handles = async (kind: Kind): Promise<[Kind, Handles]> => {
      const space = kind === 'plain' ? kvs : kvs.namespace(kind);
      const ordered = kind === 'ordered' ? kvs.namespace(kind, { kind }) : locks;
      // A handle is bound to its namespace at its first use.
      await Promise.all([space, ordered].map((one) => internals(one).space()));
      return [kind, { kvs, space, ordered, etcd }];
    };
    return Object.fromEntries(await Promise.all(KINDS.map(handles))) as Connection;
  }

  /** Writes records, and waits until every server answers with them. */
  async write(kind: Kind, records: readonly (readonly [string, string])[]): Promise<void> {
    const { space } = this.root[kind];
    const written = await Promise.all(records.map(([key, value]) => space.set(key, value)));
    if (kind !== 'causal' || records.length === 0) return;
    // After a replica has returned, clocks are seconds ahead. The writes of other sessions are
    // concurrent with these, and are sure to win only with a later clock.
    const latestMs = Math.max(...written.map(({ version }) => version)) / STEPS;
    await waitFor('the clock of the writes', WAIT_MS, async () => Date.now() > latestMs);
    await this.atEveryServer(async (kvs) => {
      const causal = kvs.namespace(kind);
      return (await Promise.all(records.map(([key]) => causal.get(key)))).every(Boolean);
    });
  }

  /** Returns all records with the prefix, each as `kind key=value@version`. */
  async dump(prefix: string): Promise<string[]> {
    const lists = KINDS.map(async (kind) => {
      const records = await this.root[kind].space.scan({ prefix }).toArray();
      return records.map(({ key, value, version }) => `${kind} ${key}=${value}@${version}`);
    });
    return (await Promise.all(lists)).flat();
  }

  /** Removes all permissions of both roles, and waits until every server knows it. */
  async revoke(): Promise<void> {
    const { admin } = this.root.plain.kvs;
    await admin.users.revoke('operator', { admin: true });
    for (const namespace of Object.keys(NAMESPACES)) {
      await admin.users.revoke('user', { namespace, read: true, write: true });
    }
    await admin.users.revoke('user', { read: true, write: true });
    await this.untilViewHasSpread();
  }

  /**
   * Causes an event, and resolves when it is over. Calls `underWay` while the cluster cannot serve
   * as usual, if the event has such a time.
   */
  async cause(event: EventName, underWay: () => void): Promise<void> {
    const { cluster } = this;
    const { kvs, ordered } = this.root.ordered;
    switch (event) {
      case 'no permission':
        return;
      case 'permission revoked':
        return this.revoke();
      case 'clean restart': {
        const starts = cluster.daemons.map(restarter);
        await cluster.stopAll();
        underWay();
        await Promise.all(starts.map((start) => start()));
        await cluster.settled(SERVERS);
        return;
      }
      case 'primary killed': {
        const primary = await this.primary();
        const start = restarter(primary);
        await primary.kill();
        underWay();
        await ordered.set('failover', 'done');
        await start();
        await cluster.settled(SERVERS);
        return;
      }
      case 'data moved': {
        const { id } = (await this.primary()).ports!;
        await cluster.addServer();
        await kvs.admin.servers.drain(id);
        underWay();
        await cluster.waitForStatus('the drain', WAIT_MS, ({ members, viewChange }) => {
          const drained = members.find(({ member }) => member?.id === id);
          return viewChange?.phase === 'idle' && (drained?.buckets ?? 0) === 0;
        });
        return;
      }
      case 'compaction':
        for (const space of [ordered, this.root.plain.ordered]) {
          await space.compact((await space.set('compaction', 'done')).version);
        }
        return;
      case 'namespace recreated':
        for (const name of Object.keys(NAMESPACES)) await kvs.admin.namespaces.delete(name);
        return this.furnish();
      case 'cluster replaced': {
        const addresses = cluster.daemons.map(({ listen }) => listen);
        await cluster.killAll();
        return this.found(addresses);
      }
    }
  }

  /** Starts an empty cluster, with the view leader and the servers at these addresses. */
  private async found(addresses: readonly string[] = []): Promise<void> {
    const listen = (at: number): string[] => ['--listen', addresses[at] ?? '127.0.0.1:0'];
    this.clusters += 1;
    const cluster = new LocalCluster({
      directory: join(this.directory, `cluster-${this.clusters}`),
      certsDir: this.certsDir,
      // A server that a busy machine holds up must not cause an event of its own.
      leaderOptions: [...listen(0), '--down-after', '3s'],
    });
    this.cluster = cluster;
    await cluster.start(0);
    this.leader = cluster.leaderAddress;
    await Promise.all([1, 2, 3].map((at) => cluster.addServer(listen(at))));
    await cluster.settled(SERVERS);
    const { admin } = await this.connect();
    for (const role of ['user', 'operator'] as const) {
      this.tokens.set(role, await admin.tokens.create(role));
    }
    await this.furnish();
  }

  /** Creates the namespaces with their shared records and permissions. */
  private async furnish(): Promise<void> {
    const { admin } = await this.connect();
    for (const [name, kind] of Object.entries(NAMESPACES)) {
      await admin.namespaces.create(name, { kind });
    }
    this.root = await this.open();
    await this.grant();
    const many = Array.from({ length: MANY.records }, (_, at) => [MANY.prefix + at, 'x'] as const);
    await Promise.all(KINDS.map((kind) => this.write(kind, many)));
  }

  private async grant(): Promise<void> {
    const { admin } = this.root.plain.kvs;
    await admin.users.grant('operator', { admin: true });
    for (const namespace of Object.keys(NAMESPACES)) {
      await admin.users.grant('user', { namespace, read: true, write: true });
    }
    await admin.users.grant('user', { read: true, write: true });
    await admin.users.bind('user', 'ordered');
    await this.untilViewHasSpread();
  }

  private async untilViewHasSpread(): Promise<void> {
    const { epoch } = await this.cluster.status();
    await this.atEveryServer(async (kvs) => (await internals(kvs).view()).epoch >= epoch);
  }

  /** Waits until a condition holds for a new client of each server. */
  private async atEveryServer(holds: (kvs: KvsClient) => Promise<boolean>): Promise<void> {
    for (const { listen, name } of this.cluster.servers) {
      await waitFor(`${name} to catch up`, WAIT_MS, async () => {
        const kvs = await this.connect(undefined, listen);
        return holds(kvs).finally(() => kvs.close());
      });
    }
  }

  /** Returns the server that is the primary of all keys, as it is in an idle cluster. */
  private async primary(): Promise<Daemon> {
    const { members } = await this.cluster.waitForStatus('one primary', WAIT_MS, (status) => {
      return status.members.filter(({ primaries }) => primaries > 0).length === 1;
    });
    const { member } = members.find(({ primaries }) => primaries > 0)!;
    return this.cluster.servers.find(({ ports }) => ports?.id === member?.id)!;
  }

  private async connect(role?: Role, server?: string): Promise<KvsClient> {
    const kvs = await connect({
      ...(server === undefined ? { addresses: this.leader } : { gateways: server }),
      tls: { directory: this.certsDir },
      ...(role !== undefined && { token: this.tokens.get(role)! }),
      timeoutMs: WAIT_MS,
    });
    this.clients.push(kvs);
    return kvs;
  }

  /** Connects to a secondary at an address that a new cluster has, too. */
  private async etcdOf({ admin }: KvsClient, role?: Role): Promise<EtcdConnection> {
    const { primary, replicas } = await admin.locate('a', { namespace: 'ordered' });
    const kept = this.cluster.servers.slice(0, SERVERS).map(({ lastPorts }) => lastPorts?.listen);
    const address = replicas.find((one) => one !== primary && kept.includes(one)) ?? primary;
    const token = role && { token: this.tokens.get(role)! };
    const etcd = new EtcdConnection(
      address,
      credentialsOf({ certsDir: this.certsDir, ...token }),
      WAIT_MS,
    );
    this.etcds.push(etcd);
    return etcd;
  }

  private closeClients(): void {
    for (const etcd of this.etcds.splice(0)) etcd.close();
    for (const client of this.clients.splice(0)) void client.close({ timeoutMs: 0 });
  }
}

/** Returns a function that starts the daemon again at its present address. */
function restarter(daemon: Daemon): () => Promise<void> {
  const { listen } = daemon;
  return () => {
    daemon.spawn(['--listen', listen]);
    return daemon.ready(WAIT_MS);
  };
}
