/** What a `Coverage` has seen, in a form that can be sent to another thread. */
export interface Counted {
  readonly counts: ReadonlyMap<string, number>;
  /** The first reason for each kind of well-formed request that was refused as invalid. */
  readonly invalid: ReadonlyMap<string, string>;
}

/**
 * Counts the successes of each kind of operation and the occurrences of each kind of fault, so that
 * no check passes by doing nothing. The names of faults begin with `fault`.
 */
export class Coverage implements Counted {
  readonly counts = new Map<string, number>();
  readonly invalid = new Map<string, string>();

  /** Names kinds that must not stay at zero. */
  expect(...kinds: readonly string[]): void {
    for (const kind of kinds) this.count(kind, 0);
  }

  /** Also expects the kind, if `times` is 0. */
  count(kind: string, times = 1): void {
    this.counts.set(kind, (this.counts.get(kind) ?? 0) + times);
  }

  refusedAsInvalid(kind: string, reason: string): void {
    if (!this.invalid.has(kind)) this.invalid.set(kind, reason);
  }

  add({ counts, invalid }: Counted): void {
    for (const [kind, times] of counts) this.count(kind, times);
    for (const [kind, reason] of invalid) this.refusedAsInvalid(kind, reason);
  }

  /** Expected kinds that are at zero. */
  get missing(): string[] {
    return Array.from(this.counts.keys()).filter((kind) => this.counts.get(kind) === 0);
  }

  /** Reasons why the check fails. */
  get problems(): string[] {
    return [
      ...this.missing.map((kind) => `${kind} stayed at zero`),
      ...Array.from(this.invalid, ([kind, why]) => `${kind} was refused as invalid: ${why}`),
    ];
  }

  /** Returns the counts in two columns: operations and faults. */
  table(): string {
    const kinds = Array.from(this.counts.keys()).toSorted();
    const column = (title: string, areFaults: boolean): string[] => [
      title,
      ...kinds
        .filter((kind) => kind.startsWith('fault ') === areFaults)
        .map((kind) => `${String(this.counts.get(kind)).padStart(9)}  ${kind}`),
    ];
    const [left, right] = [column('successes', false), column('occurrences', true)];
    const row = (at: number): string => `${(left[at] ?? '').padEnd(48)}${right[at] ?? ''}`;
    const length = Math.max(left.length, right.length);
    return Array.from({ length }, (_, at) => row(at).trimEnd()).join('\n');
  }
}
