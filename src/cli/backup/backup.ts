import { BUILD, checkNotNewer } from '../../core/common/build.js';
import { type KvsClient, KvsError } from '../../client/index.js';
import { internals } from '../../client/internal.js';
import { FORMATS } from '../../core/common/formats.js';
import type { SnapshotPart } from '../../core/common/snapshot.js';
import { describeRecord, Row } from '../../core/ordered/rows.js';
import { bare, expiryOf } from '../../core/records/stored-value.js';
import {
  FIRST_ORDERED,
  isDeleted,
  keyIn,
  liveNamespaces,
  Mode,
  type Namespace,
  namespaceOf,
  plainKey,
} from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import { BlockWriter } from '../../wire/backup-blocks.js';
import { asBuffer, fromBinary } from '../../wire/binary.js';
import { viewToWire } from '../../wire/convert-view.js';
import type { BackupBlock, BackupRecord } from '../../wire/gen/kvs/v1/backup.js';
import { CommandError, Exit } from '../exit-code.js';
import { printable } from '../output.js';
import { ClusterSnapshot, SnapshotGone } from './cluster-snapshot.js';
import { recordsIn } from './contents.js';
import { BrokenHistory, HistoryReader } from './history-reader.js';
import type { BackupSink } from './storage.js';

/** Limits of one page of a causal namespace: records, and bytes of their keys and values. */
const PAGE_RECORDS = 1024;
const PAGE_BYTES = 512 * 1024;
/** Most snapshots that one backup tries to take and read. */
const ATTEMPTS = 8;
const HASHED = { start: '', end: keyIn(FIRST_ORDERED, '') };

export interface BackupCallbacks {
  readonly interrupted: AbortSignal;
  onProgress(): void;
  /** Receives a sentence for the user. */
  note(text: string): void;
}

/** Writes a cluster as it was at one instant (B1). Starts again if the snapshot is lost. */
export class Backup {
  records = 0;
  /** Number of places at which records are missing, because all their copies are damaged. */
  damaged = 0;
  /** Ordered namespaces that are left out, because they are being restored. */
  omitted: number[] = [];
  /** The instant of the backup, in ms since 1970. */
  takenMs = 0;
  private readonly writer: BlockWriter;
  /** Ordered namespaces whose history is damaged. */
  private readonly broken = new Set<number>();

  constructor(
    private readonly client: KvsClient,
    private readonly sink: BackupSink,
    private readonly callbacks: BackupCallbacks,
  ) {
    this.writer = new BlockWriter(sink);
  }

  /** Size of the output in bytes. */
  get bytes(): number {
    return this.writer.bytes;
  }

  get isComplete(): boolean {
    return this.damaged + this.omitted.length === 0;
  }

  /**
   * Resolves when the sink has committed the backup. The caller aborts the sink otherwise. The
   * commit of an incomplete backup waits for `onIncomplete`.
   */
  async run(onIncomplete?: () => Promise<void>): Promise<void> {
    for (let attempt = 1; ; attempt += 1) {
      try {
        await this.attempt();
        break;
      } catch (error) {
        if (error instanceof BrokenHistory) this.broken.add(error.namespace);
        else if (!isPassing(error)) throw error;
        else if (attempt >= ATTEMPTS + this.broken.size) {
          const what = `the backup has failed ${ATTEMPTS} times; last error: ${error.message}`;
          throw new CommandError('UNAVAILABLE', what, 'see `kvs-client status`', Exit.Unavailable);
        }
        this.callbacks.interrupted.throwIfAborted();
        this.callbacks.note(`the backup is starting again: ${error.message}`);
        await this.writer.rewind();
      }
    }
    if (!this.isComplete) await onIncomplete?.();
    await this.sink.commit();
  }

  private async attempt(): Promise<void> {
    const snapshot = await ClusterSnapshot.take(internals(this.client));
    try {
      const view = await snapshot.view();
      checkNotNewer('the cluster', view.parameters.protocol);
      const version = Math.max(...snapshot.parts.map((part) => part.version));
      const own = { format: FORMATS.backup, build: BUILD.name, createdMs: snapshot.takenMs };
      this.records = 0;
      this.takenMs = snapshot.takenMs;
      await this.write({ header: { ...own, view: viewToWire(view), version } });
      const spaces = liveNamespaces(view);
      // They are in no snapshot, so they come first, nearest to its instant.
      for (const space of spaces)
        if (space.mode === Mode.Causal) await this.writeCausal(space, snapshot);
      for (const part of snapshot.parts) await this.writeHashed(snapshot, part, view);
      const omitted: number[] = [];
      for (const { number, name, history } of spaces) {
        if (history === undefined) continue;
        const reader = new HistoryReader(snapshot, view, number, this.broken.has(number));
        if (await reader.open()) {
          for await (const part of reader.parts()) await this.write({ history: part });
        } else {
          omitted.push(number);
          this.callbacks.note(`namespace ${name} is left out, because it is being restored`);
        }
      }
      this.damaged = this.noteDamage(snapshot, view);
      this.omitted = omitted;
      await this.write({ end: { records: this.records, damaged: this.damaged, omitted } });
    } finally {
      await snapshot.release();
    }
  }

  /** Names what the backup lacks, and returns the number of these places. */
  private noteDamage({ damaged }: ClusterSnapshot, view: View): number {
    const places = new Set<string>();
    const histories = Array.from(this.broken, (number) => keyIn(number, Row.state));
    for (const stored of [...histories, ...damaged]) {
      // The damage may be in the number, so only a namespace that was deleted does not count.
      if (isDeleted(view, namespaceOf(stored))) continue;
      const what = describeRecord(stored, view, (key) => printable(fromBinary(key)));
      places.add(
        plainKey(stored) === Row.rangeTombstone
          ? `${what}; the backup may therefore contain keys that were deleted`
          : what,
      );
    }
    for (const place of places) this.callbacks.note(`left out because of damage: ${place}`);
    return places.size;
  }

  private async writeHashed(
    snapshot: ClusterSnapshot,
    part: SnapshotPart,
    view: View,
  ): Promise<void> {
    for await (const stored of snapshot.pages(part, HASHED)) {
      const records: BackupRecord[] = [];
      for (const record of stored) {
        const namespace = namespaceOf(record.key);
        if (isDeleted(view, namespace)) continue;
        const expiresMs = expiryOf(record);
        if (expiresMs > 0 && expiresMs <= part.clockMs) continue;
        const ttlMs = expiresMs > 0 ? expiresMs - part.clockMs : 0;
        const key = fromBinary(plainKey(record.key));
        records.push({ namespace, key, value: asBuffer(bare(record)), ttlMs });
      }
      await this.write({ page: { records, readMs: snapshot.takenMs } });
    }
  }

  /** Reads page by page, because the replicas of a causal namespace agree on no instant. */
  private async writeCausal(
    { number: namespace, name }: Namespace,
    { onLost }: ClusterSnapshot,
  ): Promise<void> {
    const space = internals(this.client.namespace(name));
    const found = await space.space().catch((error: unknown) => {
      if (error instanceof KvsError && error.code === 'INVALID') return null;
      throw error;
    });
    if (found?.number !== namespace) throw new SnapshotGone(`namespace ${name} was deleted`);
    let records: BackupRecord[] = [];
    let bytes = 0;
    for await (const { key, value, ttlMs } of space.export('', onLost)) {
      records.push({ namespace, key, value, ttlMs });
      bytes += key.length + value.length;
      if (records.length < PAGE_RECORDS && bytes < PAGE_BYTES) continue;
      await this.write({ page: { records, readMs: Date.now() } });
      records = [];
      bytes = 0;
    }
    await this.write({ page: { records, readMs: Date.now() } });
  }

  private async write(block: Partial<BackupBlock>): Promise<void> {
    this.callbacks.interrupted.throwIfAborted();
    await this.writer.write(block);
    this.records += recordsIn(block).length;
    this.callbacks.onProgress();
  }
}

/** True for a failure that another attempt may not meet. */
function isPassing(error: unknown): error is Error {
  if (error instanceof SnapshotGone) return true;
  return error instanceof KvsError && (error.retryable || error.code === 'WRONG_NAMESPACE');
}
