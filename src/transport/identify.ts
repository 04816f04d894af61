import { type IdentifyResponse, PeerServiceService } from '../wire/gen/kvs/v1/peer.js';
import { CallError } from './grpc/call-error.js';
import { GrpcJsChannel } from './grpc/grpc-js-channel.js';
import type { Credentials } from './security/credentials.js';

/** Time for the server to answer. */
export const IDENTIFY_MS = 1000;

/** Requests the identity of the server at an address, or returns why that failed. */
export async function identify(
  address: string,
  timeoutMs: number,
  credentials: Credentials,
): Promise<IdentifyResponse | string> {
  const channel = new GrpcJsChannel(address, { credentials });
  const found = await new Promise<IdentifyResponse | CallError>((resolve) => {
    channel.unary(PeerServiceService.identify, {}, { timeoutMs }, resolve);
  });
  channel.close();
  return found instanceof CallError ? found.details : found;
}

/** Returns why `own` must not run, if `found` at `address` is another process with its id (V7). */
export function duplicateOf(
  own: IdentifyResponse,
  found: IdentifyResponse | string,
  address: string,
): string | null {
  if (typeof found === 'string' || found.id !== own.id || found.start === own.start) return null;
  return (
    `this server already runs at ${address}, from another copy of this data directory; ` +
    'neither copy was changed; to add a server, give it a new directory and an address of its own'
  );
}
