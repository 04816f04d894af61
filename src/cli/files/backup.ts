import { type FileHandle, open, readdir, rm } from 'node:fs/promises';
import { setTimeout as pause } from 'node:timers/promises';

import type { KvsClient } from '../../client/index.js';
import { Mode } from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import { type LogCursor, type LogSnapshot, SnapshotGone } from '../../client/store/log-snapshot.js';
import { internals } from '../../client/internal.js';
import { FORMATS } from '../../core/common/formats.js';
import { type DirectoryLock, takeLock } from '../../storage/lock.js';
import { asBuffer } from '../../wire/binary.js';
import type { BackupPage, BackupPart, BackupRecord } from '../../wire/gen/kvs/v1/backup.js';
import { BackupWriter, BadBackup, blocksOf } from './backup-file.js';
import { CommandError, Exit } from '../exit-code.js';

/** Limits of one page of a causal namespace: records, and bytes of their keys and values. */
const PAGE_RECORDS = 1024;
const PAGE_BYTES = 512 * 1024;
/** Most times that a log is read again because the server with its snapshot ended. */
const ATTEMPTS = 10;
const VIEW_MS = 10_000;
const LOOK_MS = 50;

/** The last part of the file, which an interrupted backup has begun. */
interface Begun {
  readonly part: BackupPart;
  /** Position of the part in the file. */
  readonly at: number;
  /** Where reading continues; null if nothing of the part was read. */
  next: LogCursor | null;
  /** Number of records in earlier parts. */
  readonly recordsBefore: number;
}

/**
 * Writes every record of a cluster into a file, one log after the other, each as of one instant.
 * Continues an interrupted backup in the same file.
 */
export class Backup {
  records = 0;
  /** Number of pages that lack records, because the only copy of a record is damaged. */
  damaged = 0;
  /** Buckets of the complete parts. */
  private readonly buckets = new Set<number>();
  private readonly causal = new Set<number>();
  /** The highest namespace number of any record. */
  private lastNamespace = 0;
  private begun: Begun | null = null;

  private constructor(
    private readonly path: string,
    private readonly lock: DirectoryLock,
    private readonly client: KvsClient,
    private view: View,
    private readonly file: FileHandle,
    private readonly writer: BackupWriter,
    private readonly onRecords: () => void,
    private readonly interrupted: AbortSignal,
  ) {}

  /** Opens a new file, or an incomplete one to continue. */
  static async open(
    path: string,
    client: KvsClient,
    onRecords: () => void,
    interrupted: AbortSignal,
  ): Promise<Backup> {
    const view = await internals(client).view();
    await checkLock(lockOf(path));
    const lock = await takeLock(lockOf(path), path);
    let file: FileHandle | null = null;
    try {
      file = await openOrCreate(path);
      const writer = new BackupWriter(file, 0);
      const backup = new Backup(path, lock, client, view, file, writer, onRecords, interrupted);
      await backup.readWhatIsThere();
      return backup;
    } catch (error) {
      await file?.close();
      await release(lock, path);
      throw error;
    }
  }

  /** Size of the file in bytes. */
  get bytes(): number {
    return this.writer.position;
  }

  /** Resolves to false if it was interrupted. */
  async run(): Promise<boolean> {
    const { clusterId } = this.view;
    const header = { format: FORMATS.backup, clusterId, createdMs: Date.now() };
    if (this.bytes === 0) await this.writer.write({ header });
    // Repeats if namespaces with buckets of their own were created meanwhile.
    for (
      let rows = -1;
      rows !== this.view.rows.length;
      this.view = await internals(this.client).view()
    ) {
      rows = this.view.rows.length;
      if (!(await this.readAll())) return false;
    }
    await this.writeEnd();
    await this.file.sync();
    return true;
  }

  async close(): Promise<void> {
    await this.file.close();
    await release(this.lock, this.path);
  }

  private async readAll(): Promise<boolean> {
    const { rows, namespaces } = this.view;
    for (const bucket of [...(this.begun?.part.buckets ?? []), ...rows.keys()]) {
      if (!this.buckets.has(bucket) && !(await this.readLog(bucket))) return false;
    }
    for (const { number, name, mode, deleted } of namespaces.values()) {
      if (deleted || mode !== Mode.Causal || this.causal.has(number)) continue;
      if (!(await this.readCausal(number, name))) return false;
    }
    return true;
  }

  /** Waits until the client knows the namespaces of all records, then writes the last block. */
  private async writeEnd(): Promise<void> {
    const deadline = performance.now() + VIEW_MS;
    const isKnown = (): boolean =>
      Math.max(0, ...this.view.namespaces.keys()) >= this.lastNamespace;
    for (
      ;
      !isKnown() && performance.now() < deadline;
      this.view = await internals(this.client).view()
    ) {
      await pause(LOOK_MS);
    }
    if (!isKnown()) {
      const what = `nothing tells the name of namespace ${this.lastNamespace}`;
      throw new CommandError('UNAVAILABLE', what, 'try again', Exit.Unavailable);
    }
    const live = Array.from(this.view.namespaces.values()).filter(({ deleted }) => !deleted);
    const namespaces = live.map((one) => ({ ...one, causal: one.mode === Mode.Causal }));
    const { defaultMaxBytes } = this.view.parameters;
    await this.writer.write({ end: { records: this.records, namespaces, defaultMaxBytes } });
  }

  private async readLog(bucket: number): Promise<boolean> {
    for (let attempt = 1; ; attempt += 1) {
      const { begun } = this;
      const at = begun?.at ?? this.bytes;
      const recordsBefore = begun?.recordsBefore ?? this.records;
      const damagedBefore = this.damaged;
      try {
        const log = await this.snapshotOf(bucket);
        for await (const { records, next, isDamaged } of log.pages(begun?.next ?? undefined)) {
          if (isDamaged) this.damaged += 1;
          await this.writePage(records, next);
          if (this.interrupted.aborted) return false;
        }
        for (const done of log.buckets) this.buckets.add(done);
        this.begun = null;
        return true;
      } catch (error) {
        if (!(error instanceof SnapshotGone) || attempt === ATTEMPTS) throw error;
        this.records = recordsBefore;
        this.damaged = damagedBefore;
        this.begun = null;
        await this.writer.cut(at);
        this.view = await internals(this.client).view();
      }
    }
  }

  /** Returns the snapshot that the interrupted backup was reading, or a new one. */
  private async snapshotOf(bucket: number): Promise<LogSnapshot> {
    const { begun } = this;
    if (begun !== null) {
      const { buckets, snapshot } = begun.part;
      return internals(this.client).keptLog(buckets, snapshot);
    }
    // Logs may have been joined or divided since an earlier part was read.
    const buckets = this.view.rows[bucket]!.buckets.filter((other) => !this.buckets.has(other));
    const log = await internals(this.client).keepLog(buckets);
    await this.writer.write({ part: { buckets, snapshot: log.number, namespace: 0 } });
    return log;
  }

  /** Reads a causal namespace. This is no snapshot, because replicas agree on no instant. */
  private async readCausal(namespace: number, name: string): Promise<boolean> {
    await this.writer.write({ part: { buckets: [], snapshot: 0, namespace } });
    const space = this.client.namespace(name);
    let records: BackupRecord[] = [];
    let bytes = 0;
    for await (const { key, value, ttlMs } of internals(space).export()) {
      if (this.interrupted.aborted) return false;
      records.push({ namespace, key: asBuffer(key), value: asBuffer(value), ttlMs });
      bytes += key.length + value.length;
      if (records.length < PAGE_RECORDS && bytes < PAGE_BYTES) continue;
      await this.writePage(records, '');
      records = [];
      bytes = 0;
    }
    await this.writePage(records, null);
    this.causal.add(namespace);
    return true;
  }

  private async writePage(records: readonly BackupRecord[], next: LogCursor | null): Promise<void> {
    const page = {
      records: [...records],
      more: next !== null,
      after: Buffer.from(next ?? '', 'latin1'),
      readMs: Date.now(),
    };
    await this.writer.write({ page });
    this.count(page);
    this.onRecords();
  }

  private count({ records }: Pick<BackupPage, 'records'>): void {
    this.records += records.length;
    for (const { namespace } of records) {
      if (namespace > this.lastNamespace) this.lastNamespace = namespace;
    }
  }

  /** Finds out how far an earlier backup into the same file came. */
  private async readWhatIsThere(): Promise<void> {
    const { writer, view, path } = this;
    let isFirst = true;
    try {
      for await (const { block, end } of blocksOf(this.file)) {
        const { header, part, page } = block;
        if (isFirst && header?.clusterId !== view.clusterId) {
          throw refused(`${path} is a backup of another cluster`);
        }
        if (block.end !== undefined) throw refused(`${path} is a complete backup already`);
        if (part !== undefined) {
          const { position: at } = writer;
          this.begun = { part, at, next: null, recordsBefore: this.records };
        }
        if (page !== undefined) this.notePage(page);
        writer.position = end;
        isFirst = false;
      }
    } catch (error) {
      if (!(error instanceof BadBackup)) throw error;
      if (!error.isCut) throw refused(`${path} exists, and is not a backup that can be continued`);
    }
    const { begun } = this;
    // An unfinished part of a causal namespace, or of a log without a page, is read again.
    if (begun !== null && begun.next === null) {
      this.records = begun.recordsBefore;
      writer.position = begun.at;
      this.begun = null;
    }
    await writer.cut(writer.position);
  }

  private notePage(page: BackupPage): void {
    const { begun } = this;
    if (begun === null) return;
    const { part } = begun;
    this.count(page);
    if (!page.more) {
      if (part.namespace > 0) this.causal.add(part.namespace);
      for (const bucket of part.buckets) this.buckets.add(bucket);
      this.begun = null;
    } else if (part.namespace === 0) {
      begun.next = Buffer.from(page.after).toString('latin1');
    }
  }
}

/** Two backups into one file would destroy each other's work. */
function lockOf(path: string): string {
  return `${path}.lock`;
}

/** Names of the files in a lock. */
const LOCK_FILE = /^(?:LOCK|CURRENT|LOG(?:\.old)?|MANIFEST-\d+|\d+\.(?:log|ldb|dbtmp))$/;

/** Refuses a directory that has other files, because the lock is removed at the end. */
async function checkLock(directory: string): Promise<void> {
  const names = await readdir(directory).catch(() => []);
  if (names.every((name) => LOCK_FILE.test(name))) return;
  throw refused(`${directory} is needed as a lock, and has other files`);
}

async function release(lock: DirectoryLock, path: string): Promise<void> {
  await lock.close();
  await rm(lockOf(path), { recursive: true, force: true });
}

async function openOrCreate(path: string): Promise<FileHandle> {
  try {
    return await open(path, 'wx+', 0o600);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error;
    return open(path, 'r+');
  }
}

function refused(message: string): CommandError {
  const hint = 'nothing was changed; name another file';
  return new CommandError('FILE_EXISTS', message, hint, Exit.Refused);
}
