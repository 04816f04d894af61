import type { KeyVersion, StepResult } from './ordered.js';

/** Consecutive versions that are read more often than changed. They are encoded once, together. */
export class KeptRun<T = KeyVersion> {
  /** Encoding on the wire, and where each version begins in it and the last one ends. */
  encoded: { readonly bytes: Uint8Array; readonly starts: readonly number[] } | null = null;

  constructor(readonly versions: readonly T[]) {}
}

/** The versions of a run from index `from` on and before `to`. */
export interface RunPart<T = KeyVersion> {
  readonly run: KeptRun<T>;
  readonly from: number;
  readonly to: number;
}

/** The result of a read that is sent without a look at its single versions. */
export class RunsResult implements StepResult {
  readonly count: number;

  constructor(readonly parts: readonly RunPart[]) {
    this.count = parts.reduce((sum, { from, to }) => sum + to - from, 0);
  }

  get versions(): readonly KeyVersion[] {
    return this.parts.flatMap(({ run, from, to }) => run.versions.slice(from, to));
  }
}
