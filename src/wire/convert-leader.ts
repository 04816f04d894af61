import { Heartbeat, type LeaderMessage } from '../core/protocol/messages.js';
import { required } from './binary.js';
import { sealToWire } from './convert-view.js';
import type { HeartbeatRequest } from './gen/kvs/v1/leader.js';

export function leaderMessageToWire(message: LeaderMessage): HeartbeatRequest {
  if (message.type === 'paceReport') return { message: { $case: 'paceReport', value: message } };
  if (message.type === 'reconfigure') return { message: { $case: 'reconfigure', value: message } };
  const { type: _type, isRepairing, isFull, isTight, isBusy, stall, ...same } = message;
  return {
    message: {
      $case: 'heartbeat',
      value: {
        ...same,
        transfers: message.transfers.map((count) => ({ ...count })),
        unheard: [...message.unheard],
        damaged: [...message.damaged],
        repairing: isRepairing,
        unreleased: [...message.unreleased],
        keptForDamage: [...message.keptForDamage],
        handsOverTo: [...message.handsOverTo],
        differences: message.differences.map((one) => ({ ...one })),
        census: message.census.map((one) => ({ ...one })),
        sizes: [...message.sizes],
        begun: [...message.begun],
        unverified: [...message.unverified],
        outdated: [...message.outdated],
        marks: [...message.marks],
        settling: [...message.settling],
        seals: message.seals.map(sealToWire),
        copies: message.copies.map((one) => ({ ...one })),
        heard: [...message.heard],
        full: isFull,
        tight: isTight,
        busy: isBusy,
        usages: message.usages.map((one) => ({ ...one })),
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
  const { repairing: isRepairing, full: isFull, tight: isTight, busy: isBusy, ...same } = value;
  const { disk = null, stall = null } = value;
  return Heartbeat.of({ ...same, isRepairing, isFull, isTight, isBusy, disk, stall });
}
