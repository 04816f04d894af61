import type { Ordinal } from '../core/common/ids.js';
import type { Problem } from '../core/reports/problem.js';
import type { Validity } from '../transport/security/certificate-files.js';

/** `status` warns about certificates that expire within this time. */
const WARNING_MS = 30 * 86_400_000;

/**
 * Finds certificates that expire soon. `own`: those of the view leader; `servers`:
 * when the certificate of each server expires, ms since 1970, as `now`.
 */
export function certificateProblems(
  own: readonly Validity[],
  servers: ReadonlyMap<Ordinal, number>,
  now: number,
): Problem[] {
  return [
    ...own.map(({ file, endsMs }) => ({ isCa: file === 'ca.crt', endsMs })),
    ...Array.from(servers, ([server, endsMs]) => ({ server, isCa: false, endsMs })),
  ]
    .filter(({ endsMs }) => endsMs - now <= WARNING_MS)
    .map((one) => {
      const day = new Date(one.endsMs).toISOString().slice(0, 10);
      return { kind: 'certificate-ends', ...one, day, hasEnded: one.endsMs <= now };
    });
}
