import type { Copies, Environment } from '../protocol/server-context.js';

/**
 * Copied records are flushed to disk once this many bytes have arrived. Copying pauses while twice
 * as many are unflushed.
 */
const WRITE_BACK_BYTES = 4 * 1024 * 1024;
/** Memory of a received record until it is flushed, excluding its key and value, bytes. */
const RECORD_BYTES = 32;

/**
 * Counts the records that this server has fetched from others and the storage engine has not
 * written yet. They take memory, and count against the free disk space.
 */
export class CopiedRecords implements Copies {
  private unwrittenBytes = 0;
  private isWriting = false;

  /** `onWritten`: called when copies that wait for the storage engine may continue. */
  constructor(
    private readonly host: Pick<Environment, 'expect' | 'outbox'>,
    private readonly onWritten: () => void,
  ) {}

  get mustWait(): boolean {
    return this.unwrittenBytes >= 2 * WRITE_BACK_BYTES;
  }

  onStored(bytes: number, records: number): void {
    this.unwrittenBytes += bytes + RECORD_BYTES * records;
    this.writeBack();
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
