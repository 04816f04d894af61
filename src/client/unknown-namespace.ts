import { Code } from '../core/common/codes.js';
import { KvsError } from '../runtime/kvs-error.js';

/** A tenant gets the same refusal whether the namespace is missing or that of another (S4). */
export function unknownNamespace(name: string, isTenant = false): KvsError {
  if (isTenant) {
    const why = `this user has no permission in namespace ${name}, or there is no such namespace`;
    return KvsError.ofCode(Code.NotAllowed, why);
  }
  const hint = 'create it with `admin.namespaces.create` or `kvs-client namespace create`';
  return KvsError.ofCode(Code.Invalid, `there is no namespace ${name}`, hint);
}
