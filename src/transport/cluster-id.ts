import { Code } from '../core/common/codes.js';
import { serviceError, unavailableError } from './grpc-errors.js';
import type { ServiceError } from './grpc/handlers.js';

/** The cluster of a process that listens. */
export interface OwnCluster {
  /** '' while the process has none. */
  readonly id: string;
  /** Why the process has no cluster with data yet; '' if it has one. */
  readonly obstacle: string;
}

/**
 * Returns the refusal of a call for the cluster `named`, or null. A process without a cluster
 * refuses, too, because a stream would stay open while it joins another one. The text omits the
 * own id, because the sender is not authenticated yet.
 */
export function clusterRefusal(named: string, own: OwnCluster): Partial<ServiceError> | null {
  if (named === own.id) return null;
  if (own.obstacle !== '') return unavailableError('UNAVAILABLE', own.obstacle);
  return serviceError(
    Code.WrongCluster,
    `the contacted process does not belong to cluster ${named}`,
  );
}
