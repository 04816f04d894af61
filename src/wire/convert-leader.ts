import { Heartbeat, type LeaderMessage } from '../core/protocol/messages.js';
import { required } from './binary.js';
import type { HeartbeatRequest } from './gen/kvs/v1/leader.js';

export function leaderMessageToWire(message: LeaderMessage): HeartbeatRequest {
  if (message.type === 'paceReport') return { message: { $case: 'paceReport', value: message } };
  if (message.type === 'reconfigure') return { message: { $case: 'reconfigure', value: message } };
  const { type: _, isRepairing, isFull, isTight, isBusy, disk, stall, ...same } = message;
  const flags = { repairing: isRepairing, full: isFull, tight: isTight, busy: isBusy };
  const value = { ...same, ...flags, disk: disk ?? undefined, stall: stall ?? undefined };
  return { message: { $case: 'heartbeat', value } };
}

export function leaderMessageFromWire(request: HeartbeatRequest): LeaderMessage {
  const { $case, value } = required(request.message, 'message');
  if ($case === 'paceReport') return { type: $case, ...value };
  if ($case === 'reconfigure') return { type: $case, ...value };
  const { repairing: isRepairing, full: isFull, tight: isTight, busy: isBusy, ...same } = value;
  const { disk = null, stall = null } = value;
  return Heartbeat.of({ ...same, isRepairing, isFull, isTight, isBusy, disk, stall });
}
