import type { SystemName } from './stores.js';

/** A probe fails without an answer after `patienceMs`. */
export const PROBE = { everyMs: 50, patienceMs: 5000 } as const;
export const PROBE_KINDS = ['update', 'read', 'renewal', 'event'] as const;
export type ProbeKind = (typeof PROBE_KINDS)[number];

export type ProbeTask =
  | { readonly type: 'start'; readonly addresses: string[]; readonly certsDir: string | undefined }
  | { readonly type: 'stop' };

export interface Probed {
  readonly timesMs: Record<ProbeKind, number[]>;
  readonly failures: string[];
}

/** A figure is missing if the row has failed before it was measured, or has no probe. */
export interface RowFigures {
  seconds?: number;
  cpuSeconds?: number;
  /** Peak of the anonymous memory of the largest member. */
  memoryMiB?: number;
  p99Ms?: number;
  longestMs?: number;
}

export interface RowResult extends RowFigures {
  readonly row: string;
  /** Errors, failed probes, and healthy servers that were found slow. */
  readonly faults: string[];
}

/** All rows on one new cluster. */
export interface Round {
  readonly system: SystemName;
  readonly rows: readonly RowResult[];
  /** Covers the probes of all rows that kill no member. */
  readonly p99Ms: Readonly<Record<ProbeKind, number>>;
}

export interface MeasuredProduction {
  readonly keys: number;
  readonly tls: boolean;
  /** Memory limit of each server of kvs, bytes. */
  readonly memory: number;
  /** False if no control group has enforced the limit. */
  readonly isEnforced: boolean;
  readonly rounds: readonly Round[];
  readonly occasion: string;
}
