import type { Connection } from '../connection.js';
import type { ViewSource } from '../view-source.js';

/**
 * What a store needs to send its requests: the `Connection` of a client, or one gRPC call in the
 * gateway of a server (decision 29).
 */
export interface StoreConnection extends Pick<
  Connection,
  'timeoutMs' | 'mostMs' | 'clientId' | 'order' | 'send' | 'originOf'
> {
  readonly views: Pick<ViewSource, 'view' | 'clusterId' | 'watch'> &
    Partial<Pick<ViewSource, 'revalidate'>>;
}
