import { Code, CODES } from '../common/codes.js';
import type { BucketId } from '../common/ids.js';
import { Operation, OperationKind, Result } from '../common/operation.js';
import {
  type SnapshotAnswer,
  type SnapshotRequest,
  snapshotRequest,
  SnapshotStep,
} from '../common/snapshot.js';
import type { ServerContext } from '../protocol/server-context.js';
import { NO_LOG } from '../view/log-layout.js';
import type { LogRow, View } from '../view/view.js';

/** Longest wait for a log that cannot take its step, ms. The client then tries again. */
const STEP_MS = 800;
const CHANGED = 'the view has changed while the snapshot was taken';

/**
 * One attempt to take a snapshot of all logs at one instant (B1). Any server can run it.
 *
 * It is a double collect, as in `SnapshotReads`: each primary reports its commit point, and after
 * all have done so, each keeps its records if the commit point is still the same. Then the logs had
 * these states together at every moment between the two rounds. Primaries pause their commits in
 * between, which only makes success likely. A first round without effects keeps them from pausing
 * while a log is unavailable, and opens the connections.
 */
export class SnapshotTaker {
  private readonly view: View;
  private readonly rows: readonly LogRow[];
  private hasPaused = false;
  private hasFailed = false;

  constructor(
    private readonly host: ServerContext,
    private readonly request: number,
    private readonly operation: Operation,
    /** Never used again, so that parts of two attempts cannot be mixed. */
    private readonly id: string,
  ) {
    this.view = host.view;
    this.rows = Array.from(host.view.logs.values());
  }

  start(): void {
    const { id } = this;
    this.round(
      () => snapshotRequest(SnapshotStep.Check, { id }),
      () => this.pause(),
    );
  }

  private pause(): void {
    const { id } = this;
    this.hasPaused = true;
    this.round(
      () => snapshotRequest(SnapshotStep.Pause, { id }),
      (paused) => this.keep(paused),
    );
  }

  private keep(paused: readonly SnapshotAnswer[]): void {
    const { host, id } = this;
    const committed = paused.flatMap((answer) => answer.committed);
    const keepAt = (at: number): SnapshotRequest => {
      const { sequence } = paused[at]!.parts[0]!;
      return snapshotRequest(SnapshotStep.Keep, { id, sequence, committed });
    };
    this.round(keepAt, (kept) => {
      const result = Result.read(host, this.operation.bucket, null, 0);
      result.snapshot = { id, parts: kept.flatMap(({ parts }) => parts), committed: [] };
      host.answer(this.request, result);
    });
  }

  /** Sends a step to each log, and calls `done` if all have taken it. */
  private round(
    requestAt: (at: number) => SnapshotRequest,
    done: (answers: readonly SnapshotAnswer[]) => void,
  ): void {
    const answers: SnapshotAnswer[] = [];
    let missing = this.rows.length;
    for (const [at, { log, buckets }] of this.rows.entries()) {
      if (this.hasFailed) return;
      this.send(buckets[0]!, requestAt(at), (result) => {
        const { code, detail, epoch, snapshot } = result;
        if (this.hasFailed) return;
        // A newer view may have more buckets.
        const isSame = result.log === log && epoch <= this.view.epoch;
        if (code !== Code.Ok) this.fail(CODES[code].retryable ? Code.Unavailable : code, detail);
        else if (!isSame || snapshot?.parts.length !== 1) this.fail(Code.Unavailable, CHANGED);
        else {
          answers[at] = snapshot;
          missing -= 1;
          if (missing === 0) done(answers);
        }
      });
    }
  }

  private fail(code: Code, why: string): void {
    const { id } = this;
    this.hasFailed = true;
    this.host.refuse(this.request, NO_LOG, code, why);
    if (!this.hasPaused) return;
    for (const server of new Set(this.rows.map(({ replicas }) => replicas[0]!))) {
      this.send(0, snapshotRequest(SnapshotStep.Release, { id, server }), () => undefined);
    }
  }

  private send(bucket: BucketId, snapshot: SnapshotRequest, done: (result: Result) => void): void {
    const { identity } = this.operation;
    const step = { kind: OperationKind.Snapshot, key: '', bucket, snapshot, identity };
    this.host.route(this.host.expectResult(done), Operation.of({ ...step, timeoutMs: STEP_MS }));
  }
}
