import type { Ordinal } from '../common/ids.js';
import type { RowChange } from './replica-set-changes.js';
import {
  learnersOf,
  type LogRow,
  type Member,
  MemberState,
  onlyMoves,
  type Slowness,
} from './view.js';

/** A view, or the next one, as far as slow servers depend on it. */
export interface Membership {
  readonly parameters: { readonly minInSync: number };
  readonly members: { get(ordinal: Ordinal): Member | undefined };
}

/** Largest value of the setting `slow-after`. */
export const MOST_SLOW_AFTER_MS = 3_600_000;
const FIRST_PROBATION_MS = 2000;
/** The longest probation is 16 s. */
export const MOST_STRIKES = 4;

/** Returns the evidence against a server that is up and on probation, else undefined. */
export function slownessOf(member: Member | undefined): Slowness | undefined {
  const isOnProbation = member?.state === MemberState.Up && member.slowness?.endedAtMs === 0;
  return isOnProbation ? member.slowness : undefined;
}

export function isSlow({ members }: Membership, server: Ordinal): boolean {
  return slownessOf(members.get(server)) !== undefined;
}

/** Time for which a slow server must keep up before it is admitted again. */
export function probationMs({ strikes }: Slowness): number {
  return FIRST_PROBATION_MS * 2 ** (strikes - 1);
}

/**
 * Orders servers by how much a replica set wants them: 0 for healthy ones, and the highest number
 * for the one that was found slow last. Removal and admission use the same order, so that they
 * never undo each other.
 */
export function slowRank({ members }: Membership, server: Ordinal): number {
  const slowness = slownessOf(members.get(server));
  return slowness === undefined ? 0 : slowness.epoch + 1 / (server + 1);
}

/** True when the learner is slow, and the log has enough better replicas to take writes. */
export function isHeldBack(view: Membership, row: LogRow, learner: Ordinal): boolean {
  const rank = slowRank(view, learner);
  if (rank === 0) return false;
  const better = row.replicas.filter((server) => {
    return view.members.get(server)?.state === MemberState.Up && slowRank(view, server) < rank;
  });
  return better.length >= Math.max(row.floor, view.parameters.minInSync);
}

/**
 * True if the copy to this learner is a move, which the throttle and a pause apply to, and no
 * repair. A replica that is only slow still has its copy, and a faster move would add to its load.
 */
export function isMoveTo(view: Membership, row: LogRow, learner: Ordinal): boolean {
  if (onlyMoves(row)) return true;
  const { replicas, target, before, floor } = row;
  if (before.includes(learner) || replicas.length < Math.max(floor, view.parameters.minInSync)) {
    return false;
  }
  const returning = before.filter((one) => {
    if (replicas.includes(one) || view.members.get(one)?.state !== MemberState.Up) return false;
    return target.includes(one) || isSlow(view, one);
  });
  return returning.length > 0 && replicas.length + returning.length >= before.length;
}

/**
 * Returns the learners that a view change waits for. One that is held back counts only while a
 * replica waits to leave in its favour.
 */
export function awaitedLearners(view: Membership, row: LogRow): Ordinal[] {
  const learners = learnersOf(row);
  if (learners.length === 0 || row.replicas.some((one) => !row.target.includes(one))) {
    return learners;
  }
  return learners.filter((learner) => !isHeldBack(view, row, learner));
}

/**
 * Takes slow servers out of a replica set, as far as `least` live replicas remain (D2). A slow
 * primary that must stay hands its role to a better replica.
 */
export function withoutSlow(
  view: Membership,
  row: LogRow,
  least: number,
  isLive: (server: Ordinal) => boolean,
): RowChange | null {
  const rank = (server: Ordinal): number => slowRank(view, server);
  const live = row.replicas.filter(isLive).toSorted((left, right) => rank(left) - rank(right));
  const spare = live.slice(least).filter((server) => rank(server) > 0);
  const [present] = row.replicas;
  const primary = present !== undefined && rank(present) > 0 ? (live[0] ?? present) : present;
  if (primary === undefined || (spare.length === 0 && primary === present)) return null;
  const others = row.replicas.filter((server) => server !== primary && !spare.includes(server));
  return { replicas: [primary, ...others], target: row.target, floor: row.floor, sets: true };
}
