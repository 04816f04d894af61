import type { Daemon, LocalCluster } from '../harness/local-cluster.js';
import type { ClusterEvent } from './system.js';

const KEY = 'key';
const MOVE_MS = 1_800_000;

export const KILL_PRIMARY: ClusterEvent = {
  name: '`kill -9` of a primary, until its key is written',
  async happen(cluster, client) {
    const { primary } = await client.admin.locate(KEY);
    await running(cluster)
      .find(({ listen }) => listen === primary)!
      .kill();
    await client.set(KEY, '');
  },
};

export const RESTART_SERVER: ClusterEvent = {
  name: 'it restarts and catches up',
  async happen(cluster) {
    const server = cluster.servers.find(({ alive }) => !alive)!;
    server.spawn();
    await server.ready();
    await settled(cluster);
  },
};

export const ADD_SERVER: ClusterEvent = {
  name: 'a server joins and receives its buckets',
  async happen(cluster) {
    await cluster.addServer();
    await settled(cluster);
  },
};

export const DRAIN_SERVER: ClusterEvent = {
  name: 'it is drained and stopped',
  async happen(cluster, client) {
    const server = cluster.servers.at(-1)!;
    const { id } = server.ports!;
    await client.admin.servers.drain(id);
    await cluster.drained(id, MOVE_MS);
    await server.stop();
    await settled(cluster);
  },
};

function running(cluster: LocalCluster): Daemon[] {
  return cluster.servers.filter(({ alive }) => alive);
}

function settled(cluster: LocalCluster): Promise<unknown> {
  return cluster.settled(running(cluster).length, MOVE_MS);
}
