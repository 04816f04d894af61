import { CODES } from '../../src/core/common/codes.js';

export type AuditLine = Readonly<Record<string, unknown>>;

/** Outcomes of an attempt that the library repeats, or that arrives after its call has ended. */
const NOT_FINAL = new Set<unknown>([
  ...Object.values(CODES).flatMap(({ name, retryable }) => (retryable ? name : [])),
  'ALREADY_RESOLVED',
]);

/**
 * Returns one line for each call of the library, if all calls differ. Servers record each attempt,
 * and the library sends another one after 1 s without an answer, or when the primary changes. A
 * write that took effect twice keeps both lines, because their versions differ.
 */
export function callsIn(lines: readonly AuditLine[]): AuditLine[] {
  const calls = new Map<string, AuditLine>();
  for (const { repeated: _, ...line } of lines) {
    const call = JSON.stringify({ ...line, time: '' });
    if (!NOT_FINAL.has(line['outcome']) && !calls.has(call)) calls.set(call, line);
  }
  return Array.from(calls.values());
}
