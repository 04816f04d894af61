import type { HashedStore } from '../../../client/store/hashed-store.js';
import { Code } from '../../../core/common/codes.js';
import type { BucketId, Key } from '../../../core/common/ids.js';
import type { Result, StoredRecord } from '../../../core/common/operation.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import {
  type SnapshotRequest,
  snapshotRequest,
  SnapshotStep,
} from '../../../core/common/snapshot.js';
import { isDamageMark } from '../../../core/protocol/outbox.js';
import { RESERVED } from '../../../core/view/namespace.js';
import { sleep } from '../../../runtime/clock.js';
import type { TakenBackup } from '../../checkers/backups.js';
import type { History } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { Application, refusalIn } from '../library/application.js';
import { CLIENTS } from '../network.js';
import type { World } from '../world.js';

export const BACKUP_NODE = CLIENTS + 900;
const TIMEOUT_MS = 8000;
/** Share of the snapshots whose client dies before it releases them. */
const ABANDONED = 0.2;

type Ask = (bucket: BucketId, request: SnapshotRequest) => Promise<Result>;

/** Takes snapshots of the cluster, and reads the namespace `default` from them (B1). */
export class BackupClient {
  readonly taken: TakenBackup[] = [];
  /** True once a backup has succeeded after the other clients have ended. */
  idle = false;

  constructor(
    world: World,
    private readonly history: History,
    private readonly random: Prng,
    isOver: () => boolean,
  ) {
    const application = new Application(world, BACKUP_NODE, random.fork('process'));
    application.run(async () => {
      const store = await application.open<HashedStore>('default');
      const reads = store.reads({ timeoutMs: TIMEOUT_MS });
      const ask: Ask = (bucket, snapshot) =>
        reads.ask(OperationKind.Snapshot, '', { bucket, snapshot, limit: 100 }).catch(refusalIn);
      while (!this.idle) {
        await sleep(random.between(20, 400));
        this.idle = (await this.backUp(ask)) && isOver();
      }
      await application.close();
    });
  }

  /** Resolves to false if the backup has failed. */
  private async backUp(ask: Ask): Promise<boolean> {
    // It only shortens the pause, so one log stands for all.
    await ask(0, snapshotRequest(SnapshotStep.Prepare));
    const invoked = this.history.mark();
    const taken = await ask(0, snapshotRequest(SnapshotStep.Take));
    if (taken.code !== Code.Ok) return false;
    const completed = this.history.mark();
    const { id, parts } = taken.snapshot!;
    const records = new Map<Key, StoredRecord>();
    for (const { buckets, server } of parts) {
      for (let [start, more] = ['', true]; more;) {
        const read = snapshotRequest(SnapshotStep.Read, { id, server, start, end: RESERVED });
        const page = await ask(buckets[0]!, read);
        if (!page.found) return false;
        // The backup reports that it lacks damaged records.
        if (page.records.some(isDamageMark)) return true;
        for (const record of page.records) records.set(record.key, record);
        [start, more] = [`${page.passed || page.records.at(-1)?.key}\0`, page.more];
      }
    }
    this.taken.push({ invoked, completed, records });
    if (this.random.chance(ABANDONED)) return true;
    for (const server of new Set(parts.map((part) => part.server))) {
      await ask(0, snapshotRequest(SnapshotStep.Release, { id, server }));
    }
    return true;
  }
}
