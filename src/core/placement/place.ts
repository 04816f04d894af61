// The bucket allocator of the distributed hash table (DHT): it decides which servers should hold
// each bucket. The view leader's `HomeTables` calls it, and its `Planner` moves the data.
import type { Ordinal } from '../common/ids.js';
import type { PlacementParameters, PlacementTable } from './placement.js';
import { placeByModulo } from './modulo.js';
import { placeByRing } from './bounded-ring.js';
import { placeByShards, type ShardCandidate } from './shards.js';
import type { ViewParameters } from '../view/view.js';

export const POLICIES = ['ring', 'modulo', 'shards'] as const;

export type PolicyParameters = PlacementParameters & Pick<ViewParameters, 'policy' | 'shardCount'>;

/** Runs the placement policy of the view. Returns the servers of each bucket, primary first. */
export function place(
  servers: readonly ShardCandidate[],
  parameters: PolicyParameters,
  previous: PlacementTable | null,
): Ordinal[][] {
  switch (parameters.policy) {
    case 'modulo':
      return placeByModulo(servers, parameters);
    case 'shards':
      return placeByShards(servers, parameters, previous);
    default:
      return placeByRing(servers, parameters, previous);
  }
}
