import { Code } from '../../../core/common/codes.js';
import type { BucketId, Key } from '../../../core/common/ids.js';
import {
  Operation,
  OperationKind,
  type Result,
  type StoredRecord,
} from '../../../core/common/operation.js';
import {
  type SnapshotRequest,
  snapshotRequest,
  SnapshotStep,
} from '../../../core/common/snapshot.js';
import { isDamageMark } from '../../../core/protocol/outbox.js';
import { RESERVED } from '../../../core/view/namespace.js';
import type { TakenBackup } from '../../checkers/backups.js';
import type { History } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { CLIENTS } from '../network.js';
import type { World } from '../world.js';

export const BACKUP_NODE = CLIENTS + 900;
const TIMEOUT_MS = 8000;
/** A request is sent again after this time, as the library does. */
const AGAIN_MS = 1000;
/** Share of the snapshots whose client dies before it releases them. */
const ABANDONED = 0.2;

/** Yields requests, and gets their results; null if there was none in time. */
type Steps = Generator<readonly [BucketId, SnapshotRequest], boolean, Result | null>;

/** Takes snapshots of the cluster, and reads the namespace `default` from them (B1). */
export class BackupClient {
  readonly taken: TakenBackup[] = [];
  /** True once a backup has succeeded after the other clients have ended. */
  idle = false;

  constructor(
    private readonly world: World,
    private readonly history: History,
    private readonly random: Prng,
    private readonly isOver: () => boolean,
  ) {
    this.later();
  }

  private later(): void {
    this.world.clock.after(this.random.between(20, 400), () => this.advance(this.backUp(), null));
  }

  private advance(steps: Steps, result: Result | null): void {
    const next = steps.next(result);
    if (next.done !== true) this.ask(...next.value, (answer) => this.advance(steps, answer));
    else if (next.value && this.isOver()) this.idle = true;
    else this.later();
  }

  private *backUp(): Steps {
    // It only shortens the pause, so one log stands for all.
    yield [0, snapshotRequest(SnapshotStep.Prepare)];
    const invoked = this.history.mark();
    const taken = yield [0, snapshotRequest(SnapshotStep.Take)];
    if (taken === null) return false;
    const completed = this.history.mark();
    const { id, parts } = taken.snapshot!;
    const records = new Map<Key, StoredRecord>();
    for (const { buckets, server } of parts) {
      for (let [start, more] = ['', true]; more;) {
        const read = snapshotRequest(SnapshotStep.Read, { id, server, start, end: RESERVED });
        const page = yield [buckets[0]!, read];
        if (page?.found !== true) return false;
        // The backup reports that it lacks damaged records.
        if (page.records.some(isDamageMark)) return true;
        for (const record of page.records) records.set(record.key, record);
        [start, more] = [`${page.records.at(-1)?.key}\0`, page.more];
      }
    }
    this.taken.push({ invoked, completed, records });
    if (this.random.chance(ABANDONED)) return true;
    for (const server of new Set(parts.map((part) => part.server))) {
      yield [0, snapshotRequest(SnapshotStep.Release, { id, server })];
    }
    return true;
  }

  /** Sends a request to any server, and again until it succeeds or its time is over. */
  private ask(
    bucket: BucketId,
    snapshot: SnapshotRequest,
    done: (result: Result | null) => void,
  ): void {
    const { world, random } = this;
    const untilMs = world.clock.now + TIMEOUT_MS;
    const kind = OperationKind.Snapshot;
    const operation = Operation.of({
      kind,
      key: '',
      bucket,
      snapshot,
      limit: 100,
      timeoutMs: AGAIN_MS,
    });
    let [turn, isDone] = [0, false];
    const end = (result: Result | null): void => {
      if (isDone) return;
      isDone = true;
      done(result);
    };
    const send = (own: number): void => {
      if (isDone || own !== turn) return;
      turn += 1;
      if (world.clock.now >= untilMs) return end(null);
      const isHolder = snapshot.server > 0 && random.chance(0.7);
      const to = isHolder ? snapshot.server : random.whole(1, world.hosts.length);
      world.operate(BACKUP_NODE, to, operation, (result) => {
        if (result.code === Code.Ok) end(result);
        else world.clock.after(random.between(10, 100), () => send(own + 1));
      });
      world.clock.after(snapshot.server > 0 ? world.settings.attemptMs : AGAIN_MS, () =>
        send(own + 1),
      );
    };
    send(0);
  }
}
