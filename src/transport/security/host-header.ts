import { isIP } from 'node:net';

/**
 * Returns true if a Host header could come from DNS rebinding: a page of another site lets its own
 * name resolve to this port, and is then of the same origin. That is any name but an IP address,
 * `localhost`, and the hosts of the addresses in `own`. With TLS the browser checks the name.
 */
export function isForeignHost(header: string | undefined, own: readonly string[]): boolean {
  const host = hostOf(header ?? '');
  if (host === '' || host === 'localhost' || isIP(host) !== 0) return false;
  return !own.some((address) => hostOf(address) === host);
}

function hostOf(authority: string): string {
  return authority
    .replace(/:\d*$/, '')
    .replace(/^\[(.*)\]$/, '$1')
    .toLowerCase();
}
