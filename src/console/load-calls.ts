import { fields, whole } from '../client/arguments.js';
import { lockNameIn, LOCKS } from '../client/ordered/lock.js';
import { justAfter } from '../core/records/scan-pages.js';
import { MemberState } from '../core/view/view.js';
import { CallError } from '../transport/grpc/call-error.js';
import type { GetActivityRequest, OpenWatch } from '../wire/gen/kvs/v1/activity.js';
import type { ApiClient } from './api-client.js';
import type { CallHandlers } from './call-handler.js';
import { pointsOf, rateOf } from './load.js';
import {
  type CallRequest,
  CHART_MS,
  type ClientsReport,
  type LoadReport,
  POINT_MS,
} from './protocol.js';
import { keyText } from './texts.js';

const MOST = { slow: 20, watches: 200 } as const;

const IN_QUEUE = new RegExp(String.raw`^${LOCKS}[^/]+/\d{16}/`);

export const LOAD_CALLS: CallHandlers<'load' | 'clients'> = {
  load: { accepted: fields<CallRequest<'load'>>({ windowMs: whole(0, CHART_MS) }), run: readLoad },
  clients: { accepted: fields<object>({}), run: readClients },
};

/** Calls every server that is up in the view. Throws if one refuses the user. */
export async function askServers(client: ApiClient, request: GetActivityRequest) {
  const { members } = await client.view();
  const up = Array.from(members.values()).filter(({ state }) => state === MemberState.Up);
  const silent: number[] = [];
  const answers = up.map(async ({ ordinal, address }) => {
    const answer = await client.activity(address, request);
    if (!(answer instanceof CallError)) return [{ ...answer, ordinal, atMs: Date.now() }];
    // A server may not have the view with a new token yet, so only the view leader judges tokens.
    const denial = answer.denial();
    if (denial?.code === 'NOT_ALLOWED') throw denial;
    silent.push(ordinal);
    return [];
  });
  return { answers: (await Promise.all(answers)).flat(), silent };
}

async function readLoad(client: ApiClient, { windowMs }: CallRequest<'load'>): Promise<LoadReport> {
  const now = Date.now();
  // The first interval needs a sample from before its beginning.
  const request = { windowMs: Math.min(CHART_MS, windowMs + 2 * POINT_MS), withoutKeys: true };
  const { answers } = await askServers(client, request);
  return {
    points: pointsOf(answers, now - request.windowMs + 2 * POINT_MS, now),
    servers: Object.fromEntries(answers.map(({ ordinal, samples }) => [ordinal, rateOf(samples)])),
  };
}

async function readClients(client: ApiClient): Promise<ClientsReport> {
  const { answers, silent } = await askServers(client, { windowMs: 0 });
  const slow = answers
    .flatMap(({ slow: some, ordinal }) => some.map((one) => ({ ...one, server: ordinal })))
    .toSorted((one, other) => other.durationMs - one.durationMs)
    .slice(0, MOST.slow)
    .map((one) => ({ ...one, key: keyText(one.key) }));
  // A watch of hashed keys is open on the primary of each log. Its largest lag counts.
  const watches = new Map<string, ClientsReport['watches'][number]>();
  const all = answers.flatMap((answer) => answer.watches);
  for (const watch of all.toSorted((one, other) => other.lagMs - one.lagMs)) {
    if (watches.size > MOST.watches) break;
    const { user, namespace, lagMs } = watch;
    const range = rangeText(watch);
    const name = `${user} ${namespace} ${range}`;
    if (!watches.has(name)) watches.set(name, { user, namespace, range, lagMs });
  }
  const isCut = answers.some((answer) => answer.watchCount > answer.watches.length);
  return {
    slow,
    watches: Array.from(watches.values()).slice(0, MOST.watches),
    hasMoreWatches: isCut || watches.size > MOST.watches,
    silent: silent.toSorted((one, other) => one - other),
  };
}

function rangeText({ start, end }: OpenWatch): string {
  const [first = '', last = ''] = [start, end].map((key) => Buffer.from(key).toString('latin1'));
  // The holder of a lock and each waiter watch keys of its queue.
  if (IN_QUEUE.test(first)) return `the lock ${keyText(lockNameIn(Buffer.from(start)))}`;
  if (last === `${first}\0`) return keyText(start);
  if (last === justAfter(first)) return `${keyText(start)}*`;
  return `${keyText(start)} … ${keyText(end)}`;
}
