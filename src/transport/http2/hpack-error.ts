import { ConnectionError, Reason } from './frame.js';

/** A field block breaks the rules of HPACK, so later blocks cannot be decoded either (§4.3). */
export class HpackError extends ConnectionError {
  constructor(what: string) {
    super(Reason.Compression, `received HTTP/2 headers that cannot be decompressed (${what})`);
  }
}
