import { Code } from '../../core/common/codes.js';
import { BEFORE_STEPS, STEPS_PROTOCOL } from '../../core/common/operation.js';
import { protocolOf } from '../../core/view/view.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { StoreConnection } from './store-connection.js';
import type { KeyWrite } from './store.js';

/** True for the steps of a `setr` that came with `STEPS_PROTOCOL`. */
export function isNewStep({ add, check, keepTtl }: KeyWrite): boolean {
  return add !== undefined || check === true || keepTtl === true;
}

/** Throws unless the cluster has these steps. Servers of release 0.1 would misread some of them. */
export function assertSteps({ views }: StoreConnection): void {
  if (protocolOf(views.view!) >= STEPS_PROTOCOL) return;
  // A client that the view leader does not reach may have missed the end of the upgrade.
  views.revalidate?.();
  throw KvsError.ofCode(Code.IncompatibleBuild, BEFORE_STEPS.why, BEFORE_STEPS.hint);
}
