import { IncompatibleBuild } from '../../core/common/build.js';
import type { Settings } from '../../client/api/admin.js';
import { LIMITS } from '../../core/common/limits.js';
import { versionsIn, versionsUntil } from '../../core/common/version-floor.js';
import { isExpired, MONITOR, Right, ROOT, tokenIdOf, type User } from '../../core/view/access.js';
import {
  DEFAULT_NAMESPACE,
  Mode,
  type Namespace,
  namespaceNamed,
} from '../../core/view/namespace.js';
import { protocolOf, type View } from '../../core/view/view.js';
import { nameProblem } from '../../core/view-leader/commands/namespace-commands.js';
import { fromBinary } from '../../wire/binary.js';
import { CommandError, Exit } from '../exit-code.js';
import { durationText, printable } from '../output.js';
import type { Contents, SavedSpace } from './contents.js';

/** Covers a clock that is 19 hours late, or the versions that 16 accepted losses may skip (D6). */
const VERSIONS_SPARE = 2 ** 36;

export interface RestoreOptions {
  /** What to do with records that the cluster has. Absent: it must have none. */
  readonly existing?: 'keep' | 'replace' | undefined;
  /** The only namespace that is restored, and its new name. */
  readonly namespace?: string | undefined;
  readonly as?: string | undefined;
  /** Accepts the users, tokens and permissions, and in a new cluster the settings (S3). */
  readonly withUsers?: boolean | undefined;
  /** Accepts versions that are ahead of the clock. */
  readonly withVersions?: boolean | undefined;
  /** Accepts numbers of replicas that add buckets to a cluster in use. */
  readonly withReplicas?: boolean | undefined;
}

/** A namespace of the backup, with its name in the cluster. */
export interface RestoreTarget {
  readonly saved: SavedSpace;
  readonly name: string;
}

/** Returns the namespaces to restore. Throws for a name that is missing or invalid. */
export function targetsOf(
  { spaces }: Contents,
  { namespace, as }: RestoreOptions,
): RestoreTarget[] {
  const all = Array.from(spaces.values(), (saved) => ({ saved, name: saved.space.name }));
  if (namespace === undefined) return all;
  const problem = as === undefined ? '' : nameProblem(as);
  if (problem !== '') throw CommandError.usage(problem, 'nothing was written');
  const found = all.find(({ name }) => name === namespace);
  if (found !== undefined) return [{ ...found, name: as ?? namespace }];
  const hint = '`kvs-client backup verify` lists its namespaces';
  throw new CommandError(
    'NAMESPACE',
    `the backup has no namespace ${namespace}`,
    hint,
    Exit.Refused,
  );
}

export function kindOf({ mode, history }: Namespace): 'causal' | 'hashed' | 'ordered' {
  return mode === Mode.Causal ? 'causal' : history === undefined ? 'hashed' : 'ordered';
}

/** Throws if the cluster has a namespace of this name that cannot take the records. */
export function refuseOtherKind({ saved: { space }, name }: RestoreTarget, view: View): void {
  const present = namespaceNamed(view, name);
  if (present === undefined) return;
  const described = (one: Namespace): string =>
    kindOf(one) + (one.ttlMs > 0 ? ` with a time to live of ${durationText(one.ttlMs)}` : '');
  if (kindOf(present) === kindOf(space) && present.ttlMs === space.ttlMs) return;
  const [here, saved] = [present, space].map(described);
  const what = `namespace ${name} is ${here} in this cluster, but ${saved} in the backup`;
  const hint =
    'nothing was written; restore it under another name with `--namespace NAME --as OTHER`';
  throw new CommandError('NAMESPACE', what, hint, Exit.Refused);
}

/** True if the namespace would add buckets, which stay after its deletion. */
export function addsBuckets({ saved, name }: RestoreTarget, view: View): boolean {
  const { replicas } = saved.space;
  if (replicas === 0 || view.parameters.policy === 'shards') return false;
  if (namespaceNamed(view, name) !== undefined) return false;
  return !view.namespaces.values().some((one) => one.replicas === replicas);
}

export function bucketsAdded({ saved, name }: RestoreTarget): CommandError {
  const what =
    `namespace ${name} has ${saved.space.replicas} replicas, and that replica count would ` +
    'permanently add buckets (data partitions) to the cluster; nothing was written';
  const hint = 'add --with-replicas, or create the namespace first with another number of replicas';
  return new CommandError('NAMESPACE', what, hint, Exit.Refused);
}

/** Throws if the backup may use what the cluster has not activated (C1). */
export function refuseOlderCluster({ build, view: saved }: Contents, view: View): void {
  const [needed, active] = [protocolOf(saved), protocolOf(view)];
  if (needed <= active) return;
  throw new IncompatibleBuild(
    `the backup is too new for this cluster: kvs ${build} wrote it with protocol ` +
      `version ${needed}, but the cluster uses version ${active}`,
    'upgrade the cluster, and run `kvs-client upgrade finalize`',
  );
}

/**
 * Returns a number above all versions and revisions that the backup's cluster can have by now. It
 * depends only on the time, because that cluster may have restored other backups since this one.
 * If the backup shows that a clock was wrong, it also counts on from the backup's own version.
 */
export function versionFloorOf({ version, createdMs }: Contents, wallMs: number): number {
  const isPlausible = createdMs <= wallMs && version <= versionsUntil(createdMs);
  const own = isPlausible ? 0 : version + versionsIn(wallMs - createdMs) + VERSIONS_SPARE;
  return Math.min(LIMITS.restoredFloor, Math.max(own, versionsUntil(wallMs)));
}

/** Returns the error for a floor that the backup has chosen, and not the clock. */
export function versionsAhead(floor: number): CommandError {
  const what =
    'restoring this backup would raise the version numbers of the whole cluster to ' +
    `${floor}, which is implausibly high for the current date; nothing was written`;
  const hint = 'check the clock of this machine; if you trust the backup, add --with-versions';
  return new CommandError('VERSIONS_AHEAD', what, hint, Exit.Refused);
}

export function settingsOf(
  { parameters: saved }: View,
  { parameters }: View,
): Record<keyof Settings, number> {
  const { rebalanceRateBytes, slowAfterMs } = saved;
  // With shards, the number of replicas follows from the servers.
  const hasShards = saved.policy === 'shards' || parameters.policy === 'shards';
  const replicas = hasShards ? parameters.replicaCount : saved.replicaCount;
  return {
    replicas,
    minInSync: Math.min(saved.minInSync, replicas),
    rebalanceRateBytes,
    slowAfterMs,
  };
}

/**
 * True if the cluster still has the very namespace of the backup. Its quota and its permissions are
 * then newer than those of the backup.
 */
export function isOriginal({ saved, name }: RestoreTarget, backup: View, view: View): boolean {
  const isSameCluster = view.clusterId === backup.clusterId;
  return isSameCluster && namespaceNamed(view, name)?.number === saved.space.number;
}

/**
 * Returns what the cluster gets of the users of the backup. `view` has all target namespaces. A
 * token or a permission that the backup's own cluster has revoked only comes back with `replace`.
 */
export function usersOf(
  backup: View,
  view: View,
  targets: readonly RestoreTarget[],
  { existing, namespace }: RestoreOptions,
): User[] {
  const replaces = existing === 'replace';
  const isOther = view.clusterId !== backup.clusterId;
  const granted = targets.filter((target) => replaces || !isOriginal(target, backup, view));
  const numbers = new Map<number, number>();
  for (const { saved, name } of granted) {
    const present = namespaceNamed(view, name);
    if (present !== undefined) numbers.set(saved.space.number, present.number);
  }
  return Array.from(backup.users.values()).flatMap((user): User[] => {
    const grants = user.grants.flatMap((grant) => {
      const number = numbers.get(grant.namespace);
      return number === undefined ? [] : { ...grant, namespace: number };
    });
    const tokens = user.tokens.filter((token) => !isExpired(token, Date.now()));
    if (namespace === undefined && (isOther || replaces)) return [{ ...user, grants, tokens }];
    if (grants.length === 0 || user.name === ROOT) return [];
    const permitted = { name: user.name, isAdmin: false, grants, tokens: [] };
    // A token for an existing user would also get the permissions that this user has here.
    const exists = view.users.has(user.name) || user.name === MONITOR;
    if (exists || !(isOther || replaces)) return [permitted];
    // Without its binding, the user would get the namespace of unbound users.
    const bound = targets.find(({ saved }) => saved.space.name === user.bound)?.name ?? user.bound;
    return [{ ...permitted, tokens, ...(bound !== undefined && { bound }) }];
  });
}

/** Returns one line with all that a user has. `view` has the namespaces of its grants. */
export function userLine({ name, isAdmin, grants, tokens, bound }: User, view: View): string {
  const parts = [
    ...(isAdmin || name === ROOT ? ['ADMINISTRATOR'] : []),
    ...tokens.map(({ hash }) => `token ${tokenIdOf(hash)}`),
    ...grants.map(({ namespace, prefix, right }) => {
      const space = namespace === 0 ? DEFAULT_NAMESPACE : view.namespaces.get(namespace);
      const scope = `${space?.name ?? '?'}${prefix && '/'}${prefix}`;
      return `${right === Right.Read ? 'read' : 'write'} ${printable(fromBinary(scope))}`;
    }),
    ...(bound === undefined ? [] : [`bound to ${bound}`]),
  ];
  return `user ${name}: ${parts.join(', ') || 'no permissions'}`;
}
