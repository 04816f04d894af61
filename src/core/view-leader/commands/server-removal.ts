import type { Liveness } from '../failures/liveness.js';
import type { ReplicaRemoval } from '../failures/replica-removal.js';
import { mayHaveCausalWrites } from '../rebalance/drains.js';
import { standInAdvice } from '../../reports/problem-texts.js';
import type { NextView } from '../next-view.js';
import type { LogId, Ordinal } from '../../common/ids.js';
import { type HeldCopy, isUnfinished } from '../../protocol/messages.js';
import { cannot, type OperatorRefusal, unknownServer } from '../operator-refusal.js';
import { standInsOf } from '../failures/sealed-logs.js';
import { hasBucket } from '../../view/bucket-spans.js';
import { groupOf } from '../../view/log-layout.js';
import { bucketsIn, type LogRow, type Member } from '../../view/view.js';
import type { Planner } from '../rebalance/planner.js';
import type { ClusterSettings } from './cluster-settings.js';

/** Buckets that continue from an older copy, on the server that has it. */
export interface OlderCopies {
  /** Id of the server. */
  readonly server: string;
  readonly buckets: number;
  readonly records: number;
}

/** What the removal of a server does to the buckets. */
export interface Removed {
  readonly ok: true;
  /** Buckets that have a replica on it. */
  readonly buckets: number;
  /** Buckets that begin again, empty, because no live server has a complete copy. */
  readonly lost: number;
  readonly older: readonly OlderCopies[];
  /** Set if it may have causal writes that no other server has. */
  readonly mayHaveCausalWrites?: true;
}

export type Removal = Removed | OperatorRefusal;

/** What is lost when servers continue although copies are outdated. */
export interface Resumed extends Omit<Removed, 'buckets' | 'mayHaveCausalWrites'> {
  /** Buckets in which writes are given up that only these servers have kept. */
  readonly discarded: number;
}

export type Resumption = Resumed | OperatorRefusal;

/**
 * A log whose only reliable in-sync copy is on the removed server. Any other one is on a server
 * that has not compared it with others since it started.
 */
interface Orphan {
  readonly row: LogRow;
  readonly survivors: Survivors | null;
  /** True when the survivors hold former logs, which they still have to close with an End entry. */
  readonly isEnding: boolean;
  /** Number of its buckets that the survivors have. The others begin empty. */
  readonly kept: number;
}

/** Gives up a server that is gone, or the writes that outdated copies lack. */
export class ServerRemoval {
  constructor(
    private readonly draft: NextView,
    private readonly liveness: Liveness,
    private readonly replicas: ReplicaRemoval,
    private readonly planner: Planner,
    private readonly settings: ClusterSettings,
  ) {}

  /**
   * Takes the server out of the view. Where it has the only reliable copy, that loss must be
   * accepted: the bucket continues from the newest complete copy that a live server has, and begins
   * empty only if there is none (D6). The server cannot come back, so causal namespaces no longer
   * wait for writes that only it has. `dryRun`: only returns what would be lost.
   */
  remove(id: string, acceptLoss: boolean, dryRun: boolean): Removal {
    const { draft, liveness } = this;
    const member = draft.memberById(id);
    if (member === undefined) return unknownServer(id);
    const { ordinal } = member;
    if (!dryRun && liveness.isLive(ordinal)) {
      const hint = `stop it first, or move its data away: \`kvs-client server drain ${ordinal}\``;
      return cannot('SERVER_IS_UP', `server ${ordinal} is up; ${hint}`);
    }
    const live = draft
      .members()
      .filter((other) => other !== member && liveness.isLive(other.ordinal));
    if (live.length === 0) {
      return cannot(
        'NO_SERVERS',
        'no server is up that could take the place of the removed server; start one first',
      );
    }
    if (member.keptBuckets && !acceptLoss) {
      return cannot(
        'DATA_LOSS',
        `server ${ordinal} keeps acknowledged writes of ${member.keptBuckets} buckets that the ` +
          'other replicas lack; nothing was changed; to give them up, use --accept-data-loss',
      );
    }
    const held = draft.rows().filter(({ replicas }) => replicas.includes(ordinal));
    const stranded = bucketsIn(held.filter((row) => this.isStranded(ordinal, row.replicas)));
    if (stranded > 0 && !acceptLoss) {
      return cannot(
        'DATA_LOSS',
        `the removal would leave ${stranded} buckets with one copy, on a server that is down, ` +
          'and nothing to check that copy against; nothing was changed; start the missing ' +
          `servers first; or, if server ${ordinal} is gone for good, use --accept-data-loss`,
      );
    }
    const only = held.filter((row) => this.isOnlyReliable(ordinal, row));
    const mayHaveWrites = mayHaveCausalWrites(draft.view, member);
    const mustBeDead = only.length > 0 || (mayHaveWrites && !acceptLoss);
    const objection = mustBeDead ? this.objection([ordinal], live, only, dryRun) : null;
    if (objection !== null) return objection;
    const orphans = this.orphans(only, live);
    const removed: Removed = {
      ...this.outcome(bucketsIn(held), orphans),
      ...(mayHaveWrites && { mayHaveCausalWrites: true }),
    };
    if (dryRun) return removed;
    if (orphans.length > 0 && !acceptLoss) {
      const advice = standInAdvice(standInsOf(only, (one) => liveness.isLive(one)));
      return cannot(
        'DATA_LOSS',
        `server ${ordinal} has the only in-sync copy of ${bucketsIn(only)} buckets of ` +
          `${draft.buckets}, or the only copy that can verify the others; nothing was changed; ` +
          (advice && `${advice}; otherwise `) +
          'start it again; or, if it is gone for good, use --accept-data-loss: ' +
          lossesOf(removed, draft),
      );
    }
    this.carryOut(member, held, orphans);
    return removed;
  }

  /**
   * Lets these servers continue (D6). Logs in which they wait for a replica that is not outdated
   * continue from the newest complete copy on a live server. The writes that they keep because the
   * replicas lack them are given up. Without `acceptLoss`, the refusal describes the loss.
   */
  resume(ids: readonly string[], acceptLoss: boolean): Resumption {
    const { draft, liveness } = this;
    const unknown = ids.find((id) => draft.memberById(id) === undefined);
    if (unknown !== undefined) return unknownServer(unknown);
    const named = draft.members().filter(({ id, givenUp }) => ids.includes(id) && givenUp === 0);
    const live = draft.members().filter(({ ordinal }) => liveness.isLive(ordinal));
    const isOutdated = (one: Ordinal, { log }: LogRow): boolean =>
      liveness.isLive(one) && liveness.reports.get(one)?.outdated.includes(log) === true;
    const stuck = draft.rows().filter((row) => {
      if (!named.some(({ ordinal }) => isOutdated(ordinal, row))) return false;
      return row.replicas.every((one) => isOutdated(one, row) || !liveness.isLive(one));
    });
    const keepers = named.filter(({ keptBuckets }) => keptBuckets);
    if (stuck.length + keepers.length === 0) {
      const what = 'no log waits for an accepted loss on these servers, and they keep no writes';
      return cannot('NOTHING_TO_RESUME', `${what}; nothing was changed`);
    }
    const away = stuck.flatMap(({ replicas }) => replicas.filter((one) => !liveness.isLive(one)));
    const objection = stuck.length > 0 ? this.objection(away, live, stuck, false) : null;
    if (objection !== null) return objection;
    const orphans = this.orphans(stuck, live);
    const { buckets: _, ...losses } = this.outcome(0, orphans);
    const discarded = keepers.reduce((sum, { keptBuckets }) => sum + keptBuckets!, 0);
    if (!acceptLoss) {
      const kept = `the kept writes of ${discarded} buckets would be deleted`;
      const all = [lossesOf(losses, draft), discarded > 0 ? kept : ''].filter(Boolean).join('; ');
      const what = 'this gives up acknowledged writes; nothing was changed';
      return cannot('DATA_LOSS', `${what}; to accept that, use --accept-data-loss: ${all}`);
    }
    this.settings.skipLostVersions(new Set(stuck.flatMap(({ buckets }) => buckets)));
    for (const member of keepers) this.discardKept(member);
    this.continueFrom(orphans);
    return { ...losses, discarded };
  }

  private discardKept(keeper: Member): void {
    const { draft } = this;
    const { keptBuckets: _, ...member } = keeper;
    const reason = { kind: 'writes-given-up', server: member.ordinal } as const;
    draft.setMember({ ...member, resumedIn: draft.nextEpoch }, reason);
    // Its later writes get later ballots, so it keeps them if they are lost, too.
    for (const row of draft.rows()) {
      const isHeld = [...row.replicas, ...row.target].includes(member.ordinal);
      if (isHeld) draft.setRow(row, { ...row, sets: true });
    }
  }

  /** True when the only other replica is down. Its disk may come back older. */
  private isStranded(server: Ordinal, replicas: readonly Ordinal[]): boolean {
    const [other, ...more] = replicas.filter((replica) => replica !== server);
    return other !== undefined && more.length === 0 && !this.liveness.isLive(other);
  }

  /** True when all other replicas are outdated, or only one is left, whose disk may be old. */
  private isOnlyReliable(server: Ordinal, row: LogRow): boolean {
    const { reports, isLive } = this.liveness;
    const { marks } = this.replicas;
    const others = row.replicas.filter((replica) => replica !== server);
    const [other, ...more] = others;
    if (other === undefined || others.every((one) => isLive(one) && !marks.reaches(one, row)))
      return true;
    if (more.length > 0 || !isLive(other)) return false;
    return reports.get(other)?.hasCompared(row.log, row.epoch) !== true;
  }

  /** Reason why it is not clear now what would be lost without `away`; null if it is. */
  private objection(
    away: readonly Ordinal[],
    live: readonly Member[],
    only: readonly LogRow[],
    dryRun: boolean,
  ): OperatorRefusal | null {
    const { reports } = this.liveness;
    // It serves the clients that reach it until it receives the view without it (V2).
    const running = away.find((one) => this.liveness.isUnreachable(one));
    if (!dryRun && running !== undefined) {
      const what = `server ${running} cannot be reached, but it runs: it sends heartbeats`;
      return cannot('SERVER_IS_UP', `${what}; nothing was changed; stop it first`);
    }
    // Meanwhile the server may have returned and taken writes, without the view leader (V3).
    if (this.liveness.detector.hasJustResumed) {
      const what = 'the view leader was just stalled, so it may not know which servers are running';
      return cannot('NOT_YET_KNOWN', `${what}; nothing was changed; try again in a few seconds`);
    }
    const newest = Math.max(...only.map(({ epoch }) => epoch));
    for (const other of live) {
      const report = reports.get(other.ordinal);
      const isKnown = report?.incarnation === other.incarnation && report.epoch >= newest;
      if (!isKnown) {
        const what = `server ${other.ordinal} has not reported yet which copies it has`;
        return cannot('NOT_YET_KNOWN', `${what}; nothing was changed; try again in a few seconds`);
      }
      // It needs no lease of others, so two servers would serve the same bucket (V2).
      const ordinal = away.find((one) => report.heard.includes(one));
      if (!dryRun && ordinal !== undefined) {
        const witness = `server ${other.ordinal} still receives its messages`;
        const what = `server ${ordinal} does not reach the view leader, but ${witness}`;
        const hint = 'make sure that its process has exited, and try again in a few seconds';
        return cannot('SERVER_IS_UP', `${what}; nothing was changed; ${hint}`);
      }
    }
    return null;
  }

  private orphans(only: readonly LogRow[], live: readonly Member[]): Orphan[] {
    const copies = new Map<LogId, Map<Ordinal, HeldCopy>>();
    for (const { ordinal } of live) {
      for (const copy of this.liveness.reports.get(ordinal)?.copies ?? []) {
        if (isUnfinished(copy)) continue;
        copies.getOrInsert(copy.log, new Map()).set(ordinal, copy);
      }
    }
    const survivorsIn = (log: LogId): Survivors | null => survivorsOf(copies.get(log) ?? new Map());
    const isComplete = ({ log }: { log: LogId }): boolean => copies.has(log);
    return only.map((row) => {
      const group = groupOf(row, only);
      const former = group.some(isComplete) ? undefined : row.ending?.find(isComplete);
      if (former === undefined) {
        const survivors = survivorsIn(row.log);
        return { row, survivors, isEnding: false, kept: survivors ? row.buckets.length : 0 };
      }
      // Copies that agree on one former log may differ in another, so a single server closes them.
      const { replicas, records } = survivorsIn(former.log)!;
      const held = row.ending!.filter(({ log }) => copies.get(log)?.has(replicas[0]!));
      const kept = row.buckets.filter((one) => held.some(({ buckets }) => hasBucket(buckets, one)));
      const survivors = { replicas: replicas.slice(0, 1), records: row === group[0] ? records : 0 };
      return { row, survivors, isEnding: true, kept: kept.length };
    });
  }

  private outcome(buckets: number, orphans: readonly Orphan[]): Removed {
    const older = new Map<string, OlderCopies>();
    for (const { survivors, kept } of orphans) {
      const first = survivors?.replicas[0];
      if (survivors === null || first === undefined) continue;
      const server = this.draft.member(first)?.id ?? String(first);
      const { buckets: before = 0, records = 0 } = older.get(server) ?? {};
      older.set(server, { server, buckets: before + kept, records: records + survivors.records });
    }
    const lost = orphans.reduce((sum, { row, kept }) => sum + row.buckets.length - kept, 0);
    return { ok: true, buckets, lost, older: Array.from(older.values()) };
  }

  private carryOut(member: Member, held: readonly LogRow[], orphans: readonly Orphan[]): void {
    const { draft } = this;
    const { ordinal } = member;
    draft.removeMember(member, { kind: 'server-removed', server: ordinal });
    for (const row of held) {
      const replicas = row.replicas.filter((other) => other !== ordinal);
      draft.setRow(row, { ...row, replicas, sets: true });
    }
    const lost = new Set(orphans.flatMap(({ row }) => row.buckets));
    if (lost.size > 0) this.settings.skipLostVersions(lost);
    this.planner.plan();
    this.continueFrom(orphans);
  }

  private continueFrom(orphans: readonly Orphan[]): void {
    for (const { row, survivors, isEnding } of orphans) {
      if (!isEnding) this.draft.begin(row.log);
      this.beginAfterLoss(row.log, survivors);
    }
    this.replicas.settleRows();
  }

  private beginAfterLoss(log: LogId, survivors: Survivors | null): void {
    const { draft, liveness } = this;
    const row = draft.row(log);
    if (row === undefined) return;
    const { target } = row;
    if (survivors === null) {
      const live = target.filter((server) => liveness.isLive(server));
      const other = draft.members().find(({ ordinal }) => liveness.isLive(ordinal));
      const replicas = live.length > 0 || other === undefined ? live : [other.ordinal];
      const floor = Math.min(draft.parameters.minInSync, replicas.length);
      draft.setRow(row, { replicas, target, floor, sets: true }, { kind: 'data-given-up' });
    } else {
      // Writes wait until as many copies are in sync as before (D2).
      const { replicas } = survivors;
      draft.setRow(row, { ...row, replicas, sets: true }, { kind: 'older-copy-used' });
    }
    draft.foundAfterLoss(log);
  }
}

/** Describes the losses, for people. */
function lossesOf({ lost, older }: Pick<Removed, 'lost' | 'older'>, draft: NextView): string {
  const parts = older.map(({ server, buckets, records }) => {
    const copy = `the copy on server ${draft.memberById(server)?.ordinal}, which may be older`;
    return `${buckets} buckets would resume from ${copy} (it has at least ${records} records)`;
  });
  if (lost > 0) parts.push(`${lost} would be lost entirely, as no live server has a complete copy`);
  return parts.join('; ');
}

/** The servers that a log can continue with when all its in-sync copies are lost. */
export interface Survivors {
  /** The replica set from then on; the first has the longest log. */
  readonly replicas: readonly Ordinal[];
  readonly records: number;
}

/**
 * Picks the most complete copy of a log: the one whose last entry has the highest ballot, then the
 * highest sequence. It has everything that was committed before that ballot (Raft §5.4.1).
 *
 * Other copies are in sync with it if they end with the same ballot, so that both are prefixes of
 * one primary's log, and reach its commit point. Returns null if there is no copy.
 */
export function survivorsOf(copies: ReadonlyMap<Ordinal, HeldCopy>): Survivors | null {
  const [best, ...others] = Array.from(copies).toSorted(
    ([, one], [, other]) =>
      other.ballot - one.ballot || other.last - one.last || Number(other.exact) - Number(one.exact),
  );
  if (best === undefined) return null;
  const [first, { ballot, commitPoint, records, exact }] = best;
  const replicas = [first];
  for (const [server, copy] of others) {
    const isInSync = copy.ballot === ballot && copy.last >= commitPoint;
    if (isInSync && exact && copy.exact) replicas.push(server);
  }
  return { replicas, records };
}
