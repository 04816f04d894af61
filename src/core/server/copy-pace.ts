import type { CopyPacing } from '../protocol/server-context.js';
import type { LogHostWith } from '../replication/replication-context.js';
import { isMoveTo } from '../view/slow-members.js';
import { type LogRow, movesWait } from '../view/view.js';

/**
 * Copied records are flushed to disk once this many bytes have arrived. Copying pauses while twice
 * as many are unflushed.
 */
const WRITE_BACK_BYTES = 4 * 1024 * 1024;
/** Memory of a received record until it is flushed, excluding its key and value, bytes. */
const RECORD_BYTES = 32;

/**
 * Decides when this server may fetch records from another, in every kind of namespace. A copy waits
 * for the storage engine. A move also waits for the rate limit, and while the rebalance is paused.
 */
export class CopyPace implements CopyPacing {
  private unwrittenBytes = 0;
  private isWriting = false;

  /** `onWritten`: called when copies that wait for the storage engine may continue. */
  constructor(
    private readonly host: LogHostWith<'throttle'>,
    private readonly onWritten: () => void,
  ) {}

  admits(row: LogRow): boolean {
    const { view, throttle } = this.host;
    if (this.unwrittenBytes >= 2 * WRITE_BACK_BYTES) return false;
    return !this.isMove(row) || !(movesWait(view) || throttle.left < 0);
  }

  onCopied(row: LogRow, bytes: number, records: number, deletes = 0): void {
    const { view, throttle } = this.host;
    if (this.isMove(row)) throttle.charge(bytes, records, view.parameters);
    this.unwrittenBytes += bytes + RECORD_BYTES * (records + deletes);
    this.writeBack();
  }

  private isMove(row: LogRow): boolean {
    const { view, self } = this.host;
    return !row.replicas.includes(self) && isMoveTo(view, row, self);
  }

  private writeBack(): void {
    const { host, unwrittenBytes } = this;
    if (this.isWriting || unwrittenBytes < WRITE_BACK_BYTES) return;
    this.isWriting = true;
    const token = host.expect(() => {
      this.isWriting = false;
      this.unwrittenBytes -= unwrittenBytes;
      this.writeBack();
      this.onWritten();
    });
    host.outbox.writeBack(token);
  }
}
