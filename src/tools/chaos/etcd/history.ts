import { setTimeout as pause } from 'node:timers/promises';

import { type ServiceError, status } from '@grpc/grpc-js';

import { Code } from '../../../core/common/codes.js';
import { type OrderedRequest, PLAIN_READ } from '../../../core/common/ordered.js';
import { MaintenanceService } from '../../../wire/gen/etcd/rpc.js';
import type { OrderedCall } from '../../checkers/ordered-model.js';
import { OrderedHistory } from '../../checkers/ordered.js';
import { Prng } from '../../checkers/prng.js';
import { type Daemon, type LocalCluster, waitFor } from '../../harness/local-cluster.js';
import { EtcdConnection } from './client.js';
import { send } from './messages.js';
import { ALL_KEYS, RandomRequests } from './requests.js';
import { Watchers } from './watchers.js';
import { countRequest } from '../../checkers/operation-kinds.js';
import { coverage } from '../coverage.js';

export interface HistoryOptions {
  readonly seconds: number;
  /** Determines the draws, but not the timing of the processes. */
  readonly seed: number;
}

/** Frequent progress responses, so that many of them race with events. */
export const SERVER_OPTIONS = ['--etcd-progress-interval', '100ms'];
const SERVERS = 3;
const TICK_MS = 20;
/** Requests for each server and tick, while it has fewer than `MOST_OPEN` unanswered ones. */
const REQUESTS = 2;
const MOST_OPEN = 8;
/** Chance of one more. A paused primary must get reads that begin after its successor's writes. */
const TRICKLE = 0.1;
/** Each stream of watchers acts in one of this number of ticks. */
const WATCH_TICKS = 4;
/** Writes that must succeed between two faults. */
const WRITES = 100;
const WAIT_MS = 90_000;
/** Greatest rate of a server's clock, as this process measures it. */
const DRIFT = 1.01;
const SHOWN_VIOLATIONS = 10;

/** Refusals that prove that a request had no effect, by their texts. */
const REFUSALS = new Map<string, Code>([
  ['etcdserver: mvcc: required revision has been compacted', Code.Compacted],
  ['etcdserver: mvcc: required revision is a future revision', Code.FutureRevision],
  ['etcdserver: requested lease not found', Code.LeaseEnded],
  ['etcdserver: too many requests', Code.Overloaded],
]);
/** Statuses that leave the outcome open. */
const UNCERTAIN_CODES = new Set([status.UNAVAILABLE, status.DEADLINE_EXCEEDED, status.CANCELLED]);

/** The requests that `RandomRequests` draws. Watches are counted apart. */
const SENT: Record<OrderedRequest['type'], boolean> = {
  read: true,
  transact: true,
  grant: true,
  renew: true,
  revoke: true,
  timeToLive: true,
  compact: true,
  leases: false,
  changes: false,
  follow: false,
  restore: false,
};

interface Member {
  readonly server: Daemon;
  readonly etcd: EtcdConnection;
  readonly watchers: Watchers;
  readonly open: Set<Promise<unknown>>;
}

/**
 * Sends random requests of etcd's API to all servers, and watches on all of them, while servers are
 * killed and paused, and one joins. Throws unless one order of transactions explains every answer,
 * event and progress response, and agrees with real time (O1, W1, L1, D4).
 */
export async function etcdHistory(
  cluster: LocalCluster,
  { seconds, seed }: HistoryOptions,
  say: (line: string) => void,
): Promise<void> {
  say(`seed ${seed}`);
  for (const [type, isSent] of Object.entries(SENT)) if (isSent) coverage.expect(`request ${type}`);
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  const random = new Prng(seed);
  const clients = new Clients(random.fork('clients'));
  try {
    for (const server of cluster.servers) clients.add(server);
    const endMs = performance.now() + seconds * 1000;
    // Each kind of fault happens once, however slow the machine is.
    for (let fault = 0; fault < 3 || performance.now() < endMs; fault += 1) {
      await clients.untilWritten();
      if (fault === 2) {
        clients.add(await cluster.addServer());
        coverage.count('fault join');
        say('a server joined');
        continue;
      }
      const isPrimary = fault < 2 || random.chance(0.6);
      const victim = isPrimary ? await clients.primary() : random.pick(cluster.servers);
      const harm = fault % 2 === 0 ? kill : stop;
      say(`${await harm(victim, random)}${isPrimary ? ', the primary' : ''}`);
    }
    await clients.untilWritten();
    // A short run may not have drawn the rare requests yet.
    const untilMs = performance.now() + WAIT_MS;
    while (coverage.missing.length > 0 && performance.now() < untilMs) await pause(TICK_MS);
    await clients.finish();
  } finally {
    clients.close();
  }
  judge(clients, say);
}

async function kill(victim: Daemon, random: Prng): Promise<string> {
  const { listen } = victim;
  await victim.kill();
  coverage.count('fault kill');
  await pause(random.whole(0, 1500));
  victim.spawn(['--listen', listen]);
  await victim.ready(WAIT_MS);
  return `kill -9 ${victim.name}`;
}

async function stop(victim: Daemon, random: Prng): Promise<string> {
  const forMs = random.whole(1000, 3500);
  victim.signal('SIGSTOP');
  coverage.count('fault pause');
  await pause(forMs);
  victim.signal('SIGCONT');
  return `SIGSTOP for ${forMs} ms of ${victim.name}`;
}

function judge({ history, members }: Clients, say: (line: string) => void): void {
  history.judge();
  const { calls, violations, seen, watches } = history;
  const unknown = calls.filter(({ answer, isRefused }) => answer === null && !isRefused);
  const progress = members.reduce((sum, { watchers }) => sum + watchers.progress, 0);
  coverage.count('watch response', watches);
  coverage.count('watch progress', progress);
  say(
    `${calls.length} requests: ${calls.filter(({ isRefused }) => isRefused).length} refused, ` +
      `${unknown.length} unknown, of which ${unknown.filter(({ took }) => took > 0).length} took ` +
      `effect; ${seen} revisions, compacted up to ${history.compacted}; watchers advanced ` +
      `${watches} times, and got progress ${progress} times; ${violations.length} promises broken`,
  );
  for (const { promise, what } of violations.slice(0, SHOWN_VIOLATIONS)) {
    say(`broken ${promise}: ${what}`);
  }
  if (violations.length > 0) throw new Error(`${violations.length} promises were broken`);
}

/** The requests and watchers on all servers. */
class Clients {
  readonly history = new OrderedHistory(DRIFT);
  readonly members: Member[] = [];
  private readonly requests: RandomRequests;
  private readonly timer = setInterval(() => this.tick(), TICK_MS);
  private isSending = true;

  constructor(private readonly random: Prng) {
    this.requests = new RandomRequests(random, this.history);
  }

  add(server: Daemon): void {
    const etcd = new EtcdConnection(server.listen);
    const watchers = new Watchers(server.name, etcd, this.history);
    this.members.push({ server, etcd, watchers, open: new Set() });
  }

  untilWritten(): Promise<void> {
    const wanted = this.history.seen + WRITES;
    return waitFor(`revision ${wanted}`, WAIT_MS, () => this.history.seen >= wanted);
  }

  async primary(): Promise<Daemon> {
    let found: Daemon | undefined;
    await waitFor('a primary', WAIT_MS, async () => {
      for (const { server, etcd } of this.members) {
        const state = await etcd.call(MaintenanceService.status, {}).catch(() => null);
        if (state !== null && state.leader === state.header!.memberId) found = server;
      }
      return found !== undefined;
    });
    return found!;
  }

  /** Waits for all answers, the end of all leases, and the last event on each server. */
  async finish(): Promise<void> {
    const { history, members } = this;
    this.isSending = false;
    await Promise.all(members.flatMap(({ open }) => [...open]));
    const options = { ...PLAIN_READ, withTotal: true };
    await waitFor('the end of all leases', WAIT_MS, async () => {
      const { answer } = await this.call(members[0]!, { type: 'read', range: ALL_KEYS, options });
      return answer?.results[0]!.versions.every(({ lease }) => lease === 0) === true;
    });
    await waitFor('the last events', WAIT_MS, () => {
      return members.every(({ watchers }) => watchers.upTo === history.seen);
    });
  }

  close(): void {
    clearInterval(this.timer);
    for (const { etcd, watchers } of this.members) {
      watchers.close();
      etcd.close();
    }
  }

  private tick(): void {
    const { random, members, requests } = this;
    const watched = Math.max(...members.map(({ watchers }) => watchers.upTo));
    for (const member of members) {
      const { watchers, open } = member;
      if (random.chance(1 / WATCH_TICKS)) watchers.tick(random, requests);
      const count = open.size < MOST_OPEN ? REQUESTS : Number(random.chance(TRICKLE));
      for (let left = count; left > 0 && this.isSending; left -= 1) {
        const call = this.call(member, requests.next(watched)).finally(() => open.delete(call));
        open.add(call);
      }
    }
  }

  private async call({ server, etcd }: Member, request: OrderedRequest): Promise<OrderedCall> {
    const { history } = this;
    const call = history.begin(server.name, request, performance.now());
    try {
      const answer = await send(etcd, request);
      countRequest(coverage, request, answer.succeeded);
      const [first] = request.type === 'transact' ? request.success : [];
      // A put without `prev_kv` does not report whether the key existed.
      const isBare = first?.type === 'put' && first.countOnly === true;
      if (isBare) history.wrote(call, answer.revision, 0, performance.now());
      else history.answered(call, answer, answer.results[0]?.hasMore ?? false, performance.now());
    } catch (error) {
      const { code, details } = error as ServiceError;
      const refusal = REFUSALS.get(details);
      history.refused(
        call,
        refusal ?? Code.OutcomeUnknown,
        refusal !== undefined,
        performance.now(),
      );
      if (refusal === undefined && !UNCERTAIN_CODES.has(code)) {
        history.violated('U1', `${server.name}: ${request.type} failed with ${error}`);
      }
    }
    return call;
  }
}
