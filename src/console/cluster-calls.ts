import { infoOf } from '../client/admin.js';
import { fields, FLAG, listOf, NAME, whole } from '../client/arguments.js';
import {
  type HealthFindings,
  copiesText,
  healthOf,
  isCounted,
  isReporting,
  machinesOf,
  memberStateOf,
  serversOf,
  statusFrom,
  problemsOf,
  withoutReads,
  withoutWrites,
} from '../client/health.js';
import { liveNamespaces } from '../core/view/namespace.js';
import { type View } from '../core/view/view.js';
import { evenness, MOST_ADDED, totals } from '../core/view-leader/rebalance/preview.js';
import { KvsError } from '../runtime/kvs-error.js';
import { isLive } from '../transport/discovery/liveness.js';
import { eventFromWire } from '../wire/convert-report.js';
import type { MemberStatus } from '../wire/gen/kvs/v1/leader.js';
import type { ApiClient } from './api-client.js';
import type { CallHandlers } from './call-handler.js';
import { askServers } from './load-calls.js';
import type { CallRequest, ClusterReport, PreviewReport, ServerRow } from './protocol.js';

/** A view leader that does not answer within this time is reported. */
const STATUS_MS = 2000;

export const CLUSTER_CALLS: CallHandlers<'cluster' | 'epochs' | 'preview' | 'drain' | 'pause'> = {
  cluster: { accepted: fields<object>({}), run: (client, _, user) => readCluster(client, user) },
  epochs: {
    accepted: fields<CallRequest<'epochs'>>({ after: whole(0, Number.MAX_SAFE_INTEGER) }),
    run: async ({ views }, { after }) => {
      const { epochs } = await views.commands.listEpochs(after);
      return epochs.map((one) => ({ ...one, events: one.events.map(eventFromWire) }));
    },
  },
  preview: {
    accepted: fields<CallRequest<'preview'>>({
      added: whole(0, MOST_ADDED),
      without: listOf(NAME),
    }),
    run: preview,
  },
  drain: {
    accepted: fields<CallRequest<'drain'>>({ id: NAME, undo: FLAG }),
    isChange: true,
    run: ({ kvs }, { id, undo }) => kvs.admin.servers.drain(id, { undo }).then(() => null),
  },
  pause: {
    accepted: fields<CallRequest<'pause'>>({ paused: FLAG }),
    isChange: true,
    run: ({ kvs }, { paused }) => kvs.admin.rebalance.steer({ paused }).then(() => null),
  },
};

/**
 * Finds what `kvs-client status` does, without its trial of reads and writes, which every second
 * would show up in the metrics and in the audit log. The view predicts the result: a write waits
 * for every server of its replica set.
 */
async function look(
  client: ApiClient,
): Promise<{ findings: HealthFindings; view: View; ageMs: number | null }> {
  const { answer, leaderProblem, ageMs } = await readStatus(client);
  const view = await client.view();
  const gone = answer.members.filter((one) => !isReporting(one)).map((one) => one.member?.ordinal);
  const tried = view.rows.length;
  const writable = view.rows.filter(({ replicas }) => !replicas.some((one) => gone.includes(one)));
  const trial = { view, tried, readable: tried, writable: writable.length, problems: [] };
  return { findings: { answer, trial, leaderProblem, ...serversOf(answer) }, view, ageMs };
}

/**
 * Returns the status of the active view leader. If there is none, or it cannot store what it
 * observes, derives one from the last known view and from the servers that answer now.
 */
async function readStatus(client: ApiClient) {
  const status = await client.views.commands.status(STATUS_MS).catch((error: unknown) => {
    if (error instanceof KvsError && error.code === 'UNAVAILABLE') return error;
    throw error;
  });
  const isRefused = status instanceof KvsError;
  const known = isRefused || status.store?.problem ? await client.lastKnown() : null;
  if (known === null) {
    if (isRefused) throw status;
    return { answer: status, leaderProblem: '', ageMs: null };
  }
  const { ageMs, leaders, store } = isRefused ? known : { ...known, ...status };
  const { silent } = await askServers(client, { windowMs: 0, withoutKeys: true });
  const answer = { ...statusFrom(await client.view(), new Set(silent)), leaders, store };
  const leaderProblem =
    isRefused && !store?.problem
      ? status.message
      : `the view store is out of service: ${store?.problem}`;
  return { answer, leaderProblem, ageMs };
}

async function readCluster(client: ApiClient, user: string): Promise<ClusterReport> {
  const { findings, view, ageMs } = await look(client);
  const { answer, up, down } = findings;
  const isPartial = (answer.partial ?? view.parameters.partial) === true;
  const hasSizes = findings.leaderProblem === '' && !isPartial;
  const nameOf = machinesOf(answer);
  const sizes = new Map(answer.namespaces.map(({ name, ...size }) => [name, size]));
  return {
    user,
    isPartial,
    ageMs,
    clusterId: answer.clusterId,
    epoch: answer.epoch,
    policy: view.parameters.policy,
    copies: copiesText(answer),
    health: healthOf(findings),
    problems: problemsOf(findings),
    up,
    down,
    records: isCounted(findings) && !(isPartial && sizes.size === 0) ? answer.records : null,
    backupMs: answer.backupMs,
    underReplicated: answer.underReplicated,
    unavailable: Math.max(withoutReads(findings), withoutWrites(findings)),
    servers: answer.members.flatMap((member) => serverRows(member, hasSizes, nameOf)),
    leaders: answer.leaders.map((one) => {
      return { address: one.address, role: one.role, isLive: isLive(one) };
    }),
    logs: Array.from(view.logs.values(), ({ buckets, replicas, target }) => {
      return { buckets, replicas, target };
    }),
    move: answer.viewChange ?? null,
    namespaces: liveNamespaces(view).map((space) => {
      const { name, kind, replicas, ttlMs } = infoOf(space, view);
      return { name, kind, replicas, ttlMs, size: sizes.get(name) ?? null };
    }),
  };
}

function serverRows(
  status: MemberStatus,
  hasSizes: boolean,
  nameOf: (machine: string) => string,
): ServerRow[] {
  const { member, buckets, primaries, records, bytes, recordsToGet, recordsGot } = status;
  if (member === undefined) return [];
  const { ordinal, id, address, zone, drained } = member;
  const machine = nameOf(member.machine);
  const held = hasSizes && isReporting(status) ? { records, bytes } : null;
  const place = { ordinal, id, address, zone, machine, drained, state: memberStateOf(status) };
  const freeBytes = status.disk?.freeBytes ?? null;
  const build = member.build?.name ?? '';
  return [{ ...place, build, buckets, primaries, held, freeBytes, recordsToGet, recordsGot }];
}

async function preview({ kvs }: ApiClient, change: CallRequest<'preview'>): Promise<PreviewReport> {
  const answer = await kvs.admin.rebalance.preview(change);
  return {
    ...answer,
    ...totals(answer),
    evennessBefore: evenness(answer.loads.map(({ replicasBefore }) => replicasBefore)),
    evennessAfter: evenness(answer.loads.map(({ replicasAfter }) => replicasAfter)),
  };
}
