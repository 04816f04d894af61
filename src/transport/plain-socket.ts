import { Buffer } from 'node:buffer';
import { connect, type Socket } from 'node:net';

import { endpointOf } from './address.js';
import { lookup } from './names.js';

/** Least room for a read: twice the last read, within these limits. */
const READ_BYTES = { least: 4 * 1024, most: 64 * 1024 } as const;
/** Size of a block, as a multiple of that room. */
const READS_PER_BLOCK = 3;

/**
 * Connects without TLS. Add the listener for `data` at once, because nothing is buffered for it.
 *
 * The socket reads into consecutive parts of large blocks, which are never written again. Node.js
 * would allocate 64 KiB for each read, and so divide most large answers, which must then be copied.
 * `make bench BENCH=ordered ARGS='--only scans'` measures the scans that gain from it.
 */
export function connectPlain(host: string, port: number): Socket {
  let free = Buffer.alloc(0);
  let readBytes: number = READ_BYTES.least;
  const buffer = (): Buffer => {
    if (free.length < readBytes) free = Buffer.allocUnsafeSlow(READS_PER_BLOCK * readBytes);
    return free;
  };
  const callback = (bytes: number, filled: Uint8Array): boolean => {
    // Bun reads into a buffer of its own.
    const chunk = filled.subarray(0, bytes);
    free = free.subarray(bytes);
    readBytes = Math.min(READ_BYTES.most, Math.max(READ_BYTES.least, 2 * bytes));
    socket.emit('data', chunk);
    return true;
  };
  const socket = connect({
    ...endpointOf(host, port),
    lookup,
    noDelay: true,
    onread: { buffer, callback },
  });
  return socket;
}
