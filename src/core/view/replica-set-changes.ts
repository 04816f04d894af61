import { crowding, type FailureDomains } from './failure-domains.js';
import { NOBODY, type Ordinal } from '../common/ids.js';
import { type LogRow, learnersOf } from './view.js';

/** A row after a change; `sets`: its replica set changed, so it needs a new epoch. */
export interface RowChange {
  readonly replicas: readonly Ordinal[];
  readonly target: readonly Ordinal[];
  readonly floor: number;
  readonly sets: boolean;
  /** When absent, the row keeps its `before`. */
  readonly before?: readonly Ordinal[];
}

/** After this time, a recovery relies on a learner instead of a replica that is down. */
export const ABSENT_MS = 10_000;

type IsUp = (ordinal: Ordinal) => boolean;

/**
 * Takes servers that are down out of a replica set. Never removes the last copies: when all are
 * down, all stay, and the bucket waits for them (D6). For learners that are down see
 * `NextView.voidProposals`.
 */
export function withoutDown(row: LogRow, isUp: IsUp): RowChange | null {
  const up = row.replicas.filter(isUp);
  if (up.length === 0 || up.length === row.replicas.length) return null;
  return { replicas: up, target: row.target, floor: row.floor, sets: true };
}

/**
 * Prevents that a replica which has restarted, and was not compared with another one since, is the
 * only one left, because its disk may be an old copy. Another replica stays instead, if one can;
 * otherwise the set stays as it is, and waits.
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

/** Removes a replica that lost entries which no log has any more; `admit` may take its place. */
export function withoutEvicted(row: LogRow, evict: Ordinal, admit: Ordinal): RowChange | null {
  const { target, floor } = row;
  const rest = row.replicas.filter((ordinal) => ordinal !== evict);
  const replicas = admit === NOBODY ? rest : [admit, ...rest];
  return replicas.length === 0 ? null : { replicas, target, floor, sets: true };
}

/**
 * True when a server that is up could take a copy in the place of `server`. If all of them hold its
 * buckets anyway, its own copies are better than none, and the cluster only waits for it.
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

/** True when a proposal to admit `server` to this row could be under way. */
export function learns(row: LogRow, server: Ordinal): boolean {
  return learnersOf(row).includes(server);
}

/** Gives a row a new target. Its target from before the view change is kept for a cancellation. */
export function withTarget(row: LogRow, target: readonly Ordinal[]): RowChange | null {
  if (equal(row.target, target)) return null;
  const lost = learnersOf(row).some((learner) => !target.includes(learner));
  const before = formerTarget(row, target);
  return { replicas: row.replicas, target, floor: row.floor, sets: lost, before };
}

/**
 * Returns `before` for a row with another target. A further move of a log that has arrived begins
 * at its present servers, because the former ones delete their copies (M2), and so need space (M4).
 */
export function formerTarget(row: LogRow, target: readonly Ordinal[]): readonly Ordinal[] {
  const hasArrived = learnersOf(row).length === 0;
  const movesAgain = hasArrived && target.some((server) => !row.replicas.includes(server));
  return row.before.length === 0 || movesAgain ? row.target : row.before;
}

/**
 * Admits a learner that has caught up: the compare-and-set of a hand-over. Replicas that are not in
 * the target leave in the same change, as far as the set stays as large as the target and as writes
 * need it (D2). Those that crowd the new replicas leave first, so that a move does not gather the
 * copies in one failure domain (H3).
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
  // While a replica is missing, the present primary stays, because it copies the data to learners.
  if (wanted.length < size && extra.includes(present ?? NOBODY)) members.push(present ?? NOBODY);
  const first = members[0] === target[0] && isUp(target[0] ?? 0) ? members[0] : present;
  const primary = first !== undefined && members.includes(first) ? first : members.find(isUp);
  const replicas = headedBy(members, primary);
  return { replicas, target, floor, sets: true };
}

/** When all targets are replicas: removes the others and makes the wanted server primary. */
export function tidied(row: LogRow, isUp: IsUp): RowChange | null {
  const { target, replicas } = row;
  const head = target[0];
  if (head === undefined || !target.every((ordinal) => replicas.includes(ordinal))) return null;
  // With fewer replicas the bucket would take no writes (D2), so the others stay.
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
