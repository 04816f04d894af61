// What the benchmark and its probe process exchange.

/** A probe fails without an answer after `patienceMs`. */
export const PROBE = { everyMs: 50, patienceMs: 5000 } as const;
export type ProbeKind = 'update' | 'read' | 'renewal' | 'event';

export type ProbeTask =
  | { readonly type: 'start'; readonly addresses: string[]; readonly certsDir: string | undefined }
  | { readonly type: 'stop' };

export interface Probed {
  readonly timesMs: Record<ProbeKind, number[]>;
  readonly failures: string[];
}
