import type { Ordinal } from '../../core/common/ids.js';
import type { EpochEvent } from '../../core/reports/epoch-event.js';
import { reasonOf } from '../../core/reports/event-texts.js';
import type { Operation, Result } from '../../core/common/operation.js';
import { isRead } from '../../core/common/operation-kinds.js';
import { Code } from '../../core/common/codes.js';
import type { StorageServer } from '../../core/server/storage-server.js';
import { hashedPart } from '../../core/view/key-location.js';
import { isSlow } from '../../core/view/slow-members.js';
import { hasLeft, type View } from '../../core/view/view.js';
import type { Violation } from '../checkers/history.js';

/** Number of different seconds in which a server may send to one that has left and is silent. */
const MOST_SECONDS = 5;

/** A running server and the time on its own clock. */
export interface Watched {
  readonly machine: StorageServer;
  readonly nowMs: number;
}

/** Checks promises that must hold at every instant, while the run is under way. */
export class Watch {
  readonly violations: Violation[] = [];
  private readonly adopted = new Map<Ordinal, number>();
  private readonly views = new Map<number, string>();
  private readonly known = new WeakSet<View>();
  private newest: View | null = null;
  private readonly told = new Set<string>();
  /** By receiver and sender: the seconds with messages to a server that has left. */
  private readonly unanswered = new Map<Ordinal, Map<StorageServer, Set<number>>>();

  /** Called every few milliseconds of virtual time. */
  look(running: readonly Watched[], virtualMs: number): void {
    for (const { machine } of running) this.watchView(machine, virtualMs);
    const buckets = Math.max(0, ...running.map(({ machine }) => machine.view.rows.length));
    for (let bucket = 0; bucket < buckets; bucket++) {
      let serving = 0;
      for (const { machine, nowMs } of running) {
        if (machine.servesReads(bucket, nowMs)) serving += 1;
      }
      if (serving < 2) continue;
      const who = running
        .filter(({ machine, nowMs }) => machine.servesReads(bucket, nowMs))
        .map(({ machine }) => `${machine.self} (epoch ${machine.view.epoch})`);
      const what = `servers ${who.join(' and ')} serve reads of bucket ${bucket}`;
      this.report(`two primaries ${bucket}`, 'V2', `${what} at ${virtualMs.toFixed(1)} ms`);
    }
  }

  /** Checks that keys with one hash tag have needed only one log. */
  answeredClient({ writes, reads }: Operation, { participants }: Result): void {
    const keys = participants > 1 ? (writes?.map(({ key }) => key) ?? reads?.keys ?? []) : [];
    if (new Set(keys.map(hashedPart)).size !== 1) return;
    this.report('tag', 'D3', `${participants} logs took part for the keys ${keys.join(' ')}`);
  }

  /** Checks that an acknowledged write is on the required number of replicas. */
  answered({ self, view }: StorageServer, { kind, context }: Operation, result: Result): void {
    // Each log of a distributed commit has its own replicas.
    if (isRead(kind) || result.participants > 1) return;
    if (context !== null || result.code !== Code.Ok || result.server !== self) return;
    const row = view.rows[result.bucket];
    if (row === undefined || row.replicas[0] !== self || row.replicas.length >= row.floor) return;
    const replicas = `${row.replicas.length} of ${row.floor} replicas`;
    const what = `server ${self} acknowledged a write with ${replicas}`;
    this.report(`floor ${self}`, 'D2', what);
  }

  /** Checks that a server that has left causes no lasting traffic. */
  sent(sender: StorageServer, to: Ordinal, type: string, virtualMs: number): void {
    const { self, view } = sender;
    this.unanswered.delete(self);
    const member = view.members.get(to);
    if (member === undefined || !hasLeft(member)) return;
    // After a cancelled drain, the server is expected back.
    if (view.rows.some(({ target }) => target.includes(to))) return;
    const senders = this.unanswered.get(to) ?? new Map<StorageServer, Set<number>>();
    const seconds = (senders.get(sender) ?? new Set<number>()).add(Math.floor(virtualMs / 1000));
    this.unanswered.set(to, senders.set(sender, seconds));
    if (seconds.size <= MOST_SECONDS) return;
    this.report('left', 'M1', `server ${self} still sends ${type} to server ${to}, which has left`);
  }

  /** The server's disk was replaced by an older one, so it may use an older view for a moment. */
  forget(server: Ordinal): void {
    this.adopted.delete(server);
  }

  private watchView({ self, view }: StorageServer, virtualMs: number): void {
    const before = this.adopted.get(self) ?? 0;
    if (view.epoch === before && this.known.has(view)) return;
    // A restarted server has no view for a moment.
    if (view.epoch > 0 && view.epoch < before) {
      const what = `server ${self} went back from epoch ${before} to ${view.epoch}`;
      this.report(`epoch ${self}`, 'V1', `${what} at ${virtualMs.toFixed(1)} ms`);
    }
    this.adopted.set(self, Math.max(before, view.epoch));
    if (this.known.has(view) || view.epoch === 0) return;
    this.known.add(view);
    if (!hasEachBucketOnce(view)) {
      this.report('logs', 'V1', `a bucket has no log, or two, in epoch ${view.epoch}`);
    }
    this.watchFloors(view);
    const content = contentOf(view);
    const same = this.views.get(view.epoch) ?? content;
    this.views.set(view.epoch, same);
    if (same === content) return;
    this.report(`view ${view.epoch}`, 'V1', `there are two views with epoch ${view.epoch}`);
  }

  /** Checks that an epoch which only marks a server as slow takes no set below its floor. */
  private watchFloors(view: View): void {
    const before = this.newest;
    if (view.epoch <= (before?.epoch ?? 0)) return;
    this.newest = view;
    const marks = Array.from(view.members.values()).flatMap((member) => {
      if (member.slowness?.epoch !== view.epoch) return [];
      return { ...member.slowness, kind: 'server-slow', server: member.ordinal } as const;
    });
    // An epoch with further reasons may take the same server out for those.
    const isReason = (mark: EpochEvent): boolean => reasonOf([mark], view.members) === view.reason;
    if (before?.epoch !== view.epoch - 1 || !marks.some(isReason)) return;
    for (const { log, replicas, floor } of view.logs.values()) {
      const left = before.logs.get(log)?.replicas.filter((one) => !replicas.includes(one)) ?? [];
      if (replicas.length >= floor || left.length === 0) continue;
      if (!left.every((server) => isSlow(view, server))) continue;
      const what = `slow server ${left.join()} left log ${log} with ${replicas.length} of ${floor}`;
      this.report('slow floor', 'H2', `${what} replicas in epoch ${view.epoch}`);
    }
  }

  /** Reports each kind of violation once. */
  private report(kind: string, promise: string, what: string): void {
    if (this.told.has(kind)) return;
    this.told.add(kind);
    this.violations.push({ promise, what, keys: [] });
  }
}

/** Returns the same text for equal views, regardless of the order of their fields. */
function contentOf({ clusterId, parameters, rows, members, change }: View): string {
  const parts = [
    sorted(parameters),
    sorted(change),
    rows.map(sorted),
    Array.from(members.values(), sorted),
  ];
  return JSON.stringify([clusterId, ...parts]);
}

function sorted(fields: object): unknown {
  return Object.entries(fields).toSorted(([a], [b]) => (a < b ? -1 : 1));
}

/** True if every bucket belongs to the log that the table has for it, and to no other. */
function hasEachBucketOnce({ rows, logs }: View): boolean {
  const all = Array.from(logs.values(), ({ buckets }) => buckets).flat();
  if (all.length !== rows.length || new Set(all).size !== rows.length) return false;
  return rows.every((row, bucket) => logs.get(row.log) === row && row.buckets.includes(bucket));
}
