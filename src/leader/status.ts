import { problemText, sentenceOf } from '../core/reports/problem-texts.js';
import { seesAll, seesSize } from '../core/view/access.js';
import { liveNamespaces } from '../core/view/namespace.js';
import type { View } from '../core/view/view.js';
import { HIDDEN_REASON, withoutLaunch } from '../core/view/visibility.js';
import type { RecentEpochs } from '../core/view-leader/recent-epochs.js';
import type { LeaderStatus } from '../core/view-leader/view-leader.js';
import { factsToWire, problemToWire } from '../wire/convert-report.js';
import { GetStatusResponse, type Problem } from '../wire/gen/kvs/v1/leader.js';
import type { LeaderList } from './roles.js';

export function statusToWire(
  whole: LeaderStatus,
  leader: { readonly view: View; readonly epochs: RecentEpochs },
  roles: LeaderList,
): GetStatusResponse {
  const { space: _, ...status } = whole;
  const { view, epochs } = leader;
  const problems = status.problems.map((problem) => problemToWire(problem, view.members));
  const { waitsFor } = status.viewChange;
  return {
    ...status,
    members: status.members.map((row) => {
      return { ...row, disk: row.disk ?? undefined, drainWaitsFor: problemText(row.drainWaitsFor) };
    }),
    viewChange: {
      ...status.viewChange,
      waitsFor: problemText(waitsFor, view.members),
      obstacle: waitsFor ? factsToWire(waitsFor) : undefined,
    },
    problems,
    warnings: problems.map(sentenceOf),
    events: epochs.eventsOf(status.epoch).map(factsToWire),
    brake: problemText(status.problems.find(({ kind }) => kind === 'mass-failure') ?? null),
    risk: problemText(status.risk) || undefined,
    leaders: roles.leaders,
    store: roles.store,
  };
}

/** The fields that tenants see. A new field is hidden until it is listed here. */
const SHOWN = {
  cluster: [
    'clusterId',
    'epoch',
    'bucketCount',
    'replicaCount',
    'poolReplicas',
    'copies',
    'risk',
    'uncounted',
    'underReplicated',
    'unavailable',
    'stalled',
    'brake',
    'leaders',
    'store',
    'backupMs',
    'upgrade',
  ],
  server: [
    'buckets',
    'primaries',
    'silentMs',
    'isUnreachable',
    'isSilent',
    'mayRegister',
    'isRepairing',
    'unheardSecondaries',
  ],
  change: ['phase', 'number', 'replicasPlanned', 'replicasMoved', 'paused', 'cancelled'],
} as const;

/** Returns the status as a client gets it (S4). Totals would reveal the sizes of other tenants. */
export function statusFor(status: GetStatusResponse, view: View, user: string): GetStatusResponse {
  if (seesAll(view.users, user)) return status;
  const own = liveNamespaces(view).filter(({ number }) => seesSize(view.users, user, number));
  const names = new Set(own.map(({ name }) => name));
  const namespaces = status.namespaces.filter(({ name }) => names.has(name));
  const isOwn = ({ facts }: Problem): boolean =>
    (facts?.kind === 'shared-resource' && facts.names['user'] === user) ||
    (facts?.kind === 'quota' && names.has(facts.names['namespace']!));
  const problems = status.problems.filter(isOwn);
  const { members, viewChange } = status;
  return GetStatusResponse.create({
    ...pick(status, SHOWN.cluster),
    partial: true,
    reason: HIDDEN_REASON,
    members: members.map((one) => ({
      ...pick(one, SHOWN.server),
      member: one.member && withoutLaunch(one.member),
    })),
    viewChange: viewChange && { ...pick(viewChange, SHOWN.change), secondsLeft: -1 },
    namespaces,
    records: namespaces.reduce((sum, { records }) => sum + records, 0),
    problems,
    warnings: problems.map(sentenceOf),
  });
}

function pick<T, Name extends keyof T>(whole: T, names: readonly Name[]): Pick<T, Name> {
  return Object.fromEntries(names.map((name) => [name, whole[name]])) as Pick<T, Name>;
}
