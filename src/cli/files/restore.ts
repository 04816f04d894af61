import { createHash } from 'node:crypto';
import type { FileHandle } from 'node:fs/promises';

import { type KvsClient, KvsError, type Namespace } from '../../client/index.js';
import { internals, type Internals } from '../../client/internal.js';
import { DEFAULT_NAMESPACE, FIRST_ORDERED, Mode } from '../../core/view/namespace.js';
import type { BackupHeader, BackupNamespace, BackupRecord } from '../../wire/gen/kvs/v1/backup.js';
import { BadBackup, blocksOf, UNFINISHED } from './backup-file.js';
import { CommandError, Exit } from '../exit-code.js';
import { durationText } from '../output.js';
import { keysIn } from '../keys.js';
import { firstPartOf, partsOf } from './restore-parts.js';
import { SavedSpace } from './saved-space.js';
import { WritePool } from './write-pool.js';

/** How to treat records that already exist in the cluster. */
export type Existing = 'keep' | 'replace';

export interface Contents {
  readonly namespaces: readonly BackupNamespace[];
  /** The quotas in bytes, by the name of the namespace. */
  readonly quotas: ReadonlyMap<string, number>;
  readonly records: number;
  /** Identifies the backup, so that no restore continues that of another one. */
  readonly id: number;
  /** The ordered namespaces that have rows, by number. */
  readonly ordered: ReadonlyMap<number, SavedSpace>;
}

/** Reads the whole file and resolves to a summary. Throws BadBackup or UnknownFormat. */
export async function verify(file: FileHandle): Promise<Contents> {
  let header: BackupHeader | undefined;
  const ordered = new Map<number, SavedSpace>();
  let records = 0;
  let last = 0;
  for await (const placed of blocksOf(file)) {
    const { block, end } = placed;
    header ??= block.header;
    if (header === undefined) throw notOne('this is not a backup of kvs');
    for (const record of block.page?.records ?? []) {
      records += 1;
      const { namespace } = record;
      if (namespace < FIRST_ORDERED) continue;
      if (!ordered.has(namespace)) ordered.set(namespace, new SavedSpace(file, namespace));
      ordered.get(namespace)!.note(record, placed);
    }
    last = end;
    if (block.end === undefined) continue;
    const { namespaces } = block.end;
    if (block.end.records === records) {
      const all = [
        { name: DEFAULT_NAMESPACE.name, maxBytes: block.end.defaultMaxBytes },
        ...namespaces,
      ];
      const quotas = new Map(
        all.flatMap(({ name, maxBytes }) => (maxBytes ? [[name, maxBytes]] : [])),
      );
      return { namespaces, quotas, records, id: idOf(header), ordered };
    }
    throw notOne(`the backup has ${records} records instead of ${block.end.records}`);
  }
  throw new BadBackup('the backup is not complete', UNFINISHED, last, true);
}

function notOne(message: string): BadBackup {
  return new BadBackup(message, 'nothing was written; use another backup', 0, false);
}

function livesFor(ttlMs: number): string {
  return ttlMs > 0 ? durationText(ttlMs) : 'ever';
}

interface Space {
  readonly client: Pick<Namespace, 'get' | 'set'>;
  readonly isCausal: boolean;
  readonly isOrdered: boolean;
}

/** An ordered namespace that is restored with its history. */
interface History {
  readonly saved: SavedSpace;
  readonly target: Internals;
}

function idOf({ clusterId, createdMs }: BackupHeader): number {
  return 1 + createHash('sha256').update(`${clusterId} ${createdMs}`).digest().readUIntBE(0, 6);
}

/** Writes the records of a backup into a cluster. */
export class Restore {
  /** Number of records written. */
  records = 0;
  /** Size of their keys and values in bytes. */
  bytes = 0;
  /** Number of existing records that were kept. */
  kept = 0;
  /** Number of records that had expired. */
  expired = 0;
  /** Number of transactions in the restored histories. */
  transactions = 0;
  /** For the user: which namespaces do not get their history or their quota, and why. */
  readonly notes: string[] = [];
  private readonly histories: History[] = [];
  private failure: unknown = null;
  private readonly writes = new WritePool();
  private readonly spaces = new Map<number, Space>();

  constructor(
    private readonly client: KvsClient,
    private readonly existing: Existing,
    private readonly contents: Contents,
    private readonly onRecord: () => void,
    private readonly interrupted: AbortSignal,
  ) {}

  /** Creates missing namespaces. */
  async prepare(namespaces: readonly BackupNamespace[]): Promise<void> {
    this.spaces.set(0, { client: this.client, isCausal: false, isOrdered: false });
    const { namespaces: present } = await internals(this.client).view();
    const live = Array.from(present.values()).filter(({ deleted }) => !deleted);
    for (const { name, causal: isCausal, ttlMs, history } of namespaces) {
      const mode = isCausal ? Mode.Causal : Mode.Strong;
      const known = live.find((one) => one.name === name);
      if (known !== undefined && known.mode !== mode) {
        const [has, wants] = isCausal ? ['strong', 'causal'] : ['causal', 'strong'];
        const what = `namespace ${name} is ${has} in this cluster and ${wants} in the backup`;
        throw new CommandError('NAMESPACE', what, 'nothing was written', Exit.Refused);
      }
      if (known !== undefined && (known.history === undefined) !== (history === undefined)) {
        const what = `namespace ${name} is ordered only ${history ? 'in the backup' : 'here'}`;
        throw new CommandError('NAMESPACE', what, 'nothing was written', Exit.Refused);
      }
      // Restored values would get another time to live.
      if (known !== undefined && known.ttlMs !== ttlMs) {
        const what = `values of namespace ${name} live for ${livesFor(known.ttlMs)} here`;
        const why = `${what}, and for ${livesFor(ttlMs)} in the backup`;
        throw new CommandError('NAMESPACE', why, 'nothing was written', Exit.Refused);
      }
    }
    // Nothing was changed before all of them were checked.
    for (const namespace of namespaces) {
      const { number, name, causal: isCausal, ttlMs, replicas, history, previous } = namespace;
      if (!live.some((one) => one.name === name)) {
        const kind = isCausal ? 'causal' : history === undefined ? 'hashed' : 'ordered';
        const kept = { ...(history && { history }), ...(previous && { previous }) };
        await this.client.admin.namespaces.create(name, { kind, ttlMs, replicas, ...kept });
      }
      const isOrdered = history !== undefined;
      if (isOrdered && (await this.beginHistory(number, name))) continue;
      this.spaces.set(number, {
        client: (await keysIn(this.client, name)).keys,
        isCausal,
        isOrdered,
      });
    }
  }

  /** Resolves to false if it was interrupted. Rejects with the first failure. */
  async run(file: FileHandle): Promise<boolean> {
    for (const history of this.histories) await this.writeHistory(history);
    for await (const { block } of blocksOf(file)) {
      if (block.end !== undefined || this.interrupted.aborted || this.failure !== null) break;
      const passedMs = Math.max(0, Date.now() - (block.page?.readMs ?? 0));
      for (const record of block.page?.records ?? []) await this.start(record, passedMs);
    }
    await this.writes.end();
    if (this.failure !== null) throw this.failure;
    if (this.interrupted.aborted) return false;
    await this.setQuotas();
    return true;
  }

  /**
   * Gives the quotas of the backup to namespaces without one. This comes last, because a namespace
   * may have been above its quota.
   */
  private async setQuotas(): Promise<void> {
    const { quotas } = this.contents;
    if (quotas.size === 0) return;
    const { namespaces } = this.client.admin;
    for (const { name, maxBytes: present } of await namespaces.list()) {
      const maxBytes = quotas.get(name);
      if (maxBytes === undefined || present !== undefined) continue;
      try {
        await namespaces.change(name, { maxBytes });
      } catch (error) {
        if (!(error instanceof KvsError) || error.code !== 'NOT_ALLOWED') throw error;
        this.notes.push(`namespace ${name} does not get its quota: ${error.message}`);
      }
    }
  }

  /** Closes an ordered namespace for its history. Returns false if its keys are written instead. */
  private async beginHistory(number: number, name: string): Promise<boolean> {
    const saved = this.contents.ordered.get(number);
    if (saved === undefined) return true;
    if (saved.isHalfRestored) {
      this.notes.push(`namespace ${name} is left out: it was being restored during the backup`);
      return true;
    }
    const why = await this.close(saved, name);
    if (why === null) return true;
    this.notes.push(
      `namespace ${name} gets only present keys without a lease, as new writes: ${why}`,
    );
    return false;
  }

  /** Returns why the namespace cannot get its history, or null. */
  private async close(saved: SavedSpace, name: string): Promise<string | null> {
    if (!saved.isWhole) return 'a part of its history is missing in the backup';
    const target = internals(this.client.namespace(name, { kind: 'ordered' }));
    try {
      if (!(await target.restore(firstPartOf(saved, this.contents.id)))) {
        return 'it has revisions already, and only a new namespace can get those of the backup';
      }
    } catch (error) {
      if (error instanceof KvsError && error.code === 'NOT_ALLOWED') return error.message;
      throw error;
    }
    this.histories.push({ saved, target });
    return null;
  }

  private async writeHistory({ saved, target }: History): Promise<void> {
    for await (const part of partsOf(saved, this.contents.id)) {
      if (this.interrupted.aborted) return;
      // Another restore of this backup has finished the namespace.
      if (!(await target.restore(part))) break;
      this.transactions += part.changes.length;
      this.onRecord();
    }
    this.records += saved.keys;
    this.bytes += saved.bytes;
  }

  private async start(stored: BackupRecord, passedMs: number): Promise<void> {
    const space = this.spaces.get(stored.namespace);
    // The namespace was deleted during the backup, or is restored with its history.
    if (space === undefined) return;
    const rows = this.contents.ordered.get(stored.namespace);
    const record = space.isOrdered ? await rows!.recordIn(stored) : stored;
    if (record === null) return;
    const { namespace, key, value, ttlMs } = record;
    if (ttlMs > 0 && ttlMs <= passedMs) {
      this.expired += 1;
      return;
    }
    const options = ttlMs > 0 ? { ttlMs: ttlMs - passedMs } : {};
    const bytes = key.length + value.length;
    const name = `${namespace} ${Buffer.from(key).toString('latin1')}`;
    await this.writes.add(name, bytes, async () => {
      try {
        if (await this.write(record, options)) {
          this.records += 1;
          this.bytes += bytes;
        } else this.kept += 1;
        this.onRecord();
      } catch (error) {
        this.failure ??= error;
      }
    });
  }

  /** Writes a record. Returns false if an existing one was kept. */
  private async write(
    { namespace, key, value }: BackupRecord,
    options: { readonly ttlMs?: number },
  ): Promise<boolean> {
    const space = this.spaces.get(namespace);
    if (space === undefined) return false;
    const { client, isCausal } = space;
    if (this.existing === 'replace') {
      await client.set(key, value, options);
      return true;
    }
    // Causal namespaces support no conditions.
    if (isCausal) {
      if ((await client.get(key)) !== null) return false;
      await client.set(key, value, options);
      return true;
    }
    try {
      await client.set(key, value, { ...options, ifAbsent: true });
      return true;
    } catch (error) {
      const { code = '' } = error instanceof KvsError ? error : {};
      if (code === 'CONDITION_NOT_MET') return false;
      // The cluster has only a damaged record, which a write replaces (D7).
      if (code !== 'DAMAGED') throw error;
      await client.set(key, value, options);
      return true;
    }
  }
}
