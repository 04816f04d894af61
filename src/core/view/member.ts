import type { Build } from '../common/build.js';
import type { Epoch, Ordinal } from '../common/ids.js';
import type { FailureDomains } from './failure-domains.js';
import type { Launch } from './launch.js';

/** The numbers are those of `MemberState` on the wire. */
export const MemberState = { Up: 1, Down: 2, Replaced: 3 } as const;
export type MemberState = (typeof MemberState)[keyof typeof MemberState];

export interface Member extends FailureDomains {
  readonly ordinal: Ordinal;
  /** The UUID in the server's data directory (V7). */
  readonly id: string;
  readonly address: string;
  readonly weight: number;
  readonly state: MemberState;
  readonly incarnation: number;
  /** The server is to hold no data. It serves its buckets until other servers hold them. */
  readonly drained: boolean;
  /**
   * Set when a drain has finished, until the server runs and is to hold a bucket again. Other
   * servers have all its data. None of its causal writes has a higher number than `lastWrite`.
   */
  readonly emptied?: { readonly lastWrite: number } | undefined;
  /** Number of its shard with the policy `shards`, from 1 on; 0: none. */
  readonly shard: number;
  /** True if an operator chose its shard, so that it is not moved to spread copies. */
  readonly pinned: boolean;
  /** Epoch at which it was removed, with all data that only it has; 0: it was not. */
  readonly givenUp: Epoch;
  /** Name of the certificate with which the server registered; '' if it had none. */
  readonly certificate: string;
  /** Absent if the server was never found slow. */
  readonly slowness?: Slowness | undefined;
  /** The build with which the server registered last. */
  readonly build?: Build | undefined;
  /** How the server was started last. Tenants do not see it. */
  readonly launch?: Launch | undefined;
  /** Number of buckets in which it keeps acknowledged writes that the in-sync replicas lack. */
  readonly keptBuckets?: number | undefined;
  /** Epoch in which an operator last gave up such writes. */
  readonly resumedIn?: Epoch | undefined;
}

/** The last time that a server was found slow (H2): see `view/slow-members.ts`. */
export interface Slowness {
  readonly epoch: Epoch;
  /** The server that measured it. */
  readonly reporter: Ordinal;
  /** Time that the reporter waited for the slow server, and for the other replicas. */
  readonly lagMs: number;
  readonly othersMs: number;
  /** Number of recent findings, this one included. The probation doubles with each. */
  readonly strikes: number;
  /** End of the probation by the wall clock of the view leader; 0 while it lasts. */
  readonly endedAtMs: number;
}

/**
 * The life cycle of a server. Only the view leader changes a stage, in `NextView.setMember`.
 *
 *     joining       → up            it registers
 *     up            → draining      an operator drains it
 *     draining      → drained       other servers have all its data
 *     draining, drained → up        the drain is undone
 *     up, draining  → down          it stops, or its heartbeats do
 *     down          → replaced      after `--replace-after`, or an empty server has its address
 *     up, draining  → replaced      it has no data yet, and cannot be reached
 *     drained       → retired       it stops
 *     down, replaced → retired      it has no data that other servers lack, and is to get none
 *     retired       → down          the drain is undone, so it is expected back
 *     down, replaced, retired → up, draining or drained    it returns
 *     any           → removed       by `server remove`; this is final
 *
 * A server that is `down` keeps its share. One that is `replaced` may only be cut off, so causal
 * namespaces wait for its last writes. Nothing waits for one that is `retired` or `removed`.
 * The view forgets all but the last `KEPT_REMOVED` removed ones.
 */
export type LifeStage =
  'joining' | 'up' | 'draining' | 'drained' | 'down' | 'replaced' | 'retired' | 'removed';

/** The fields that store the stage. Undefined: the view does not have the server yet. */
type Staged =
  ({ readonly state: number } & Pick<Member, 'drained' | 'emptied' | 'givenUp'>) | undefined;

export function stageOf(member: Staged): LifeStage {
  if (member === undefined) return 'joining';
  const { state, drained, emptied, givenUp } = member;
  if (givenUp > 0) return 'removed';
  if (state === MemberState.Up) return !drained ? 'up' : emptied ? 'drained' : 'draining';
  if (state === MemberState.Down) return drained && emptied ? 'retired' : 'down';
  return emptied ? 'retired' : 'replaced';
}

/** True if the server is gone. The view still lists it, so waits and periodic work must skip it. */
export function hasLeft(member: Staged): boolean {
  const stage = stageOf(member);
  return stage === 'retired' || stage === 'removed';
}

/** True if the server runs, or is expected back soon. */
export function isExpected(member: Staged): boolean {
  return !hasLeft(member) && stageOf(member) !== 'replaced';
}

/** True if the drain of the server has finished, so that it may be stopped for good (D5). */
export function isDrained(member: Staged): boolean {
  return member?.drained === true && member.emptied !== undefined;
}

export function isDraining(member: Staged): boolean {
  return member?.drained === true && member.emptied === undefined && !hasLeft(member);
}

/** True if `server` has joined later than `former`, and has its address. */
export function isSuccessor(server: Member, former: Member): boolean {
  return server.address === former.address && server.ordinal > former.ordinal;
}

/** Servers that may get buckets. */
export function candidates(members: readonly Member[]): Member[] {
  return members.filter(({ state, drained }) => state !== MemberState.Replaced && !drained);
}
