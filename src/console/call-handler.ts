import type { ArgumentCheck } from '../client/arguments.js';
import type { ApiClient } from './api-client.js';
import type { CallAnswer, CallName, CallRequest } from './protocol.js';

export interface CallHandler<Name extends CallName> {
  /** Checks the request before `run`. */
  readonly accepted: ArgumentCheck;
  /** True if the call changes keys or the cluster. */
  readonly isChange?: boolean;
  /** `user`: '' without certificates. Refusals are `KvsError`s. */
  run(client: ApiClient, request: CallRequest<Name>, user: string): Promise<CallAnswer<Name>>;
}

export type CallHandlers<Names extends CallName> = { readonly [Name in Names]: CallHandler<Name> };
