import { Buffer } from 'node:buffer';

import type { Ordinal } from '../core/common/ids.js';
import type { ConnectFailure } from '../core/view-leader/outbox.js';
import { ClientCall } from '../transport/grpc/client-call.js';
import type { Ended } from '../transport/grpc/method.js';
import { reasonOf, STATUS } from '../transport/grpc/call-error.js';
import { PEER_PATIENCE } from '../transport/limits.js';
import { SEND } from '../transport/methods.js';
import type { Credentials } from '../transport/security/credentials.js';
import { SendRequest } from '../wire/gen/kvs/v1/peer.js';

/** Limit for one attempt, ms. The host name may have to be resolved first. */
const ATTEMPT_MS = 4000;
/** A machine accepts a connection at once, but a busy process needs time for the handshake. */
const PATIENCE = { ...PEER_PATIENCE, handshakeMs: 3000, answerMs: 3000 } as const;
/** Most attempts at once. Further servers are tried later. */
const MOST_ATTEMPTS = 32;

/** Receives the result of an attempt: `why` it failed, or ''. */
type OnResult = (server: Ordinal, address: string, why: string, failure: ConnectFailure) => void;

/**
 * Connects to servers as their peers do, to check if they are reachable. Opens a stream and closes
 * it at once. The server must confirm its identity, because another one may listen at the address.
 */
export class Connector {
  private readonly calls = new Map<Ordinal, ClientCall>();
  /** When the certificate of each server expires, ms since 1970. */
  readonly certificateEnds = new Map<Ordinal, number>();

  constructor(
    private readonly credentials: Credentials,
    private readonly onResult: OnResult,
  ) {}

  /** Does nothing while an attempt for that server is under way. */
  connect(server: Ordinal, address: string, clusterId: string): void {
    const { calls } = this;
    if (calls.has(server) || calls.size >= MOST_ATTEMPTS) return;
    const call = new ClientCall(address, SEND.path, PATIENCE, this.credentials);
    calls.set(server, call);
    const end = (why: string | null): void => {
      clearTimeout(timer);
      if (calls.get(server) !== call) return;
      calls.delete(server);
      call.cancel();
      if (why !== null) this.onResult(server, address, why, failureOf(call));
    };
    const timer = setTimeout(() => end(`no answer within ${ATTEMPT_MS} ms`), ATTEMPT_MS);
    call.once('open', () => {
      const { certificateEndsMs } = call;
      if (certificateEndsMs === null) this.certificateEnds.delete(server);
      else this.certificateEnds.set(server, certificateEndsMs);
      const head = { clusterId, from: server, to: server, messages: [] };
      call.write(Buffer.from(SendRequest.encode(SendRequest.fromPartial(head)).finish()));
      call.end();
    });
    call.once('closed', ({ code, details }: Ended) => {
      if (code === STATUS.OK) end('');
      // The server has registered, but has not received its membership yet: no result.
      else if (code === STATUS.ABORTED) end(null);
      else end(reasonOf(details));
    });
  }

  close(): void {
    for (const call of this.calls.values()) call.cancel();
    this.calls.clear();
  }
}

function failureOf({ isRefused, hasBadCertificate }: ClientCall): ConnectFailure {
  if (isRefused) return 'refused';
  return hasBadCertificate ? 'certificate' : 'other';
}
