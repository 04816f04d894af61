import { Code, CODES } from '../common/codes.js';
import type { BucketId } from '../common/ids.js';
import { Operation, Result } from '../common/operation.js';
import { OperationKind } from '../common/operation-kinds.js';
import {
  PAUSE_MS,
  type SnapshotAnswer,
  type SnapshotRequest,
  snapshotRequest,
  SnapshotStep,
} from '../common/snapshot.js';
import type { HostWith } from '../protocol/server-context.js';
import { NO_LOG } from '../view/log-layout.js';
import type { LogRow, View } from '../view/view.js';

/** A pause has to outlast one round. It may last this multiple of the measured one. */
const PAUSE_ROUNDS = 2;
const CHANGED = "the cluster's configuration changed while the backup's snapshot was being taken";

/**
 * One attempt to take a snapshot of all logs at one instant (B1). Any server can run it.
 *
 * It is a double collect, as in `SnapshotReads`: each primary reports its commit point, and after
 * all have done so, each keeps its records if the commit point is still the same. Then the logs had
 * these states together at every moment between the two rounds. Primaries pause their commits in
 * between, which only makes success likely. A first round without effects keeps them from pausing
 * while a log is unavailable, opens the connections, and measures how long the pause has to be.
 */
export class SnapshotTaker {
  private readonly view: View;
  private readonly rows: readonly LogRow[];
  private hasPaused = false;
  private hasFailed = false;

  constructor(
    private readonly host: HostWith<'requests'>,
    private readonly request: number,
    private readonly operation: Operation,
    /** Never used again, so that parts of two attempts cannot be mixed. */
    private readonly id: string,
  ) {
    this.view = host.view;
    this.rows = Array.from(host.view.logs.values());
  }

  start(): void {
    this.check(0, (firstMs) => {
      if (firstMs <= PAUSE_MS.least) this.pause(firstMs);
      // The round may have waited for a connection or a takeover, which must not prolong the pause.
      else this.check(firstMs, (secondMs) => this.pause(Math.min(firstMs, secondMs)));
    });
  }

  /** Calls `done` with the pause that the duration of this round calls for, ms. */
  private check(pauseMs: number, done: (neededMs: number) => void): void {
    const { host, id } = this;
    const sinceMs = host.now;
    this.round(
      () => snapshotRequest(SnapshotStep.Check, { id, pauseMs }),
      () => done(Math.min(PAUSE_MS.most, Math.ceil(PAUSE_ROUNDS * (host.now - sinceMs)))),
    );
  }

  private pause(pauseMs: number): void {
    const { id } = this;
    this.hasPaused = true;
    this.round(
      () => snapshotRequest(SnapshotStep.Pause, { id, pauseMs }),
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
      host.requests.answer(this.request, result);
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
    this.host.requests.refuse(this.request, NO_LOG, code, why);
    if (!this.hasPaused) return;
    for (const server of new Set(this.rows.map(({ replicas }) => replicas[0]!))) {
      this.send(0, snapshotRequest(SnapshotStep.Release, { id, server }), () => undefined);
    }
  }

  private send(bucket: BucketId, snapshot: SnapshotRequest, done: (result: Result) => void): void {
    const { identity } = this.operation;
    const step = { kind: OperationKind.Snapshot, key: '', bucket, snapshot, identity };
    // No pause outlasts a longer wait for a log, so the client has to try again.
    const timeoutMs = Math.min(this.operation.timeoutMs, PAUSE_MS.most);
    const { requests } = this.host;
    requests.route(requests.expectResult(done), Operation.of({ ...step, timeoutMs }));
  }
}
