import { crowding, type FailureDomains } from './failure-domains.js';
import { NOBODY, type Ordinal } from '../common/ids.js';
import { type LogRow, learnersOf } from './view.js';

/**
 * The view's entry for a log after a change. `sets` is true if the log needs a new epoch. The view
 * leader then ignores the primary's earlier requests to add or remove a replica.
 */
export interface RowChange {
  readonly replicas: readonly Ordinal[];
  readonly target: readonly Ordinal[];
  readonly floor: number;
  readonly sets: boolean;
  /**
   * The log's target servers before the current move, for a cancellation. If absent, it is
   * unchanged.
   */
  readonly before?: readonly Ordinal[];
}

/**
 * A restarted server checks with the other replicas that its log lacks no entries. Once they have
 * been down for this time, ms, it may check with a learner instead.
 */
export const ABSENT_MS = 10_000;

type IsUp = (ordinal: Ordinal) => boolean;

/**
 * Takes servers that are down out of a replica set. Never removes the last copies: when all are
 * down, all stay, and the log waits for them (D6). Learners are not affected.
 */
export function withoutDown(row: LogRow, isUp: IsUp): RowChange | null {
  const up = row.replicas.filter(isUp);
  if (up.length === 0 || up.length === row.replicas.length) return null;
  return { replicas: up, target: row.target, floor: row.floor, sets: true };
}

/**
 * Prevents `change` from leaving an unverified server as the only replica. After a restart, a
 * server's disk may be an old copy until its log was compared with the others (`isVerified`). Keeps
 * a verified replica instead, or returns null (no change) if there is none.
 */
export function withVerified(
  row: LogRow,
  change: RowChange | null,
  isVerified: (ordinal: Ordinal) => boolean,
): RowChange | null {
  if (change === null || change.replicas.length > 1) return change;
  if (row.replicas.length === 1 || change.replicas.every(isVerified)) return change;
  const other = row.replicas.find(isVerified);
  return other === undefined ? null : { ...change, replicas: [other] };
}

/**
 * Removes a replica whose disk has lost entries that the others can no longer resend. The learner
 * `admit` may take its place.
 */
export function withoutEvicted(row: LogRow, evict: Ordinal, admit: Ordinal): RowChange | null {
  const { target, floor } = row;
  const rest = row.replicas.filter((ordinal) => ordinal !== evict);
  const replicas = admit === NOBODY ? rest : [admit, ...rest];
  return replicas.length === 0 ? null : { replicas, target, floor, sets: true };
}

/**
 * True when a server that is up could take a copy in place of `server`. If every live server
 * already holds its buckets, nothing can be gained, so the cluster waits for `server` to return.
 */
export function isReplaceable(
  rows: Iterable<Pick<LogRow, 'target'>>,
  server: Ordinal,
  up: ReadonlySet<Ordinal>,
): boolean {
  let isWanted = false;
  for (const { target } of rows) {
    if (!target.includes(server)) continue;
    isWanted = true;
    if (target.filter((other) => up.has(other)).length < up.size) return true;
  }
  return !isWanted;
}

/** True if `server` is a learner of this log, so the primary may ask to make it a replica. */
export function learns(row: LogRow, server: Ordinal): boolean {
  return learnersOf(row).includes(server);
}

/**
 * Assigns a log to other servers (its target). Remembers the previous target, so that the
 * rebalance can be cancelled.
 */
export function withTarget(row: LogRow, target: readonly Ordinal[]): RowChange | null {
  if (equal(row.target, target)) return null;
  const lost = learnersOf(row).some((learner) => !target.includes(learner));
  const before = formerTarget(row, target);
  return { replicas: row.replicas, target, floor: row.floor, sets: lost, before };
}

/**
 * For a log that gets a new `target`, returns the servers to go back to if the rebalance is
 * cancelled. A move that has already finished is not undone, because the servers that the log left
 * delete their copies (M2), and may lack the space to take them back (M4).
 */
export function formerTarget(row: LogRow, target: readonly Ordinal[]): readonly Ordinal[] {
  const hasArrived = learnersOf(row).length === 0;
  const movesAgain = hasArrived && target.some((server) => !row.replicas.includes(server));
  return row.before.length === 0 || movesAgain ? row.target : row.before;
}

/**
 * Adds a caught-up learner to the in-sync replicas. Replicas that are not in the target are removed
 * in the same change, as long as enough remain for the target's size and for writes (D2). Replicas
 * on the same machine or in the same zone as a remaining one go first, so that the copies stay
 * spread out (H3).
 */
export function withAdmitted(
  row: LogRow,
  admit: Ordinal,
  minInSync: number,
  isUp: IsUp,
  locate: (server: Ordinal) => FailureDomains,
): RowChange {
  const { target } = row;
  const kept = row.replicas.filter((ordinal) => target.includes(ordinal));
  const extra = row.replicas.filter((ordinal) => !target.includes(ordinal));
  const wanted = target.filter((ordinal) => kept.includes(ordinal) || ordinal === admit);
  const size = Math.max(target.length, row.floor);
  const present = row.replicas[0];
  const members = [...wanted];
  const cost = (server: Ordinal): number => crowding(locate(server), members.map(locate));
  while (members.length < size && extra.length > 0) {
    extra.sort((a, b) => cost(a) - cost(b));
    members.push(extra.shift()!);
  }
  const floor = Math.max(row.floor, Math.min(minInSync, members.length));
  // While other learners are still missing, the current primary stays in the set even if it is to
  // leave, because it catches them up.
  if (wanted.length < size && extra.includes(present ?? NOBODY)) members.push(present ?? NOBODY);
  const first = members[0] === target[0] && isUp(target[0] ?? 0) ? members[0] : present;
  const primary = first !== undefined && members.includes(first) ? first : members.find(isUp);
  const replicas = headedBy(members, primary);
  return { replicas, target, floor, sets: true };
}

/**
 * Finishes a move once all target servers are in sync: removes the other replicas, and makes the
 * first target the primary.
 */
export function tidied(row: LogRow, isUp: IsUp): RowChange | null {
  const { target, replicas } = row;
  const head = target[0];
  if (head === undefined || !target.every((ordinal) => replicas.includes(ordinal))) return null;
  // The target alone has too few replicas for writes (D2), so the surplus ones stay.
  if (target.length < Math.min(row.floor, replicas.length)) return null;
  if (!isUp(head)) return null;
  if (replicas.length === target.length && replicas[0] === head) return null;
  return { replicas: target, target, floor: row.floor, sets: true };
}

export function headedBy(members: readonly Ordinal[], primary: Ordinal | undefined): Ordinal[] {
  if (primary === undefined) return [...members];
  return [primary, ...members.filter((ordinal) => ordinal !== primary)];
}

function equal(a: readonly Ordinal[], b: readonly Ordinal[]): boolean {
  return a.length === b.length && a.every((ordinal, index) => ordinal === b[index]);
}
