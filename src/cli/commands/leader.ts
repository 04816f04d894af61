import type { Command } from 'commander';

import { machinesOf } from '../../client/health.js';
import { isLive } from '../../transport/discovery/liveness.js';
import type { ViewLeaderStatus, ViewStoreStatus } from '../../wire/gen/kvs/v1/leader.js';
import type { Session } from '../client/session.js';
import { Exit } from '../exit-code.js';

/** Adds `leader`, which shows the view leaders. */
export function addLeaderCommands(program: Command, session: Session): void {
  program
    .command('leader')
    .description('show the view leaders')
    .command('list')
    .description('list the view leaders, which one is active, and their store')
    .addHelpText('after', '\nExample:\n  $ kvs-client --leader a,b,c leader list')
    .action(() => listLeaders(session));
}

async function listLeaders(session: Session): Promise<void> {
  const { output, surroundings, target } = session;
  const { role, leaders, store } = await surroundings.leaders(target);
  if (role !== 'active') {
    output.note('no active view leader answers; this list comes from a standby view leader');
    session.exitCode = Exit.Unavailable;
  }
  // The servers of a machine know its name.
  const status = role === 'active' ? await surroundings.status(target).catch(() => null) : null;
  const nameOf = machinesOf({ members: status?.members ?? [], leaders });
  const rows = leaders.map((one) => {
    return { ...leaderFields(one), machine: nameOf(one.machine), store: storeFields(store) };
  });
  const cells = rows.map(({ address, state, since, id, zone, machine, build }, at) => {
    const { role: own, silentMs } = leaders[at]!;
    const silent = `${(silentMs / 1000).toFixed(1)} s`;
    return [address, own, state, silent, since ?? '-', id, zone, machine, build ?? '-'];
  });
  const head = ['ADDRESS', 'ROLE', 'STATE', 'SILENT', 'SINCE', 'ID', 'ZONE', 'MACHINE', 'BUILD'];
  const text = output.table(head, cells, ['ID', 'ZONE', 'MACHINE']);
  await output.list(rows, `${text}\n\nstore  ${storeLine(store)}`);
}

interface LeaderFields {
  readonly id: string;
  readonly address: string;
  readonly active: boolean;
  readonly since: string | null;
  readonly state: 'up' | 'silent';
  readonly silent_ms: number;
  readonly zone: string;
  readonly machine: string;
  readonly build: string | null;
}

export function leaderFields(leader: ViewLeaderStatus): LeaderFields {
  const { id, address, role, sinceMs, silentMs, zone, machine } = leader;
  const since = sinceMs === 0 ? null : new Date(sinceMs).toISOString();
  const state = isLive(leader) ? 'up' : 'silent';
  return {
    id,
    address,
    active: role === 'active',
    since,
    state,
    silent_ms: silentMs,
    zone,
    machine,
    build: leader.build?.name ?? null,
  };
}

export function storeFields(store: ViewStoreStatus | undefined): object | null {
  if (store === undefined) return null;
  return { name: store.name, shared: store.shared, problem: store.problem };
}

export function storeLine(store: ViewStoreStatus | undefined): string {
  if (store === undefined) return 'not known';
  return store.problem === '' ? store.name : `${store.name} (fails: ${store.problem})`;
}
