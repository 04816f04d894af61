import { checkLists } from '../checkers/lists.js';
import { checkHistory, checkLastWrites } from '../checkers/register.js';
import { checkAtomicity, checkTotal } from '../checkers/transactions.js';
import { MemberState } from '../../core/view/view.js';
import { type Daemon, type LocalCluster, waitFor } from '../harness/local-cluster.js';
import { BALANCE, Workload } from './workload.js';
import { coverage } from './coverage.js';

const SERVERS = 4;
const CLIENTS = 8;
/** Number of operations that must succeed before a scenario continues. */
const OPERATIONS = 200;
const DONE_MS = 30_000;

/** Faults of a cluster while clients work. `say` prints them. */
export type Scenario = (
  cluster: LocalCluster,
  say: (line: string) => void,
  /** Returns the number of answered operations so far. */
  answered: () => number,
) => Promise<void>;

/** Repeatedly pauses a process for longer than its lease. */
export function pauses(times: number): Scenario {
  return async (cluster, say) => {
    for (let time = 1; time <= times; time += 1) {
      const victim = pick(cluster.servers);
      const forMs = 800 + Math.random() * 1700;
      victim.signal('SIGSTOP');
      await pause(forMs);
      coverage.count('fault pause');
      victim.signal('SIGCONT');
      say(`${time}: SIGSTOP ${victim.name} for ${forMs.toFixed(0)} ms`);
      await pause(300 + Math.random() * 700);
    }
  };
}

/**
 * Kills servers while processes keep standing still for about half a second, as on an overloaded
 * host. The cluster must take each dead server out and continue before the stalls end.
 */
export function stalls(times: number): Scenario {
  return async (cluster, say, answered) => {
    const over = new AbortController();
    let isSettling = false;
    const stalling = stallUntil(cluster, () => isSettling, over.signal);
    try {
      for (let time = 1; time <= times; time += 1) {
        const victim = pick(cluster.servers);
        const id = victim.ports?.id;
        const killedMs = performance.now();
        await victim.kill();
        coverage.count('fault kill');
        await cluster.waitForStatus(`${victim.name} to be down`, DONE_MS, ({ members }) =>
          members.some(({ member }) => member?.id === id && member?.state !== MemberState.Up),
        );
        const tookMs = (performance.now() - killedMs).toFixed(0);
        say(`${time}: kill -9 ${victim.name}, down after ${tookMs} ms`);
        await workContinues(cluster, answered);
        victim.spawn();
        await victim.ready();
        await cluster.waitForStatus(`${victim.name} to return`, DONE_MS, ({ members }) => {
          const { member, buckets = 0 } = members.find((one) => one.member?.id === id) ?? {};
          const isSlow = member?.slowness?.endedAtMs === 0;
          return member?.state === MemberState.Up && (buckets > 0 || isSlow);
        });
        // A server that keeps stopping alone is slow, and must stay out of the in-sync sets (H2).
        isSettling = true;
        await cluster.settled(cluster.servers.length);
        isSettling = false;
      }
    } finally {
      over.abort();
      await stalling;
    }
  };
}

/** Stops one process or all of them, again and again. */
async function stallUntil(
  { daemons }: LocalCluster,
  stopsAll: () => boolean,
  signal: AbortSignal,
): Promise<void> {
  while (!signal.aborted) {
    const victims = stopsAll() || Math.random() < 0.5 ? daemons : [pick(daemons)];
    for (const victim of victims) victim.signal('SIGSTOP');
    coverage.count('fault stall');
    await pause(400 + Math.random() * 300);
    for (const victim of victims) victim.signal('SIGCONT');
    await pause(200 + Math.random() * 600);
  }
}

/** Kills a random process with `kill -9` every two seconds, the view leader included. */
export function kills(forMs: number): Scenario {
  return async (cluster, say) => {
    const listen = ['--listen', cluster.leader.listen];
    const endMs = performance.now() + forMs;
    const restarts: Promise<void>[] = [];
    const running = new Set(cluster.daemons);
    for (let time = 0; time < 2 || performance.now() < endMs; time += 1) {
      // On a slow machine, all processes can be starting at once.
      await waitFor('a running process', DONE_MS, () => running.size > 0);
      // Both kinds of process are killed, however short the run is.
      const victim = pick([cluster.servers, [cluster.leader]][time] ?? [...running]);
      running.delete(victim);
      const backMs = Math.random() * 1500;
      await victim.kill();
      coverage.count(`fault kill of ${victim === cluster.leader ? 'the view leader' : 'a server'}`);
      say(`kill -9 ${victim.name}, back in ${backMs.toFixed(0)} ms`);
      // Starting servers need the view leader. As the only running process it would be killed again
      // as soon as it is ready, and they would never start.
      const needed = victim === cluster.leader ? [...restarts] : [];
      const restart = async (): Promise<void> => {
        await pause(backMs);
        victim.spawn(victim === cluster.leader ? listen : []);
        await Promise.all([victim.ready(), ...needed]);
        running.add(victim);
      };
      restarts.push(restart());
      await pause(2000);
    }
    await Promise.all(restarts);
  };
}

/**
 * Runs a scenario under a workload, lets the cluster heal, reads everything, and checks all results
 * of the clients. Throws if a promise is broken.
 */
export async function underFaults(
  cluster: LocalCluster,
  scenario: Scenario,
  say: (line: string) => void,
  servers = SERVERS,
): Promise<void> {
  await cluster.start(servers);
  await cluster.settled(servers);
  const workload = new Workload(cluster.leaderAddress, CLIENTS);
  try {
    await workload.start();
    await scenario(cluster, say, () => workload.answered);
    const healing = performance.now();
    await cluster.settled(cluster.servers.filter(({ alive }) => alive).length);
    await workContinues(cluster, () => workload.answered);
    say(`healed in ${((performance.now() - healing) / 1000).toFixed(1)} s`);
    await checkWorkload(workload, say);
  } finally {
    workload.close();
  }
}

/** Stops the clients, reads everything, and checks all results. Throws if a promise is broken. */
export async function checkWorkload(
  workload: Workload,
  say: (line: string) => void,
): Promise<void> {
  await workload.stop();
  const rest = await workload.readAll();
  const { history, accounts, lists } = workload;
  const { violations, undecided } = checkHistory(history, []);
  violations.push(...checkLastWrites(history), ...checkAtomicity(history, rest));
  violations.push(...checkLists(history, Array.from(lists)));
  violations.push(...checkTotal(accounts, rest, accounts.length * BALANCE));
  const count = (outcome: string): number =>
    history.calls.filter((call) => call.outcome === outcome).length;
  say(
    `${history.calls.length} operations: ${count('ok')} done, ${count('refused')} refused, ` +
      `${count('nothing')} not done, ${count('unknown')} unknown; ${undecided.length} keys ` +
      `undecided; ${violations.length} promises broken`,
  );
  for (const { promise, what, keys } of violations) {
    say(`broken ${promise}: ${what}`);
    for (const call of history.of(keys[0] ?? '')) say(`  ${call.describe()}`);
  }
  if (violations.length > 0) throw new Error(`${violations.length} promises were broken`);
  if (undecided.length > history.keys().length / 10)
    throw new Error('the checker gave up on too many keys');
}

/** Waits until 200 more operations are answered. Throws if that takes more than 30 s. */
export async function workContinues(cluster: LocalCluster, answered: () => number): Promise<void> {
  const before = answered();
  await cluster.waitForStatus('operations', DONE_MS, () => answered() >= before + OPERATIONS);
}

function pick(daemons: readonly Daemon[]): Daemon {
  const one = daemons[Math.floor(Math.random() * daemons.length)];
  if (one === undefined) throw new Error('there is nobody to harm');
  return one;
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
