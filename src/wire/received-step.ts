import type { Buffer } from 'node:buffer';

import type { KeyVersion, Lineage, Revision, StepResult } from '../core/common/ordered.js';
import { asBuffer, fromBinary, toBinary } from './binary.js';

/** A version of a key as it arrives. Its value is null if the key was deleted. */
export interface ReceivedVersion extends Lineage {
  readonly key: Buffer;
  readonly value: Buffer | null;
  readonly modified: Revision;
}

/** A key that exists, as clients return it. */
export interface ReceivedRecord extends ReceivedVersion {
  readonly value: Buffer;
}

/** A received result. Its keys are only converted to strings if the core reads them. */
export class ReceivedStep implements StepResult {
  private converted: readonly KeyVersion[] | null = null;

  constructor(
    readonly records: readonly ReceivedRecord[],
    readonly count: number,
  ) {}

  get versions(): readonly KeyVersion[] {
    this.converted ??= this.records.map(versionOf);
    return this.converted;
  }
}

/** Returns what a step found, with keys as bytes. */
export function recordsOf(step: StepResult): readonly ReceivedRecord[] {
  return step instanceof ReceivedStep ? step.records : step.versions.map(recordOf);
}

export function recordOf(version: KeyVersion): ReceivedRecord {
  const { key, value, created, modified, writes, lease } = version;
  return { key: fromBinary(key), value: asBuffer(value), created, modified, writes, lease };
}

export function versionOf(received: ReceivedVersion): KeyVersion {
  const { key, value, created, modified, writes, lease } = received;
  return { key: toBinary(key), value, created, modified, writes, lease };
}
