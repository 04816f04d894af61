import { Buffer, isUtf8 } from 'node:buffer';

import type { View } from '../core/view/view.js';
import { STATUS } from '../transport/grpc/call-error.js';
import type { ServiceDefinition, ServiceError } from '../transport/grpc/handlers.js';
import { type Handler, senderOf } from '../transport/grpc/method.js';
import { type AuditLog, originOf, outcomeOf } from '../transport/security/audit-log.js';

/** Methods that change nothing begin with one of these verbs. */
const READS = /^(?:Get|List|Preview|Watch)/;
/** Fields that are not recorded: secrets, their hashes, and views and users, which have some. */
const UNRECORDED = /token|secret|password|hash|^view$|^users$/i;

/** Returns the newest durable view, if there is one. */
type NewestView = () => Pick<View, 'epoch' | 'reason'> | undefined;

/**
 * Returns the handlers of a service such that every change of the cluster is recorded: the request,
 * and as its `effect` what has changed in the epoch that made it durable.
 */
export function audited(
  service: ServiceDefinition,
  handlers: object,
  log: AuditLog,
  view: NewestView,
): object {
  const all = new Map(Object.entries(handlers) as [string, Handler][]);
  for (const [name, { path, requestStream, responseStream }] of Object.entries(service)) {
    const handle = all.get(name);
    const method = path.slice(path.lastIndexOf('/') + 1);
    if (handle === undefined || requestStream || responseStream || READS.test(method)) continue;
    all.set(name, recorded(method, handle, log, view));
  }
  return Object.fromEntries(all);
}

function recorded(method: string, handle: Handler, log: AuditLog, view: NewestView): Handler {
  return (call, done) => {
    const { request } = call as { readonly request: Readonly<Record<string, unknown>> };
    if (request['dryRun'] === true) return handle(call, done);
    const origin = originOf(senderOf(call));
    const subject = `,"arguments":${JSON.stringify(fieldsOf(request))}`;
    const before = view()?.epoch ?? 0;
    const record = (error: Partial<ServiceError> | null, value?: unknown): void => {
      // The call did not begin, and servers repeat it until the view leader is ready.
      if (error?.code === STATUS.UNAVAILABLE) return;
      const { epoch } = (value ?? {}) as { readonly epoch?: number };
      if (error !== null) {
        const reason = JSON.stringify(error.details ?? '');
        log.write(origin, method, subject, outcomeOf(error), `,"reason":${reason}`);
        return;
      }
      const { epoch: newest = 0, reason } = view() ?? {};
      const effect = newest > before ? `,"effect":${JSON.stringify(reason)}` : '';
      log.write(
        origin,
        method,
        subject,
        'OK',
        epoch === undefined ? effect : `,"epoch":${epoch}${effect}`,
      );
    };
    const handled: unknown = handle(call, (error, value) => {
      record(error, value);
      done(error, value);
    });
    if (!(handled instanceof Promise)) return handled;
    return handled.catch((error: unknown) => {
      record({ details: String(error) });
      throw error;
    });
  };
}

/** Returns the fields of a request as they are recorded, with names as in the API. */
function fieldsOf(request: Readonly<Record<string, unknown>>): Record<string, unknown> {
  const fields = Object.entries(request).flatMap(([name, value]): [string, unknown][] => {
    if (UNRECORDED.test(name) || value === undefined) return [];
    const field = name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
    if (!(value instanceof Uint8Array)) return [[field, value]];
    const bytes = Buffer.from(value);
    return isUtf8(bytes)
      ? [[field, bytes.toString()]]
      : [[`${field}_base64`, bytes.toString('base64')]];
  });
  return Object.fromEntries(fields);
}
