import type { Key, Version } from '../common/ids.js';
import type { StoredRecord } from '../common/operation.js';
import { MixedRows } from '../ordered/mixed-rows.js';
import type { ReplicaMeta } from '../protocol/messages.js';
import { endOfPage, isDamageMark } from '../protocol/outbox.js';
import { expiryOf } from '../records/stored-value.js';
import { PAGE_RECORDS } from '../replication/donor.js';
import type { ReplicaState } from '../replication/replica-state.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import { isNamed, isOrdered, placedPart } from '../view/namespace.js';

const PAGE_BYTES = 1024 * 1024;

/**
 * Makes a complete copy of the records that a log continues from after an accepted loss, when no
 * server has a better one (D6). `state` is partial, or empty if only the records are left.
 *
 * One pass over the records finds their highest version, and repairs ordered namespaces. When the
 * records are durable, the state is logged like a snapshot, so that no replay applies earlier
 * entries to them. After a crash before that, all is repeated.
 */
export class UnfinishedCopy {
  private version: Version;
  private expiresInDefault: boolean;
  private readonly spaces = new Map<Key, MixedRows>();

  constructor(
    private readonly state: ReplicaState,
    private readonly host: ReplicationContext,
    /** False once the log is not to continue from this copy. */
    private readonly isWanted: () => boolean,
    private readonly onComplete: (meta: ReplicaMeta) => void,
  ) {
    // The lost primary may have acknowledged any of the entries.
    state.commitAll(host.store);
    this.version = state.version;
    this.expiresInDefault = state.expiresInDefault;
    this.readFrom('');
  }

  private readFrom(start: Key): void {
    const { host, state } = this;
    const range = { start, end: '' };
    const token = host.expect((completion) => {
      if (!this.isWanted()) return;
      if (completion.type !== 'scanned') {
        this.readFrom(start);
        return;
      }
      for (const record of completion.records) if (!isDamageMark(record)) this.visit(record);
      if (completion.more) this.readFrom(endOfPage(completion, range));
      else this.finish();
    });
    const limits = { records: PAGE_RECORDS, bytes: PAGE_BYTES, isBulk: true, passesDamage: true };
    host.outbox.scan(token, { buckets: state.buckets, ...range, ...limits });
  }

  private visit(record: StoredRecord): void {
    const { key, version } = record;
    this.version = Math.max(this.version, version);
    this.expiresInDefault ||= !isNamed(key) && expiryOf(record) > 0;
    if (!isOrdered(key)) return;
    const prefix = placedPart(key);
    const rows =
      this.spaces.get(prefix) ?? new MixedRows(this.host.store, this.state.bucketOf(key), prefix);
    this.spaces.set(prefix, rows);
    rows.visit(record);
  }

  private finish(): void {
    const { host } = this;
    const { versionFloor = 0 } = host.view.parameters;
    for (const rows of this.spaces.values()) rows.finish(this.version, versionFloor);
    const token = host.expect(() => {
      if (!this.isWanted()) return;
      const meta = this.meta();
      host.outbox.persist({ type: 'installed', log: this.state.id, meta });
      this.onComplete(meta);
    });
    host.outbox.writeBack(token);
  }

  private meta(): ReplicaMeta {
    const { host, state, version } = this;
    return {
      ...state.meta(),
      // No log has the first entry, so a learner gets a snapshot and fetches the records.
      sequence: Math.max(1, state.last),
      version,
      clockMs: state.clock.at(host.now),
      life: host.transferNumber(),
      backfill: { cursor: null, hasLost: state.hasLost, received: { records: 0, bytes: 0 } },
      ...(this.expiresInDefault && { expiresInDefault: true }),
    };
  }
}
