import type { Connection } from '../connection.js';
import type { Numbering } from '../numbering.js';
import type { Router } from '../router.js';
import type { ViewSource } from '../view-source.js';

/**
 * What a store needs to send its requests: the `Connection` of a client, or one gRPC call in the
 * gateway of a server (decision 29).
 */
export interface StoreConnection extends Pick<
  Connection,
  'timeoutMs' | 'isPatient' | 'keepsOrder' | 'send' | 'originOf'
> {
  readonly views: Pick<ViewSource, 'view' | 'clusterId' | 'watch'>;
  readonly router: {
    readonly numbering: Pick<Numbering, 'id' | 'next' | 'resolvedBelow'> & {
      /** Set if the caller chose the number, so that an earlier call may have sent the write. */
      readonly isOfCaller?: true;
    };
    /** Absent if the calls have no order (D8). */
    readonly order?: Router['order'];
  };
}
