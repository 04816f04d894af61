import type { LeaderMessage, PeerMessage } from '../../core/protocol/messages.js';
import type { Operation, Result } from '../../core/common/operation.js';
import { required } from '../../wire/binary.js';
import { checkRanges } from '../../wire/check.js';
import { leaderMessageFromWire, leaderMessageToWire } from '../../wire/convert-leader.js';
import { beginRequest, readRequest, writeOperation } from '../../wire/exchange-codec.js';
import { readResponse, writeResult } from '../../wire/result-codec.js';
import { HeartbeatRequest } from '../../wire/gen/kvs/v1/leader.js';
import { ProtobufWriter } from '../../wire/protobuf-writer.js';
import { readPeerRequest, writePeerMessage } from '../../wire/peer-codec.js';

/** Converts messages on their way. Some runs encode them as on the real wire, most do not. */
export interface Codec {
  peer(message: PeerMessage): PeerMessage;
  leader(message: LeaderMessage): LeaderMessage;
  operation(operation: Operation): Operation;
  result(result: Result): Result;
}

const out = new ProtobufWriter();

/** Encodes each message in a frame of its own. */
const BYTES: Codec = {
  peer: (message) => {
    writePeerMessage(out, message);
    return required(readPeerRequest(out.take()).messages[0], 'peer message');
  },
  leader: (message) => {
    const bytes = HeartbeatRequest.encode(leaderMessageToWire(message)).finish();
    checkRanges('HeartbeatRequest', Buffer.from(bytes));
    return leaderMessageFromWire(HeartbeatRequest.decode(bytes));
  },
  operation: (operation) => {
    const { client, resolvedBelow, bucketEpoch, timeoutMs } = operation;
    beginRequest(out, client, resolvedBelow);
    writeOperation(out, operation, 1, bucketEpoch, timeoutMs);
    const read: Operation[] = [];
    readRequest(out.take(), null, (each) => read.push(each));
    return required(read[0], 'operation');
  },
  result: (result) => {
    writeResult(out, result, 1);
    const read: Result[] = [];
    readResponse(out.take(), (each) => read.push(each));
    return required(read[0], 'result');
  },
};

/** Passes messages on unchanged. */
const SAME: Codec = {
  peer: (message) => message,
  leader: (message) => message,
  operation: (operation) => operation,
  result: (result) => result,
};

export function codecOf(settings: { readonly wireBytes: boolean }): Codec {
  return settings.wireBytes ? BYTES : SAME;
}
