import type { Shortage } from '../../reports/problem.js';
import type { BucketId, Ordinal } from '../../common/ids.js';
import { fit, type Fitted, type FreeSpace, type Shortfall } from '../../placement/fit.js';
import type { PlacementTable } from '../../placement/placement.js';
import { capacityOf, copyLimitOf, type DiskUse } from '../../protocol/disk-use.js';
import type { BucketCount, Heartbeat } from '../../protocol/messages.js';
import {
  dropForgotten,
  hasLeft,
  isExpected,
  isNewTo,
  type LogRow,
  type Member,
  MemberState,
  targetsIn,
  type View,
} from '../../view/view.js';
import type { NextView } from '../next-view.js';

/** Size of each bucket; buckets without an entry are empty, or not counted yet. */
export type Census = ReadonlyMap<BucketId, BucketCount>;

/** Added to both sides of the ratio of files to records, because few records show no ratio. */
const SMOOTHING_BYTES = 64 * 2 ** 20;
/** A learner has this time to free space, by shortening its log, before it loses its copies. */
const TIGHT_MS = 10_000;
/** After it has lost them, plans give it this share of the records that it had got. */
const TRUSTED_SHARE = 0.9;
/**
 * That limit expires when its capacity has grown or its garbage has shrunk by this factor, but not
 * before `RETRY_MS`.
 */
const GROWN = 1.1;
/** The wait grows with each failure, in case the copy itself takes the capacity away. */
const RETRY_MS = { first: 10_000, factor: 4, most: 86_400_000 } as const;

/** One file system. All sizes are bytes of keys and values. */
export interface Volume {
  readonly servers: readonly Ordinal[];
  /** What its servers hold, and are getting. */
  readonly usedBytes: number;
  /** Plans fill it up to this size; below 0 while it takes no copy. */
  readonly limitBytes: number;
  /** At this size, its servers refuse writes. */
  readonly capacityBytes: number;
}

/** What a server could really take, after a copy that the estimate allowed did not fit. */
interface Overrun {
  limitBytes: number;
  /** `capacityOf` its file system at that time. */
  readonly capacityBytes: number;
  /** `fileRatioOf` the server at that time. */
  readonly ratio: number;
  readonly count: number;
  readonly untilMs: number;
}

/**
 * Estimates what each disk can take, from the sizes of the buckets and of the servers' files (M4).
 * The estimate does not change while data moves, so a plan that fits once stays the same.
 * A server that reports no disk has unlimited space.
 */
export class DiskBudget {
  /** The last heartbeat of each server. Unlike other reports, it outlives a restart. */
  private readonly reports = new Map<Ordinal, Heartbeat>();
  /** Since when each learner has waited for space, monotonic ms. */
  private tightMs = new Map<Ordinal, number>();
  private readonly overruns = new Map<Ordinal, Overrun>();

  constructor(
    private readonly draft: NextView,
    readonly census: Census,
  ) {}

  onHeartbeat(from: Ordinal, beat: Heartbeat): void {
    this.reports.set(from, beat);
  }

  forgetServers(view: View): void {
    dropForgotten(view, this.reports, this.overruns);
  }

  /** False while a server that is up has not reported to this view leader. */
  get isKnown(): boolean {
    const { draft, reports } = this;
    return draft.candidates().every(({ ordinal }) => reports.has(ordinal) || !draft.isUp(ordinal));
  }

  readonly bytesOf = (bucket: BucketId): number => this.census.get(bucket)?.bytes ?? 0;

  /** Returns the volume of each server that has reported its disk. */
  volumes(): Map<Ordinal, Volume> {
    const used = this.usedBytes();
    const ratio = this.fileRatio();
    const volumes = new Map<Ordinal, Volume>();
    for (const disks of this.fileSystems()) {
      const servers = Array.from(disks.keys());
      const all = Array.from(disks.values());
      const limits = servers.map((one) => {
        return this.isTight(one) ? -1 : (this.overruns.get(one)?.limitBytes ?? Infinity);
      });
      const volume = {
        servers,
        usedBytes: servers.reduce((sum, one) => sum + (used.get(one) ?? 0), 0),
        limitBytes: Math.min(copyLimitOf(all) / ratio, ...limits),
        capacityBytes: capacityOf(all) / ratio,
      };
      for (const server of servers) volumes.set(server, volume);
    }
    return volumes;
  }

  /** Returns the part of a table for these servers that fits: see `fit`. */
  fit(wanted: PlacementTable, servers: readonly Member[], volumes = this.volumes()): Fitted {
    const spaces = new Map<Volume | undefined, FreeSpace>();
    const { census } = this;
    // Only a primary counts a bucket, so a new view leader may not have all sizes yet.
    const meanBytes = census.size < this.draft.buckets ? this.meanBucketBytes() : 0;
    return fit(wanted, {
      servers: servers.map((one) => ({ ...one, isUp: one.state === MemberState.Up })),
      allowsStandIns: this.draft.parameters.policy !== 'shards',
      held: this.holders(),
      bytesOf: (bucket) => census.get(bucket)?.bytes ?? meanBytes,
      spaceOf: (server) => {
        const volume = volumes.get(server);
        return spaces.getOrInsertComputed(volume, () => {
          return { bytes: volume ? volume.limitBytes - volume.usedBytes : Infinity };
        });
      },
    });
  }

  /**
   * Finds learners that have run out of space, because the estimate was wrong or another program
   * has filled the disk. Returns those that are to lose their new copies.
   */
  findOverruns(now: number): Ordinal[] {
    const tight = Array.from(this.reports.keys()).filter((one) => this.isTight(one));
    const rows = tight.length > 0 ? this.draft.rows() : [];
    const waiting = tight.filter((one) => rows.some((row) => isNewTo(row, one)));
    this.tightMs = new Map(waiting.map((one) => [one, this.tightMs.get(one) ?? now]));
    const overrun = waiting.filter((one) => now - this.tightMs.get(one)! >= TIGHT_MS);
    if (overrun.length + this.overruns.size === 0) return [];
    for (const disks of this.fileSystems()) {
      const capacityBytes = capacityOf(Array.from(disks.values()));
      const servers = Array.from(disks.keys());
      const heldBytes = servers.reduce((sum, one) => sum + this.reports.get(one)!.bytes, 0);
      for (const server of servers) {
        const last = this.overruns.get(server);
        const report = this.reports.get(server)!;
        const ratio = fileRatioOf(report);
        if (overrun.includes(server)) {
          const count = (last?.count ?? 0) + 1;
          const waitMs = Math.min(RETRY_MS.most, RETRY_MS.first * RETRY_MS.factor ** (count - 1));
          const limitBytes = TRUSTED_SHARE * heldBytes;
          const untilMs = now + waitMs;
          this.overruns.set(server, { limitBytes, capacityBytes, ratio, count, untilMs });
        } else if (last !== undefined && now >= last.untilMs) {
          const hasShrunk = report.bytes > SMOOTHING_BYTES && GROWN * ratio < last.ratio;
          if (hasShrunk || capacityBytes > GROWN * last.capacityBytes) last.limitBytes = Infinity;
        }
      }
    }
    return overrun;
  }

  private isTight(server: Ordinal): boolean {
    return this.reports.get(server)?.isTight === true && this.draft.isUp(server);
  }

  /** Returns the disks of the servers that may hold data, grouped by file system. */
  private fileSystems(): Map<Ordinal, DiskUse>[] {
    const groups = new Map<string, Map<Ordinal, DiskUse>>();
    for (const [server, { disk }] of this.reports) {
      if (disk === null || !isExpected(this.draft.member(server))) continue;
      // The figures of a server that is down are old, and its files are no longer free for others.
      const name = this.draft.isUp(server) ? disk.fileSystem : `server ${server}`;
      groups.getOrInsertComputed(name, () => new Map()).set(server, disk);
    }
    return Array.from(groups.values());
  }

  /** Returns the median of `fileRatioOf`. */
  private fileRatio(): number {
    const ratios = Array.from(this.reports.values())
      .filter(({ disk, bytes }) => disk !== null && bytes > 0)
      .map(fileRatioOf);
    return ratios.toSorted((a, b) => a - b)[ratios.length >> 1] ?? 1;
  }

  /** Returns the mean size of a bucket, from the totals of the servers. */
  private meanBucketBytes(): number {
    let [bytes, count] = [0, 0];
    const reporters = new Set<Ordinal>();
    for (const { buckets, replicas } of this.draft.rows()) {
      for (const one of replicas.filter((server) => this.reports.has(server))) {
        reporters.add(one);
        count += buckets.length;
      }
    }
    for (const one of reporters) bytes += this.reports.get(one)!.bytes;
    return Math.round(bytes / Math.max(1, count));
  }

  private usedBytes(): Map<Ordinal, number> {
    const used = new Map<Ordinal, number>();
    const rows = this.draft.rows();
    for (const row of rows) {
      const bytes = row.buckets.reduce((sum, bucket) => sum + this.bytesOf(bucket), 0);
      for (const one of this.holdersOf(row)) used.set(one, (used.get(one) ?? 0) + bytes);
    }
    // A replica may still keep former copies (M2). A server that returns uses its own again.
    for (const server of new Set(rows.flatMap(({ replicas }) => replicas))) {
      used.set(server, Math.max(used.get(server) ?? 0, this.reports.get(server)?.bytes ?? 0));
    }
    return used;
  }

  /** Returns `Occupancy.held`. */
  private holders(): PlacementTable {
    return targetsIn(
      this.draft.rows().map((row) => {
        return { ...row, target: row.replicas.length === 0 ? [] : this.holdersOf(row) };
      }),
    );
  }

  /**
   * Returns the servers that have the log or are getting it. A replaced server keeps the places
   * that no other has space for, because it may return with its copy.
   */
  private holdersOf(row: LogRow): Ordinal[] {
    const { draft } = this;
    return Array.from(new Set([...row.target, ...row.replicas])).filter((one) => {
      if (row.replicas.includes(one)) return true;
      const member = draft.member(one);
      if (hasLeft(member) || draft.isClosed(one)) return false;
      if (!isNewTo(row, one)) return true;
      return isExpected(member) && !member?.drained;
    });
  }
}

/** Returns the size of a server's files for a byte of records, with compression and garbage. */
function fileRatioOf({ disk, bytes }: Heartbeat): number {
  return ((disk?.dataBytes ?? bytes) + SMOOTHING_BYTES) / (bytes + SMOOTHING_BYTES);
}

/** Returns which copies do not fit, and which servers lack the space. */
export function shortageOf(lacking: Shortfall, volumes: ReadonlyMap<Ordinal, Volume>): Shortage {
  const disks = Array.from(lacking.byServer, ([server, lackingBytes]) => {
    const limitBytes = Math.floor(Math.max(0, volumes.get(server)?.limitBytes ?? 0));
    return { server, limitBytes, lackingBytes };
  }).toSorted((a, b) => b.lackingBytes - a.lackingBytes || a.server - b.server);
  return { replicas: lacking.replicas, bytes: lacking.bytes, disks };
}
