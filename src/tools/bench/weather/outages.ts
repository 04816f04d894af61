import { setTimeout as pause } from 'node:timers/promises';

import type { View } from '../../../core/view/view.js';
import { waitFor } from '../../harness/local-cluster.js';
import type { Figures } from '../figures.js';
import type { SteadyLoad } from '../steady-load.js';
import { moveLeader } from './etcd-client.js';
import { type Machine, Machines, type Roles, type StoreKind, viewAt } from './machines.js';
import { clock, finish, loggedEpochs, longestOf, type Trial } from './trial.js';
import { START_MS } from './trios.js';

type Role = keyof Roles;

const ROLE_NAMES = {
  primary: 'the primary',
  active: 'the active view leader',
  etcd: 'etcd’s leader',
} as const;
/** The roles of the machine that fails. Their number is odd, so each meets both kinds of fault. */
const COMBINATIONS: readonly (readonly Role[])[] = [
  ['primary', 'active'],
  ['primary', 'active', 'etcd'],
  ['active'],
  ['primary'],
  ['active', 'etcd'],
  ['primary', 'etcd'],
  ['etcd'],
];
/** A machine stays away longer than a failover takes, so that its return cannot shorten one. */
const AWAY_MS = 4000;
const FOURTH_PORT = 7411;
const SAMPLE_MS = 500;

/** Kills and cuts off one of three machines in turns, under the steady load. */
export async function loseMachines(trial: Trial, kind: StoreKind, kills: number): Promise<Figures> {
  const [machines, load] = await Machines.start(trial, kind);
  const combinations = COMBINATIONS.filter((some) => kind === 'etcd' || !some.includes('etcd'));
  const longest: Record<string, number> = {};
  load.start();
  for (let fault = 0; fault < kills; fault += 1) {
    const [first, failedBefore] = [load.samples.length, load.failures.length];
    const victim = await arrange(machines, combinations[fault % combinations.length]!);
    const roles = await machines.whole();
    const had = (Object.keys(ROLE_NAMES) as Role[]).filter((role) => roles[role] === victim);
    const [isKill, at] = [fault % 2 === 0, clock()];
    if (isKill) await machines.kill(victim);
    else machines.islands.cut(victim.number);
    await Promise.all([survival(machines, victim, load), pause(AWAY_MS)]);
    const back = clock();
    if (isKill) await machines.boot(victim);
    else machines.islands.heal(victim.number);
    await machines.whole();
    await progress(load);
    const ms = longestOf(load.samples.slice(first));
    const figure = had.includes('etcd') ? 'withEtcdLeaderMs' : 'withoutEtcdLeaderMs';
    longest[figure] = Math.max(longest[figure] ?? 0, ms);
    trial.note(
      `${at} machine ${victim.number} ${isKill ? 'killed' : 'cut off'} until ${back}, with ` +
        `${had.map((role) => ROLE_NAMES[role]).join(', ') || 'no role'}: longest ` +
        `${ms.toFixed(0)} ms, ${load.failures.length - failedBefore} failed`,
    );
  }
  return { ...(await finish(trial, load)), ...(kind === 'etcd' && longest) };
}

/** Moves roles until one machine has exactly the wanted ones. Returns that machine. */
async function arrange(machines: Machines, wanted: readonly Role[]): Promise<Machine> {
  const roles = await machines.whole();
  const { primary, active } = roles;
  const secondaries = machines.all.filter((one) => one !== primary);
  const fitting = secondaries.find((one) => (one === active) === wanted.includes('active'));
  const victim = wanted.includes('primary') ? primary : (fitting ?? secondaries[0]!);
  const placeOf = (role: Role): Machine => {
    if (wanted.includes(role)) return victim;
    return roles[role] === victim ? secondaries.find((one) => one !== victim)! : roles[role]!;
  };
  await machines.activate(placeOf('active'), active);
  const { etcd } = machines.store;
  if (etcd !== null) await moveLeader(etcd, placeOf('etcd').etcd!);
  return victim;
}

/** Waits until the other machines have a view without the victim, and serve the load. */
async function survival(machines: Machines, victim: Machine, load: SteadyLoad): Promise<void> {
  const others = machines.all.filter((one) => one !== victim);
  await machines.active(`a view without machine ${victim.number}`, others, ({ members, rows }) =>
    rows[0]!.replicas.every((one) => members.get(one)!.address !== victim.server.listen),
  );
  await progress(load);
}

/** Waits until a write and a read that begin from now on have succeeded. */
async function progress({ samples }: SteadyLoad): Promise<void> {
  const [first, nowMs] = [samples.length, performance.now()];
  await waitFor('a write and a read to succeed', START_MS, () => {
    const done = samples.slice(first).filter((one) => one.startMs > nowMs && !one.hasFailed);
    return new Set(done.map(({ isWrite }) => isWrite)).size === 2;
  });
}

/** Pauses the view's etcd for `seconds` under the steady load, while a server asks to join. */
export async function loseStore(trial: Trial, seconds: number): Promise<Figures> {
  const [machines, load] = await Machines.start(trial, 'etcd');
  const seen: View[] = [];
  const look = async (): Promise<void> => {
    const views = await Promise.all(machines.all.map(({ server }) => viewAt(server, 'server')));
    seen.push(...views.filter((view) => view !== null));
  };
  const timer = setInterval(() => void look(), SAMPLE_MS);
  trial.defer(() => clearInterval(timer));
  load.start();
  trial.note(`${clock()} the store is away`);
  for (const { etcd } of machines.all) etcd!.signal('SIGSTOP');
  const fourth = machines.server('server-4', 1, FOURTH_PORT);
  fourth.spawn();
  await pause(seconds * 1000);
  trial.note(`${clock()} the store is back`);
  for (const { etcd } of machines.all) etcd!.signal('SIGCONT');
  await fourth.ready(START_MS);
  await machines.whole(4);
  const figures = await finish(trial, load);
  clearInterval(timer);
  await look();
  // A view leader may log an epoch after the servers have received it.
  await Promise.all(machines.leaders.map((leader) => leader.stop()));
  const wrong = wrongEpochs(loggedEpochs(machines.leaders), seen);
  if (wrong.length > 0) trial.note(`lost or repeated: epochs ${wrong.join(', ')}`);
  return { ...figures, wrongEpochs: wrong.length };
}

type Epochs = readonly Pick<View, 'epoch' | 'reason'>[];

/** Returns the epochs that were not published exactly once, or that a server saw differently. */
export function wrongEpochs(published: Epochs, seen: Epochs): number[] {
  const last = Math.max(...[...published, ...seen].map(({ epoch }) => epoch));
  return Array.from({ length: last }, (_, index) => index + 1).filter((epoch) => {
    const [first, ...again] = published.filter((one) => one.epoch === epoch);
    if (first === undefined || again.length > 0) return true;
    return seen.some((one) => one.epoch === epoch && one.reason !== first.reason);
  });
}
