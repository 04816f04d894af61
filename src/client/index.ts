export { connect } from './connect.js';
export { KvsError } from './api/errors.js';
export { DELETE } from './api/namespace.js';

export type * from './api/admin.js';
export type * from './api/calls.js';
export type * from './api/causal.js';
export type * from './api/client.js';
export type * from './api/entries.js';
export type * from './api/locks.js';
export type * from './api/namespace.js';
export type * from './api/ordered.js';
export type {
  AdminErrorCode,
  CallErrorCode,
  ProtocolErrorCode,
} from '../core/common/refusal-codes.js';
export type * from '../runtime/error-code.js';
