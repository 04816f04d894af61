import type { Ordinal } from '../../core/common/ids.js';
import type { DiskUse } from '../../core/protocol/disk-use.js';
import type { ReplicaMeta } from '../../core/protocol/messages.js';
import type { Unread } from '../../core/protocol/outbox.js';
import type { PlaceId } from '../../core/protocol/server-context.js';
import { LogReplay, type Recovered, replacementsIn } from '../../core/server/log-replay.js';
import type { View } from '../../core/view/view.js';
import type { Clock } from './clock.js';
import { type DiskSpeed, type LogCopy, SimulatedLog } from './log.js';
import type { Prng } from '../checkers/prng.js';
import { type Records, SimulatedStore } from './store.js';

/** The part of a checkpoint that is not records. */
interface Checkpoint {
  readonly metas: ReadonlyMap<PlaceId, ReplicaMeta>;
  readonly view: View | null;
  readonly unread?: readonly Unread[];
  readonly replayFrom: number;
  /** End of the log when it was made. */
  readonly logEnd: number;
}

export interface DiskCopy {
  readonly log: LogCopy;
  readonly records: Records;
  readonly saved: Checkpoint;
  readonly incarnation: number;
}

/** With less free space, a simulated server refuses writes. */
export const MIN_FREE_BYTES = 8000;

/** A file system of a limited size, which data directories can share. */
export class FileSystem {
  sizeBytes = 0;
  private readonly disks: Disk[] = [];

  constructor(readonly name: string) {}

  add(disk: Disk): void {
    this.disks.push(disk);
    disk.fileSystem = this;
  }

  get freeBytes(): number {
    return this.disks.reduce((free, disk) => free - disk.dataBytes, this.sizeBytes);
  }
}

/** The data directory of one server, which outlives the processes that open it. */
export class Disk {
  readonly log: SimulatedLog;
  readonly store: SimulatedStore;
  /** 0 until the view leader has assigned one. */
  ordinal: Ordinal = 0;
  /** Records that the log keeps beyond those that a replay needs. */
  keptRecords = 0;
  /** Keeps the log complete, as a real one is for a long time. */
  retains = false;
  /** True if there is no space for more data. */
  isFull = false;
  /** Null: the disk has ample space, unless it `isFull`. */
  fileSystem: FileSystem | null = null;
  /** Size of the files for each byte of the records. */
  fileRatio = 1;
  /** Number of starts that the disk has recorded. An old copy has a lower one. */
  incarnation = 0;
  /** Actual number of starts. */
  starts = 0;
  private saved: Checkpoint = { metas: new Map(), view: null, replayFrom: 0, logEnd: 0 };
  private checkpointing = false;

  constructor(
    private readonly clock: Clock,
    private readonly random: Prng,
    private readonly speed: DiskSpeed,
    /** Random UUID of the directory (V7). */
    readonly id: string,
  ) {
    this.log = new SimulatedLog(clock, random, speed);
    this.store = new SimulatedStore(random);
  }

  get dataBytes(): number {
    return Math.round(this.fileRatio * this.store.bytes);
  }

  /** Measures the space. The log takes none. */
  use(): DiskUse {
    const { fileSystem } = this;
    return {
      dataBytes: fileSystem === null ? 0 : this.dataBytes,
      logBytes: 0,
      reserveBytes: 0,
      freeBytes: this.isFull ? 0 : Math.max(0, Math.round(fileSystem?.freeBytes ?? 2 ** 40)),
      minFreeBytes: MIN_FREE_BYTES,
      fileSystem: fileSystem?.name ?? this.id,
    };
  }

  /** Reads what a former process left, as the real server does. */
  recover(): Recovered {
    const { metas, view, unread, replayFrom, logEnd } = this.saved;
    const recovery = new LogReplay(metas, view, this.store, this.ordinal, unread);
    this.log.replay(replayFrom, (position, record) => {
      for (const one of replacementsIn(position, record, logEnd)) recovery.replaced(one);
    });
    this.log.replay(replayFrom, (position, record) => recovery.replay(position, record));
    return recovery.finish();
  }

  /** Makes the current state durable, then truncates the log before it. */
  checkpoint(
    changed: ReadonlyMap<PlaceId, ReplicaMeta | null>,
    view: View,
    unread: readonly Unread[],
    stillAlive: () => boolean,
  ): void {
    const metas = new Map(this.saved.metas);
    for (const [place, meta] of changed) {
      if (meta === null) metas.delete(place);
      else metas.set(place, meta);
    }
    const logEnd = this.log.end;
    const replayFrom = this.log.replayFrom(metas, view.epoch);
    const { writes } = this.store;
    const adopted = view.epoch === 0 ? this.saved.view : view;
    const { minFlushMs, maxFlushMs } = this.speed;
    this.checkpointing = true;
    this.log.whenDurable(() => {
      this.clock.after(this.random.between(minFlushMs, maxFlushMs) * 10, () => {
        if (!stillAlive()) return;
        this.checkpointing = false;
        this.store.flush(writes);
        this.saved = { metas, view: adopted, unread, replayFrom, logEnd };
        if (!this.retains) this.log.truncateBefore(replayFrom - this.keptRecords);
      });
    });
  }

  /** Returns a copy like a file system snapshot that is made while the server runs. */
  copy(): DiskCopy {
    const { log, store, saved, incarnation } = this;
    return { log: log.copy(), records: store.copy(), saved, incarnation };
  }

  /** Replaces the disk by an older copy. The server must not run. */
  restore({ log, records, saved, incarnation }: DiskCopy): void {
    this.saved = saved;
    this.incarnation = incarnation;
    this.log.restore(log);
    this.store.restore(records);
  }

  /** Loses the engine, but not the log, which is complete. The server must not run. */
  loseEngine(): void {
    this.saved = { metas: new Map(), view: null, replayFrom: 0, logEnd: 0 };
    this.store.restore(new Map());
  }

  /** True while a checkpoint is under way; there is one at a time. */
  get busy(): boolean {
    return this.checkpointing;
  }

  crash(lostLogRecords: number): void {
    this.checkpointing = false;
    this.log.crash(lostLogRecords);
    this.store.crash();
  }
}
