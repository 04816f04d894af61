import type { Buffer } from 'node:buffer';

import type { Namespace } from '../core/view/namespace.js';
import { type FormerRow, type FormerSharing, tableOfFormer } from '../core/view/former-rows.js';
import type { Member, View, ViewChange, ViewParameters } from '../core/view/view.js';
import { WireError } from '../wire/binary.js';

/** Formats that this build reads: JSON, one row for each bucket and member, and a head. */
const FORMATS: readonly number[] = [5, 6];

interface Head {
  readonly format: number;
  readonly clusterId: string;
  readonly epoch: number;
  readonly parameters: ViewParameters & Partial<FormerSharing>;
  readonly buckets: number;
  readonly change: ViewChange;
  readonly namespaces: readonly Namespace[];
  readonly reason: string;
  readonly atMs: number;
}

/** Returns the view that an earlier build stored, or null if there is none. Throws WireError. */
export function formerView(stored: ReadonlyMap<string, Buffer>): View | null {
  const members: Member[] = [];
  const rows: FormerRow[] = [];
  let head: Head | null = null;
  for (const [key, value] of stored) {
    const row: unknown = JSON.parse(value.toString());
    if (key === 'head') head = row as Head;
    else if (key.startsWith('m')) members.push({ ...(row as Member), certificate: '' });
    else rows[Number.parseInt(key.slice(1), 36)] = row as FormerRow;
  }
  if (head === null) {
    if (stored.size > 0) throw new WireError('the head row is missing');
    return null;
  }
  const { clusterId, epoch, change, reason, atMs, format, buckets } = head;
  if (!FORMATS.includes(format)) throw new WireError(`its format ${format} is unknown`);
  for (let bucket = 0; bucket < buckets; bucket += 1) {
    if (rows[bucket] === undefined) throw new WireError(`the row of bucket ${bucket} is missing`);
  }
  const { logSharing = 0, bucketCount, replicaCount, minInSync, policy } = head.parameters;
  const { shardCount, shardSpread, leaseMs, graceMs } = head.parameters;
  const { rebalanceRateBytes, rebalancePaused } = head.parameters;
  return {
    clusterId,
    epoch,
    parameters: {
      bucketCount,
      replicaCount,
      minInSync,
      policy,
      shardCount,
      shardSpread,
      leaseMs,
      graceMs,
      rebalanceRateBytes,
      rebalancePaused,
      slowAfterMs: 0,
    },
    members: new Map(members.map((member) => [member.ordinal, member])),
    ...tableOfFormer(rows, { bucketCount, logSharing }),
    change,
    namespaces: new Map(head.namespaces.map((one) => [one.number, one])),
    users: new Map(),
    reason,
    atMs,
  };
}
