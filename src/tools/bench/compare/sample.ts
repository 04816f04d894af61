import type { Figures } from '../lib/report.js';

/** The kinds of measurements. */
export type Work =
  /** One client process, durable writes or linearizable reads. */
  | 'write'
  | 'read'
  /** Writes in batches of 64. The number in flight counts operations, not batches. */
  | 'batch'
  /** Writes of 64 clients in 16 processes. */
  | 'many'
  /** One call per operation, by the same client in C for all systems. */
  | 'unaryWrite'
  | 'unaryRead'
  /** Frames with all operations in flight, and frames of 64. */
  | 'echo'
  | 'echo64'
  /** Writes to a single replica. */
  | 'single'
  /** Durable writes in the first seconds of new processes. */
  | 'cold';

export type SystemName = 'kvs' | 'etcd' | 'Redis' | 'bare stream' | 'bare log';

/** One point of one system in one round. */
export interface Sample {
  readonly round: number;
  readonly system: SystemName;
  readonly work: Work;
  readonly inFlight: number;
  readonly figures: Figures;
}

/** Options of a round. */
export interface RoundOptions {
  readonly round: number;
  /** Measured time of each point. */
  readonly seconds: number;
  /** An empty directory for the round. */
  readonly directory: string;
  readonly emit: (system: SystemName, work: Work, inFlight: number, figures: Figures) => void;
}

/** All systems use the same keys and values. */
export const RECORDS = 10_000;
export const VALUE_BYTES = 128;
export const IN_FLIGHT = [1, 64, 256, 1000] as const;
export const BATCH = 64;
export const BATCHES_IN_FLIGHT = 16;
export const MANY = { processes: 16, clients: 64 } as const;
/** Warm-up time before each point. */
export const WARM_SECONDS = 1;

/** A load for a limited time. */
export interface Step {
  readonly inFlight: number;
  readonly seconds: number;
}

/**
 * Warm-up of kvs before the first point of each kind of work, in this order. JavaScript is compiled
 * while it runs, which takes some 50,000 writes (docs/decisions/0018).
 */
export const FIRST_WARM = {
  writes: [
    { inFlight: 1000, seconds: 6 },
    { inFlight: 64, seconds: 12 },
    { inFlight: 1, seconds: 3 },
  ],
  reads: [
    { inFlight: 1000, seconds: 3 },
    { inFlight: 64, seconds: 5 },
    { inFlight: 1, seconds: 2 },
  ],
  /** For batches, which are transactions with code of their own. */
  batches: 5,
  /** For all processes together. Each has to compile its client. */
  many: [
    { inFlight: 1024, seconds: 25 },
    { inFlight: MANY.clients, seconds: 20 },
  ],
} as const;
/** The cold measurement: the first writes after the records were loaded. */
export const COLD = { inFlight: 64, seconds: 3 } as const;
