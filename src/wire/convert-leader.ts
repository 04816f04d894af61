import { Heartbeat, type LeaderMessage } from '../core/protocol/messages.js';
import { required } from './binary.js';
import type { HeartbeatRequest } from './gen/kvs/v1/leader.js';

export function leaderMessageToWire(message: LeaderMessage): HeartbeatRequest {
  if (message.type === 'paceReport') return { message: { $case: 'paceReport', value: message } };
  if (message.type === 'reconfigure') return { message: { $case: 'reconfigure', value: message } };
  const { ordinal, incarnation, epoch, records, bytes, primaryRecords, leaving } = message;
  const transfers = message.transfers.map((count) => ({ ...count }));
  const { stall } = message;
  return {
    message: {
      $case: 'heartbeat',
      value: {
        ordinal,
        incarnation,
        epoch,
        records,
        bytes,
        primaryRecords,
        transfers,
        leaving,
        unheard: [...message.unheard],
        damaged: [...message.damaged],
        repairing: message.isRepairing,
        unreleased: [...message.unreleased],
        keptForDamage: [...message.keptForDamage],
        handsOverTo: [...message.handsOverTo],
        lastCausalWrite: message.lastCausalWrite,
        differences: message.differences.map((one) => ({ ...one })),
        census: message.census.map((one) => ({ ...one })),
        sizes: [...message.sizes],
        begun: [...message.begun],
        unverified: [...message.unverified],
        copies: message.copies.map((one) => ({ ...one })),
        heard: [...message.heard],
        full: message.isFull,
        busy: message.isBusy,
        usages: message.usages.map((one) => ({ ...one })),
        lateMs: message.lateMs,
        highestVersion: message.highestVersion,
        wallMs: message.wallMs,
        disk: message.disk ?? undefined,
        stall:
          stall === null
            ? undefined
            : { buckets: [...stall.buckets], awaited: [...stall.awaited], ms: stall.ms },
      },
    },
  };
}

export function leaderMessageFromWire(request: HeartbeatRequest): LeaderMessage {
  const { $case, value } = required(request.message, 'message');
  if ($case === 'paceReport') return { type: $case, ...value };
  if ($case === 'reconfigure') return { type: $case, ...value };
  return Heartbeat.of({
    ordinal: value.ordinal,
    incarnation: value.incarnation,
    epoch: value.epoch,
    records: value.records,
    bytes: value.bytes,
    primaryRecords: value.primaryRecords,
    transfers: value.transfers,
    leaving: value.leaving,
    unheard: value.unheard,
    damaged: value.damaged,
    isRepairing: value.repairing,
    unreleased: value.unreleased,
    keptForDamage: value.keptForDamage,
    handsOverTo: value.handsOverTo,
    lastCausalWrite: value.lastCausalWrite,
    differences: value.differences,
    census: value.census,
    sizes: value.sizes,
    begun: value.begun,
    unverified: value.unverified,
    copies: value.copies,
    heard: value.heard,
    isFull: value.full,
    isBusy: value.busy,
    usages: value.usages,
    lateMs: value.lateMs,
    highestVersion: value.highestVersion,
    wallMs: value.wallMs,
    disk: value.disk ?? null,
    stall: value.stall ?? null,
  });
}
