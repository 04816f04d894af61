import { Buffer } from 'node:buffer';

import {
  type PeerMessage,
  Prepare,
  PrepareAck,
  type RefusedBecause,
} from '../core/protocol/messages.js';
import { asBuffer, fromBinary, required, toBinary } from './binary.js';
import * as causal from './convert-causal.js';
import {
  entryFromWire,
  entryToWire,
  groupMemberFromWire,
  groupMemberToWire,
  metaFromWire,
  metaToWire,
  runOf,
} from './convert-entry.js';
import {
  codeFromWire,
  recordFromWire,
  recordToWire,
  writeFromWire,
  writeToWire,
} from './convert-operation.js';
import { viewUpdateFromWire, viewUpdateToWire } from './convert-view.js';
import type * as wire from './gen/kvs/v1/peer.js';

/**
 * Messages between servers have the same field names in `core` and in `peer.proto`. Only fields of
 * another type are converted here: keys, client ids, maps, entries and records.
 */

type Wire = NonNullable<wire.PeerMessage['message']>;
type Kind = PeerMessage['type'];
type MessageOf = { [M in PeerMessage as M['type']]: M };
type WireOf = { [W in Wire as W['$case']]: W['value'] };

/** The two conversions of one kind of message. */
interface Converter<K extends Kind> {
  toWire(message: MessageOf[K]): WireOf[K];
  fromWire(value: WireOf[K]): MessageOf[K];
}

/** Returns the converter of a message whose fields all have the same types on the wire. */
function plain<K extends Kind>(type: K) {
  return {
    toWire: (message: MessageOf[K]) => message,
    fromWire: (value: WireOf[K]) => ({ type, ...value }),
  };
}

/** Like `plain`, for a message with the name of a group of transactions. */
function ofGroup<K extends 'groupProbe' | 'voteProgress' | 'decide' | 'decideAck'>(type: K) {
  return {
    toWire: <M extends { group: string }>({ group, ...rest }: M) => ({
      ...rest,
      group: fromBinary(group),
    }),
    fromWire: <W extends { group: Buffer }>({ group, ...rest }: W) => ({
      type,
      ...rest,
      group: toBinary(group),
    }),
  };
}

const CONVERTERS: { readonly [K in Kind]: Converter<K> } = {
  prepare: {
    toWire: ({ run, ...rest }) => ({ ...rest, entries: run?.entries.map(entryToWire) ?? [] }),
    fromWire: ({ log, ballot, previousSequence, previousBallot, commitPoint, settle, entries }) => {
      const run = runOf(entries.map(entryFromWire), previousSequence);
      return new Prepare(log, ballot, previousSequence, previousBallot, commitPoint, settle, run);
    },
  },
  prepareAck: {
    toWire: (message) => message,
    fromWire: ({ log, ballot, upTo, commitPoint }) =>
      new PrepareAck(log, ballot, upTo, commitPoint),
  },
  prepareRefused: {
    toWire: (message) => message,
    fromWire: (value) => ({
      type: 'prepareRefused',
      ...value,
      reason: value.reason as RefusedBecause,
    }),
  },
  tailRequest: plain('tailRequest'),
  tail: {
    toWire: ({ run, ...rest }) => ({ ...rest, entries: run?.entries.map(entryToWire) ?? [] }),
    fromWire: ({ entries, ...rest }) => {
      const run = runOf(entries.map(entryFromWire), (entries[0]?.sequence ?? 1) - 1);
      return { type: 'tail', ...rest, run };
    },
  },
  beacon: plain('beacon'),
  beaconAnswer: plain('beaconAnswer'),
  pulse: plain('pulse'),
  pulseAnswer: plain('pulseAnswer'),
  termsRequest: plain('termsRequest'),
  termsAnswer: plain('termsAnswer'),
  learnProbe: plain('learnProbe'),
  learnState: plain('learnState'),
  snapshotChunk: {
    toWire: (message) => ({ ...message, meta: metaToWire(message.meta) }),
    fromWire: (value) => {
      return { type: 'snapshotChunk', ...value, meta: metaFromWire(required(value.meta, 'state')) };
    },
  },
  copyProgress: plain('copyProgress'),
  copyRequest: {
    toWire: (message) => ({
      ...message,
      start: fromBinary(message.start),
      end: fromBinary(message.end),
      keys: message.keys.map(fromBinary),
    }),
    fromWire: ({ start, end, keys, ...rest }) => {
      const range = { start: toBinary(start), end: toBinary(end), keys: keys.map(toBinary) };
      return { type: 'copyRequest', ...rest, ...range };
    },
  },
  copyPage: {
    toWire: ({ records, end, ...rest }) => {
      return {
        ...rest,
        start: fromBinary(rest.start),
        end: fromBinary(end),
        matches: Buffer.from(rest.matches),
        rows: asBuffer(rest.rows),
        damaged: rest.damaged.map(recordToWire),
        records: records.map(recordToWire),
      };
    },
    fromWire: ({ records, end, ...rest }) => ({
      type: 'copyPage',
      ...rest,
      damaged: rest.damaged.map(recordFromWire),
      start: toBinary(rest.start),
      end: toBinary(end),
      records: records.map(recordFromWire),
    }),
  },
  snapshotAck: plain('snapshotAck'),
  digestReport: {
    toWire: (message) => ({ ...message, end: fromBinary(message.end) }),
    fromWire: (message) => ({ type: 'digestReport', ...message, end: toBinary(message.end) }),
  },
  releaseRequest: {
    toWire: ({ since, buckets }) => ({ since, buckets, damaged: [] }),
    fromWire: ({ since, buckets }) => ({ type: 'releaseRequest', since, buckets }),
  },
  release: plain('release'),
  sizeReport: plain('sizeReport'),
  sizeAck: plain('sizeAck'),
  voteRequest: {
    toWire: (message) => ({
      ...message,
      group: fromBinary(message.group),
      members: message.members.map(groupMemberToWire),
      writes: message.writes.map(writeToWire),
    }),
    fromWire: (value) => ({
      type: 'voteRequest',
      ...value,
      group: toBinary(value.group),
      members: value.members.map(groupMemberFromWire),
      writes: value.writes.map(writeFromWire),
    }),
  },
  vote: {
    toWire: (vote) => ({
      ...vote,
      group: fromBinary(vote.group),
      refusals: vote.refusals.map((one) => {
        return { ...one, code: one.code as number, key: fromBinary(one.key ?? '') };
      }),
      sums: vote.sums ?? [],
    }),
    fromWire: ({ sums, ...value }) => ({
      type: 'vote',
      ...value,
      group: toBinary(value.group),
      refusals: value.refusals.map(({ key, ...one }) => {
        return {
          ...one,
          code: codeFromWire(one.code),
          ...(key.length > 0 && { key: toBinary(key) }),
        };
      }),
      ...(sums.length > 0 && { sums }),
    }),
  },
  groupProbe: ofGroup('groupProbe'),
  voteProgress: ofGroup('voteProgress'),
  decide: ofGroup('decide'),
  decideAck: ofGroup('decideAck'),
  decisionQuery: {
    toWire: (query) => ({
      ...query,
      group: fromBinary(query.group),
      members: query.members.map(groupMemberToWire),
    }),
    fromWire: (value) => ({
      type: 'decisionQuery',
      ...value,
      group: toBinary(value.group),
      members: value.members.map(groupMemberFromWire),
    }),
  },
  causalPush: { toWire: causal.pushToWire, fromWire: causal.pushFromWire },
  causalProbe: { toWire: (probe) => probe, fromWire: causal.probeFromWire },
  causalAck: { toWire: causal.ackToWire, fromWire: causal.ackFromWire },
  causalMark: { toWire: causal.markToWire, fromWire: causal.markFromWire },
  causalBehind: plain('causalBehind'),
  causalDigest: { toWire: causal.digestToWire, fromWire: causal.digestFromWire },
  causalReading: plain('causalReading'),
  causalStamps: { toWire: causal.stampsToWire, fromWire: causal.stampsFromWire },
  causalPull: { toWire: causal.pullToWire, fromWire: causal.pullFromWire },
  causalRecords: { toWire: causal.recordsToWire, fromWire: causal.recordsFromWire },
  viewUpdate: { toWire: viewUpdateToWire, fromWire: viewUpdateFromWire },
};

export function peerMessageToWire(message: PeerMessage): wire.PeerMessage {
  const converter: Converter<Kind> = CONVERTERS[message.type];
  return { message: { $case: message.type, value: converter.toWire(message) } as Wire };
}

/** Converts a message whose ranges `check.ts` has verified. */
export function peerMessageFromWire({ message }: wire.PeerMessage): PeerMessage {
  const { $case, value } = required(message, 'content of a kind that this server knows');
  const converter: Converter<Kind> = CONVERTERS[$case];
  return converter.fromWire(value);
}
