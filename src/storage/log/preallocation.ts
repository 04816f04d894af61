import { Buffer } from 'node:buffer';

import { writeFully } from './files.js';
import type { LogFiles } from './files.js';
import { createSegment, type SegmentDraft, draftSegment } from './scan.js';
import type { Segment } from './scan.js';
import { SEGMENT_HEADER_BYTES } from './segment.js';

const ZEROS = Buffer.alloc(1024 * 1024);
/** Distance of the zeros ahead of the records while records are written. */
const AHEAD_BYTES = 4 * ZEROS.length;
/** The log is at rest if nothing was written for this time. */
const REST_MS = 100;
/** Writes are large from this mean size on. Zeros would cost them more than the metadata does. */
const LARGE_WRITE_BYTES = 2048;
/** Large writes stop the zeros when they outweigh small ones by this, and count up to twice it. */
const LARGE_LEAD_BYTES = 1024 * 1024;
/** A group counts at least as a page of the disk. */
const PAGE_BYTES = 4096;

/**
 * Space ahead of the records that is filled with zeros in advance, because a flush into written
 * blocks needs no change of the file's metadata. Zeros take as much disk time as records, so most
 * are written while the log is at rest. Their number is the growth of the log, at most a segment,
 * so that a server that writes little keeps its files small. Large writes get no zeros.
 */
export class Preallocation {
  /** Size of the written part of the last segment, records and zeros, in bytes. */
  touched: number;
  /** Draft of the next segment. */
  private draft: SegmentDraft | null = null;
  private filling: Promise<void> | null = null;
  /** True while a group is being written beyond `touched`, where zeros could overwrite it. */
  private isTaken = false;
  private resting: NodeJS.Timeout | null = null;
  private writtenMs = 0;
  /** Growth of the log by small writes since it was opened, in bytes. */
  private grown = 0;
  /** Recent bytes of large writes, less those of small ones. */
  private largeLead = 0;
  private closed = false;
  /** True if the disk is short of space, so no zeros are written. */
  private saves = false;

  constructor(
    private readonly files: LogFiles,
    private readonly directory: string,
    private readonly settings: { readonly segmentBytes: number; readonly zeroBytes?: number },
    private segment: Segment,
  ) {
    this.touched = this.endOffset;
  }

  /** Stops writing zeros, because a group will be written beyond `touched`. */
  async take(): Promise<void> {
    this.isTaken = true;
    await this.filling;
  }

  /** Creates the next segment, with room for a group of `bytes`. */
  async nextSegment(bytes: number): Promise<Segment> {
    const { files, directory, segment } = this;
    const { segmentBytes } = this.settings;
    const capacity = Math.max(segmentBytes, SEGMENT_HEADER_BYTES + bytes);
    const draft =
      this.draft ?? (await draftSegment(files, directory, segment.number + 1, capacity));
    this.draft = null;
    if (draft.capacity < capacity) await draft.file.truncate(capacity);
    this.segment = await createSegment(files, directory, segment, { ...draft, capacity });
    this.touched = Math.max(SEGMENT_HEADER_BYTES, draft.touched);
    return this.segment;
  }

  /** Called after a group of `bytes` with this number of entries and other records was written. */
  onWritten(bytes: number, writes: number): void {
    if (bytes >= writes * LARGE_WRITE_BYTES) {
      this.largeLead = Math.min(this.largeLead + bytes, 2 * LARGE_LEAD_BYTES);
    } else {
      this.largeLead = Math.max(this.largeLead - Math.max(bytes, PAGE_BYTES), 0);
      this.grown += bytes;
    }
    this.writtenMs = performance.now();
    this.touched = Math.max(this.touched, this.endOffset);
    this.isTaken = false;
    this.resting ??= setTimeout(() => this.look(), REST_MS).unref();
    this.fillSoon();
  }

  async close(): Promise<void> {
    this.closed = true;
    if (this.resting !== null) clearTimeout(this.resting);
    await this.filling;
    await this.removeDraft();
  }

  /** Sets whether the disk is short of space, which removes the draft of the next segment. */
  save(saves: boolean): void {
    this.saves = saves;
    this.fillSoon();
  }

  private async removeDraft(): Promise<void> {
    const { draft } = this;
    this.draft = null;
    if (draft === null) return;
    await draft.file.close();
    await this.files.remove(draft.draftPath);
  }

  private look(): void {
    this.resting = null;
    const leftMs = this.writtenMs + REST_MS - performance.now();
    if (leftMs > 0) this.resting = setTimeout(() => this.look(), leftMs).unref();
    else this.fillSoon();
  }

  private get endOffset(): number {
    return SEGMENT_HEADER_BYTES + this.segment.end - this.segment.base;
  }

  /** True if zeros must be written or a draft must be removed. */
  private get isShort(): boolean {
    if (this.closed || this.isTaken) return false;
    if (this.saves) return this.draft !== null;
    if (this.largeLead >= LARGE_LEAD_BYTES) return false;
    const ahead = this.touched - this.endOffset;
    const isAtRest = performance.now() - this.writtenMs >= REST_MS;
    if (!isAtRest) return ahead <= AHEAD_BYTES && this.touched < this.segment.capacity;
    const { touched = 0, capacity = Infinity } = this.draft ?? {};
    const { segmentBytes, zeroBytes = Infinity } = this.settings;
    const wanted = Math.max(AHEAD_BYTES, Math.min(this.grown, segmentBytes, zeroBytes));
    return touched < capacity && ahead + touched < wanted;
  }

  private fillSoon(): void {
    if (this.filling === null && this.isShort) this.filling = this.fill();
  }

  private async fill(): Promise<void> {
    try {
      while (this.isShort) await this.fillMore();
    } catch {
      // Nothing is lost. If the disk is full or broken, the next group fails and reports it.
    }
    this.filling = null;
  }

  /** Does one step of the work. */
  private async fillMore(): Promise<void> {
    const { files, directory, segment, touched } = this;
    const { segmentBytes } = this.settings;
    if (this.saves) {
      await this.removeDraft();
      return;
    }
    if (touched < segment.capacity) {
      const size = Math.min(ZEROS.length, segment.capacity - touched);
      await writeFully(segment.file, ZEROS.subarray(0, size), touched);
      this.touched = touched + size;
      return;
    }
    const draft = (this.draft ??= await draftSegment(
      files,
      directory,
      segment.number + 1,
      segmentBytes,
    ));
    const size = Math.min(ZEROS.length, draft.capacity - draft.touched);
    await writeFully(draft.file, ZEROS.subarray(0, size), draft.touched);
    draft.touched += size;
  }
}
