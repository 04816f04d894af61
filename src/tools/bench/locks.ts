// Contenders that ask for one lock at the same moment, and release it as soon as they have it.
import { randomUUID } from 'node:crypto';
import process from 'node:process';

import { Latencies } from '../../cli/workload/latencies.js';
import { LockService } from '../../wire/gen/etcd/lock.js';
import { LeaseService } from '../../wire/gen/etcd/rpc.js';
import { EtcdConnection } from '../chaos/etcd/client.js';
import { cpuMs, type Report } from './figures.js';
import type { Turn } from './system.js';

/** Outlasts a turn, so that no lease needs renewal. */
const LEASE_SECONDS = 120;

/** Repeats whole contests, at least one, for the time of the turn. Throws if a call fails. */
export async function contests(
  contend: (lock: string, index: number) => Promise<unknown>,
  servers: readonly number[],
  turn: Turn,
): Promise<Report> {
  const latencies = new Latencies();
  const [beganMs, serversBefore, ownBefore] = [
    performance.now(),
    cpuMs(servers),
    process.cpuUsage(),
  ];
  const seconds = (): number => (performance.now() - beganMs) / 1000;
  do {
    const [lock, startMs] = [randomUUID(), performance.now()];
    const contenders = Array.from({ length: turn.inFlight }, async (_, index) => {
      await contend(lock, index);
      latencies.add(performance.now() - startMs);
    });
    await Promise.all(contenders);
  } while (seconds() < turn.seconds);
  const { user, system } = process.cpuUsage(ownBefore);
  return {
    seconds: seconds(),
    latencies: latencies.toCounts(),
    errors: 0,
    firstError: '',
    clientCpuMs: (user + system) / 1000,
    serverCpuMs: cpuMs(servers) - serversBefore,
  };
}

/** The contenders use etcd's lock API, spread evenly over `addresses`, each with its own lease. */
export async function etcdContests(
  addresses: readonly string[],
  servers: readonly number[],
  turn: Turn,
): Promise<Report> {
  const connections = addresses.map((address) => new EtcdConnection(address));
  const leases: string[] = [];
  const contend = async (lock: string, index: number): Promise<void> => {
    const etcd = connections[index % connections.length]!;
    const { ID } = await etcd.call(LeaseService.leaseGrant, { TTL: LEASE_SECONDS, ID: '0' });
    leases.push(ID);
    const request = { name: Buffer.from(lock), lease: ID };
    const { key } = await etcd.call(LockService.lock, request, LEASE_SECONDS * 1000);
    await etcd.call(LockService.unlock, { key });
  };
  try {
    const report = await contests(contend, servers, turn);
    // Otherwise the leases would expire during a later turn.
    while (leases.length > 0) {
      const some = leases.splice(0, turn.inFlight);
      await Promise.all(some.map((ID) => connections[0]!.call(LeaseService.leaseRevoke, { ID })));
    }
    return report;
  } finally {
    for (const connection of connections) connection.close();
  }
}
