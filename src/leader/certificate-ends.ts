import type { Ordinal } from '../core/common/ids.js';
import type { Validity } from '../transport/security/certificate-files.js';

/** `status` warns about certificates that expire within this time. */
const WARNING_MS = 30 * 86_400_000;

/**
 * Returns warnings about certificates that expire soon. `own`: those of the view leader; `servers`:
 * when the certificate of each server expires, ms since 1970, as `now`.
 */
export function certificateWarnings(
  own: readonly Validity[],
  servers: ReadonlyMap<Ordinal, number>,
  now: number,
): string[] {
  const warnings: string[] = [];
  const add = (what: string, endsMs: number, remedy: string): void => {
    if (endsMs - now > WARNING_MS) return;
    const day = new Date(endsMs).toISOString().slice(0, 10);
    warnings.push(`${what} ${endsMs > now ? 'expires' : 'expired'} on ${day}: ${remedy}`);
  };
  const renew = 'create it again with `kvs-client cert create-node --force --certs-dir DIR`';
  for (const { file, endsMs } of own) {
    if (file === 'ca.crt') add('the CA of the cluster', endsMs, 'see `kvs-client cert --help`');
    else add("the view leader's certificate", endsMs, renew);
  }
  for (const [server, endsMs] of servers) add(`the certificate of server ${server}`, endsMs, renew);
  return warnings;
}
