import { connect } from '../../../client/index.js';
import { internals } from '../../../client/internal.js';
import { EtcdCluster } from '../../harness/etcd-cluster.js';
import { waitFor } from '../../harness/local-cluster.js';
import { MemberState, type View } from '../../../core/view/view.js';
import type { AdvertisedRelay, Way } from '../../harness/relay.js';
import type { LoadClient } from '../steady-load.js';
import { EtcdClient, moveLeader } from './etcd-client.js';
import { noteEpochs, type Trial } from './trial.js';

export const START_MS = 60_000;

export interface Victim {
  readonly pid: number;
  signal(signal: NodeJS.Signals): void;
}

/** Three running members of either system, with default settings, and a client. */
export interface Trio {
  readonly client: LoadClient;
  /** Returns the primary or etcd's leader, or the third member. Throws if they are the same. */
  victim(role: 'primary' | 'secondary'): Promise<Victim>;
  /** The direction in which a relay before a member carries half of each round trip. */
  readonly way: Way;
}

/** How the third member runs. It is made a secondary. */
export interface Third {
  readonly prefix?: readonly string[];
  readonly relay?: AdvertisedRelay;
}

/** True if `servers` servers are up, and every log has the replicas and the primary it should. */
export function isWhole({ members, logs }: View, servers: number): boolean {
  const up = Array.from(members.values()).filter(({ state }) => state === MemberState.Up);
  const rows = Array.from(logs.values());
  return (
    up.length === servers &&
    new Set(rows.flatMap(({ replicas }) => replicas)).size === servers &&
    rows.every(({ replicas, target, ending }) => {
      const isComplete = replicas.toSorted().join() === target.toSorted().join();
      return ending === null && isComplete && replicas[0] === target[0];
    })
  );
}

/** Returns the address of the primary. With three servers, all buckets have the same one. */
export function primaryAddress({ members, rows }: View): string {
  return members.get(rows[0]!.replicas[0]!)!.address;
}

export async function startKvs(trial: Trial, { prefix = [], relay }: Third): Promise<Trio> {
  const place = (name: string) => ({
    prefix: name === 'server-3' ? prefix : [],
    host: '127.0.0.1',
  });
  const cluster = trial.create({ place });
  await cluster.start(2);
  noteEpochs(trial, [cluster.leader]);
  await cluster.settled(2);
  // The server that joins last becomes a secondary.
  const third = await cluster.addServer(relay?.options);
  const client = await connect(cluster.clientOptions);
  trial.defer(() => client.close({ timeoutMs: 0 }));
  const whole = () =>
    waitFor('3 replicas', START_MS, async () => isWhole(await internals(client).view(), 3));
  await whole();
  const victim: Trio['victim'] = async (role) => {
    await whole();
    const address = primaryAddress(await internals(client).view());
    const primary = cluster.servers.find(({ listen }) => listen === address) ?? third;
    return chosen(role, primary, third);
  };
  return { client, victim, way: 'up' };
}

export async function startEtcd(trial: Trial, { prefix = [], relay }: Third): Promise<Trio> {
  const { directory, defer } = trial;
  const prefixOf = (index: number): readonly string[] => (index === 2 ? prefix : []);
  const etcd = await EtcdCluster.start({ directory, relay, prefix: prefixOf });
  defer(() => etcd.stop());
  await moveLeader(etcd, etcd.members[0]!);
  const client = new EtcdClient(etcd.members.map(({ address }) => address));
  defer(() => client.close());
  const victim: Trio['victim'] = async (role) =>
    chosen(role, await etcd.leader(), etcd.members[2]!);
  // A member of etcd sends its messages as the answer to a request of the receiver.
  return { client, victim, way: 'down' };
}

function chosen(role: 'primary' | 'secondary', primary: Victim, third: Victim): Victim {
  if (role === 'primary') return primary;
  if (primary === third) throw new Error('the third member leads; repeat this row');
  return third;
}
