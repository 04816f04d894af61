import {
  Beacon,
  BeaconAnswer,
  Decide,
  DecideAck,
  DecisionQuery,
  DigestReport,
  LearnProbe,
  LearnState,
  type PeerMessage,
  Prepare,
  PrepareAck,
  PrepareRefused,
  Pulse,
  PulseAnswer,
  type RefusedBecause,
  SnapshotAck,
  SnapshotChunk,
  Tail,
  TailRequest,
  Vote,
  VoteRequest,
} from '../core/protocol/messages.js';
import { Code } from '../core/common/codes.js';
import * as causal from './convert-causal.js';
import { fromBinary, required, toBinary, WireError } from './binary.js';
import { entryFromWire, entryToWire, runOf, metaFromWire, metaToWire } from './convert-entry.js';
import {
  codeFromWire,
  recordFromWire,
  recordToWire,
  writeFromWire,
  writeToWire,
} from './convert-operation.js';
import { viewUpdateFromWire, viewUpdateToWire } from './convert-view.js';
import type * as wire from './gen/kvs/v1/peer.js';

type Wire = NonNullable<wire.PeerMessage['message']>;

export function peerMessageToWire(message: PeerMessage): wire.PeerMessage {
  return { message: toWire(message) };
}

/** Converts a message whose ranges `check.ts` has verified. */
export function peerMessageFromWire(message: wire.PeerMessage): PeerMessage {
  return fromWire(required(message.message, 'kind that this server knows'));
}

function toWire(message: PeerMessage): Wire {
  switch (message.type) {
    case 'prepare':
      return { $case: 'prepare', value: prepareToWire(message) };
    case 'prepareAck':
      return { $case: 'prepareAck', value: message };
    case 'prepareRefused':
      return { $case: 'prepareRefused', value: message };
    case 'tailRequest':
      return { $case: 'tailRequest', value: message };
    case 'tail':
      return { $case: 'tail', value: tailToWire(message) };
    case 'beacon':
      return { $case: 'beacon', value: message };
    case 'beaconAnswer':
      return { $case: 'beaconAnswer', value: { ...message, full: message.isFull } };
    case 'pulse':
      return { $case: 'pulse', value: message };
    case 'pulseAnswer':
      return { $case: 'pulseAnswer', value: message };
    case 'learnProbe':
      return { $case: 'learnProbe', value: message };
    case 'learnState':
      return { $case: 'learnState', value: message };
    case 'snapshotChunk':
      return { $case: 'snapshotChunk', value: chunkToWire(message) };
    case 'snapshotAck':
      return { $case: 'snapshotAck', value: message };
    case 'voteRequest':
      return {
        $case: 'voteRequest',
        value: {
          ...transaction(message),
          resolvedBelow: message.resolvedBelow,
          log: message.log,
          participants: [...message.participants],
          writes: message.writes.map(writeToWire),
          identity: message.identity,
        },
      };
    case 'vote': {
      const { yes, version, code, detail } = message;
      const value = { ...transaction(message), yes, version, code: code as number, detail };
      return { $case: 'vote', value };
    }
    case 'decide': {
      const { commit, version } = message;
      return { $case: 'decide', value: { ...transaction(message), commit, version } };
    }
    case 'decideAck':
      return { $case: 'decideAck', value: transaction(message) };
    case 'decisionQuery': {
      const participants = [...message.participants];
      return { $case: 'decisionQuery', value: { ...transaction(message), participants } };
    }
    case 'digestReport':
      return { $case: 'digestReport', value: message };
    case 'causalPush':
      return { $case: 'causalPush', value: causal.pushToWire(message) };
    case 'causalAck':
      return { $case: 'causalAck', value: causal.ackToWire(message) };
    case 'causalMark':
      return { $case: 'causalMark', value: causal.markToWire(message) };
    case 'causalBehind':
      return { $case: 'causalBehind', value: message };
    case 'causalDigest':
      return { $case: 'causalDigest', value: causal.digestToWire(message) };
    case 'causalStamps':
      return { $case: 'causalStamps', value: causal.stampsToWire(message) };
    case 'causalPull':
      return { $case: 'causalPull', value: causal.pullToWire(message) };
    case 'causalRecords':
      return { $case: 'causalRecords', value: causal.recordsToWire(message) };
    case 'viewUpdate':
      return { $case: 'viewUpdate', value: viewUpdateToWire(message) };
  }
}

function fromWire({ $case, value }: Wire): PeerMessage {
  switch ($case) {
    case 'prepare':
      return prepareFromWire(value);
    case 'prepareAck':
      return new PrepareAck(value.log, value.ballot, value.upTo, value.commitPoint);
    case 'prepareRefused':
      return refusedFromWire(value);
    case 'tailRequest': {
      const { log, ballot, after, last, lastBallot } = value;
      return new TailRequest(log, ballot, after, last, lastBallot);
    }
    case 'tail':
      return tailFromWire(value);
    case 'beacon':
      return new Beacon(value.epoch, value.sentMs);
    case 'beaconAnswer':
      return new BeaconAnswer(value.epoch, value.sentMs, value.full);
    case 'pulse':
      return new Pulse(value.sentMs);
    case 'pulseAnswer':
      return new PulseAnswer(value.sentMs, value.isWorking);
    case 'learnProbe':
      return new LearnProbe(value.log, value.ballot);
    case 'learnState': {
      const { log, ballot, commitPoint, commitBallot, transfer, taken, last } = value;
      return new LearnState(log, ballot, commitPoint, commitBallot, transfer, taken, last);
    }
    case 'snapshotChunk':
      return chunkFromWire(value);
    case 'snapshotAck':
      return ackFromWire(value);
    case 'digestReport':
      return new DigestReport(value.bucket, value.sequence, value.digest);
    case 'causalPush':
      return causal.pushFromWire(value);
    case 'causalAck':
      return causal.ackFromWire(value);
    case 'causalMark':
      return causal.markFromWire(value);
    case 'causalBehind':
      return causal.behindFromWire(value);
    case 'causalDigest':
      return causal.digestFromWire(value);
    case 'causalStamps':
      return causal.stampsFromWire(value);
    case 'causalPull':
      return causal.pullFromWire(value);
    case 'causalRecords':
      return causal.recordsFromWire(value);
    case 'viewUpdate':
      return viewUpdateFromWire(value);
    case 'voteRequest':
    case 'vote':
    case 'decide':
    case 'decideAck':
    case 'decisionQuery':
      return transactionFromWire({ $case, value } as TransactionWire);
  }
}

type TransactionWire = Extract<
  Wire,
  { $case: 'voteRequest' | 'vote' | 'decide' | 'decideAck' | 'decisionQuery' }
>;

function transactionFromWire({ $case, value }: TransactionWire): PeerMessage {
  const client = toBinary(value.client);
  const { clientSequence, coordinatorBucket, bucket } = value;
  switch ($case) {
    case 'voteRequest':
      return new VoteRequest(
        client,
        clientSequence,
        value.resolvedBelow,
        coordinatorBucket,
        bucket,
        value.log,
        value.participants,
        value.writes.map(writeFromWire),
        value.identity,
      );
    case 'vote':
      return new Vote(
        client,
        clientSequence,
        coordinatorBucket,
        bucket,
        value.yes,
        value.version,
        value.yes ? Code.Ok : codeFromWire(value.code),
        value.detail,
      );
    case 'decide': {
      const { commit, version } = value;
      return new Decide(client, clientSequence, coordinatorBucket, bucket, commit, version);
    }
    case 'decideAck':
      return new DecideAck(client, clientSequence, coordinatorBucket, bucket);
    case 'decisionQuery': {
      const { participants } = value;
      return new DecisionQuery(client, clientSequence, coordinatorBucket, bucket, participants);
    }
  }
}

function transaction(message: VoteRequest | Vote | Decide | DecideAck | DecisionQuery): {
  client: Buffer;
  clientSequence: number;
  coordinatorBucket: number;
  bucket: number;
} {
  const { clientSequence, coordinatorBucket, bucket } = message;
  return { client: fromBinary(message.client), clientSequence, coordinatorBucket, bucket };
}

function prepareToWire(message: Prepare): wire.Prepare {
  return {
    log: message.log,
    ballot: message.ballot,
    previousSequence: message.previousSequence,
    previousBallot: message.previousBallot,
    commitPoint: message.commitPoint,
    settle: message.settle,
    entries: (message.run?.entries ?? []).map(entryToWire),
  };
}

function prepareFromWire(value: wire.Prepare): Prepare {
  return new Prepare(
    value.log,
    value.ballot,
    value.previousSequence,
    value.previousBallot,
    value.commitPoint,
    value.settle,
    runOf(value.entries.map(entryFromWire), value.previousSequence),
  );
}

function tailToWire(message: Tail): wire.Tail {
  const { log, ballot, last, lastBallot, promised, isTruncated, run, clockMs } = message;
  const entries = (run?.entries ?? []).map(entryToWire);
  const end = { last, lastBallot, promised, truncated: isTruncated };
  return { log, ballot, ...end, entries, clockMs };
}

function tailFromWire(value: wire.Tail): Tail {
  const { log, ballot, last, lastBallot, promised, truncated, clockMs } = value;
  const entries = value.entries.map(entryFromWire);
  const run = runOf(entries, (entries[0]?.sequence ?? 1) - 1);
  return new Tail(log, ballot, last, lastBallot, promised, truncated, run, clockMs);
}

function refusedFromWire(value: wire.PrepareRefused): PrepareRefused {
  const reason = value.reason as RefusedBecause;
  return new PrepareRefused(value.log, value.ballot, value.bucketEpoch, value.have, reason);
}

function ackFromWire(ack: wire.SnapshotAck): SnapshotAck {
  const { log, ballot, transfer, index, taken, delayMs } = ack;
  return new SnapshotAck(log, ballot, transfer, index, taken, delayMs);
}

function chunkToWire(message: SnapshotChunk): wire.SnapshotChunk {
  const { log, ballot, transfer, index, last, meta, total } = message;
  const records = message.records.map(recordToWire);
  const body = { log, ballot, transfer, index, last, records, total };
  return meta === null ? body : { ...body, meta: metaToWire(meta) };
}

function chunkFromWire(value: wire.SnapshotChunk): SnapshotChunk {
  const { log, ballot, transfer, index, last, total } = value;
  const records = value.records.map(recordFromWire);
  const meta = value.meta === undefined ? null : metaFromWire(value.meta);
  checkState(index, meta !== null);
  return new SnapshotChunk(log, ballot, transfer, index, last, records, meta, total);
}

/** Throws WireError if the first chunk of a snapshot lacks the state of its log. */
export function checkState(index: number, hasState: boolean): void {
  if (index > 0 || hasState) return;
  throw new WireError('the first chunk of a snapshot has no state');
}
