import { createHash } from 'node:crypto';

import type { ErrorCode } from '../../runtime/error-code.js';
import { type KvsClient, KvsError } from '../../client/index.js';
import { type Internals, internals } from '../../client/internal.js';
import { LIMITS } from '../../core/common/limits.js';
import { FIRST_REVISION, type KeyVersion, type RestorePart } from '../../core/common/ordered.js';
import { loggedBytes } from '../../core/ordered/transaction-writes.js';
import { namespaceNamed } from '../../core/view/namespace.js';
import { isAhead } from '../../core/common/version-floor.js';
import { batchesOf } from '../../wire/backup-blocks.js';
import { fromBinary } from '../../wire/binary.js';
import { startOver } from '../backup/start-over.js';
import { CommandError, Exit } from '../exit-code.js';
import { printable, size } from '../output.js';
import type { EtcdSource } from './source.js';

/** Bytes of a key that an error shows. */
const SHOWN_BYTES = 200;

/**
 * Fills an ordered namespace from etcd as a restore does from a backup, so clients see all of it or
 * nothing. The id of that backup stands for the etcd cluster. So a second run finds the remains of
 * the first one, and continues them if they are of the same revision.
 */
export class EtcdImport {
  records = 0;
  /** Size of their keys and values. */
  bytes = 0;
  leases = 0;
  private readonly empty: RestorePart;
  private target!: Internals;

  constructor(
    readonly source: EtcdSource,
    private readonly client: KvsClient,
    readonly namespace: string,
  ) {
    const hash = createHash('sha256').update(`etcd ${source.clusterId}`).digest();
    const [backup, oldest] = [1 + hash.readUIntBE(0, 6), source.revision];
    this.empty = { backup, oldest, keys: [], changes: [], leases: [], isLast: false };
  }

  /** Creates the namespace if it is missing, and closes it to clients. */
  async begin(note: (text: string) => void): Promise<void> {
    const { namespace } = this;
    const { namespaces } = this.client.admin;
    const view = await internals(this.client).view();
    const { revision } = this.source;
    // The namespaces of a log share its versions, so the revision would raise theirs, too.
    if (isAhead(revision, view.parameters.versionFloor, Date.now())) {
      const what =
        `etcd's revision ${revision} is too high to import: it would raise the version numbers ` +
        'of keys in other namespaces too far';
      const hint = 'nothing was written; copy the keys with `etcdctl make-mirror` instead';
      throw new CommandError('VERSIONS_AHEAD', what, hint, Exit.Refused);
    }
    const known = namespaceNamed(view, namespace);
    if (known === undefined) await namespaces.create(namespace, { kind: 'ordered' });
    else if (known.history === undefined) throw this.refusal('NAMESPACE', 'is not ordered');
    try {
      await this.close();
    } catch (error) {
      if (!(error instanceof KvsError) || known === undefined) throw error;
      if (error.code === 'INVALID')
        throw this.refusal('NOT_EMPTY', 'holds part of another import or restore');
      if (error.code !== 'COMPACTED') throw error;
      note('etcd has changed since the last import: starting over');
      await startOver(this.client, known, note);
      await this.close();
    }
  }

  /** Resolves to false if it was interrupted. The namespace is then still closed. */
  async copy(onPart: () => void, interrupted: AbortSignal): Promise<boolean> {
    for await (const part of this.parts()) {
      if (interrupted.aborted) return false;
      await this.send(part);
      onPart();
    }
    return true;
  }

  private async *parts(): AsyncGenerator<Partial<RestorePart>> {
    const { source } = this;
    const { revision } = source;
    // Clients such as Patroni start a watch at the revision that they have read.
    const versions = revision > FIRST_REVISION ? await source.lastTransaction() : [];
    for await (const keys of batchesOf(source.versions(), (key) => loggedBytes([key]))) {
      for (const key of keys) this.count(key);
      yield { keys };
    }
    // Without it, such a watch is told that the revision is compacted.
    const fits = versions.every(isAllowed) && loggedBytes(versions) <= LIMITS.orderedBytes / 2;
    if (versions.length > 0 && fits) yield { changes: [{ revision, versions }] };
    // The keys of a lease that has expired since the revision are deleted after the last part.
    for await (const leases of source.leases()) {
      this.leases += leases.length;
      yield { leases };
    }
    yield { isLast: true };
  }

  private count(version: KeyVersion): void {
    const { key, value } = version;
    if (!isAllowed(version)) {
      const what =
        `key ${printable(fromBinary(key.slice(0, SHOWN_BYTES)))} has ${key.length} bytes and a ` +
        `value of ${value!.length}; the limits are ${size(LIMITS.keyBytes)} and ` +
        size(LIMITS.valueBytes);
      throw new CommandError('TOO_LARGE', what, 'delete or shorten it in etcd', Exit.Refused);
    }
    this.records += 1;
    this.bytes += key.length + value!.length;
  }

  private close(): Promise<void> {
    this.target = internals(this.client.namespace(this.namespace, { kind: 'ordered' }));
    return this.send({});
  }

  private async send(part: Partial<RestorePart>): Promise<void> {
    if (await this.target.restore({ ...this.empty, ...part })) return;
    throw this.refusal('NOT_EMPTY', 'has already been written to');
  }

  private refusal(code: ErrorCode, why: string): CommandError {
    const what = `namespace ${this.namespace} ${why}, and was not changed`;
    const hint = 'name another one with --namespace, or delete it first if its data is not needed';
    return new CommandError(code, what, hint, Exit.Refused);
  }
}

function isAllowed({ key, value }: KeyVersion): boolean {
  return key.length <= LIMITS.keyBytes && (value?.length ?? 0) <= LIMITS.valueBytes;
}
