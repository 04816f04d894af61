import type { Buffer } from 'node:buffer';

import { HEADROOM, type ProtobufWriter } from '../../wire/protobuf-writer.js';
import { STREAM_LIMITS } from '../limits.js';

/** The writing half of a gRPC stream of raw frames. */
export interface FrameStream {
  /**
   * `written` is called once, with an error if the stream broke. `headroom`: number of free bytes
   * before the frame, for a head.
   */
  write(frame: Buffer, written: (error?: Error | null) => void, headroom?: number): boolean;
}

/**
 * The frames of one stream that are being written, at most `framesInFlight`. Later messages gather
 * in the next frame, so frames grow under load and stay small without.
 */
export class Outflow {
  /** Bytes given to the stream and not written yet. */
  bytes = 0;
  private frames = 0;

  constructor(
    private readonly stream: FrameStream,
    /** Called when a frame was written, so there may be room again. */
    private readonly onCapacity: () => void,
  ) {}

  /** True if another frame may be written now. */
  get hasCapacity(): boolean {
    return this.frames < STREAM_LIMITS.framesInFlight;
  }

  write(frame: Buffer): void {
    this.begin(frame);
    this.stream.write(frame, (error) => this.end(frame, error));
  }

  /** Writes the content of the writer without a copy. The writer gets the memory back later. */
  writeFrom(out: ProtobufWriter): void {
    const frame = out.handOver();
    this.begin(frame);
    const written = (error?: Error | null): void => {
      out.takeBack(frame);
      this.end(frame, error);
    };
    this.stream.write(frame, written, HEADROOM);
  }

  private begin(frame: Buffer): void {
    this.frames += 1;
    this.bytes += frame.length;
  }

  private end(frame: Buffer, error: Error | null | undefined): void {
    this.frames -= 1;
    this.bytes -= frame.length;
    // A broken stream has no room.
    if (!error) this.onCapacity();
  }
}
