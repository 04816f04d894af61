// Compares the calls of the producer with the journals of the workers.

/** `end`: the processor has returned or thrown. `acknowledged`: the backend has stored that. */
export interface JournalEntry {
  readonly event: 'start' | 'end' | 'acknowledged';
  /** Unique to the job. Ids would hide a job that was added twice. */
  readonly name: string;
  /** Counts from 0. */
  readonly attempt: number;
  readonly pid: number;
  readonly atMs: number;
}

/** One call that adds jobs. */
export interface Addition {
  readonly kind: string;
  readonly names: readonly string[];
  readonly outcome: 'acknowledged' | 'refused' | 'unknown';
  /** Attempts that each job needs. */
  readonly attempts: number;
  /** For a transaction: whether its write exists at the end. */
  readonly isWritten?: boolean;
}

/**
 * Returns the broken promises, and the number of attempts that ran again after a kill. `killsMs`
 * has the time of each worker's kill, by pid. A lost lock excuses no second run, because every
 * outage is far shorter than a lock.
 */
export function judge(
  additions: readonly Addition[],
  journal: readonly JournalEntry[],
  killsMs: ReadonlyMap<number, number>,
): { problems: string[]; repeated: number } {
  const byName = new Map<string, JournalEntry[]>();
  for (const entry of journal.toSorted((one, other) => one.atMs - other.atMs)) {
    byName.set(entry.name, [...(byName.get(entry.name) ?? []), entry]);
  }
  const problems: string[] = [];
  let repeated = 0;

  const checkRuns = (name: string, attempts: number): void => {
    let last: JournalEntry | undefined;
    for (const entry of byName.get(name)!) {
      // An acknowledgement may arrive after another worker has begun the next attempt.
      if (entry.event === 'acknowledged' && entry.attempt < last!.attempt) continue;
      if (entry.event === 'start' && last !== undefined) {
        const wasKilled = (killsMs.get(last.pid) ?? Infinity) < entry.atMs;
        const isRepeat = entry.attempt === last.attempt && last.event !== 'acknowledged';
        const isNext = entry.attempt === last.attempt + 1 && last.event !== 'start';
        if (isRepeat && wasKilled) repeated += 1;
        else if (!isNext) problems.push(`${name} ran again after ${JSON.stringify(last)}`);
      }
      last = entry;
    }
    if (last!.event === 'start' || last!.attempt !== attempts - 1) {
      problems.push(`${name} did not finish: ${JSON.stringify(last)}`);
    }
  };

  for (const { kind, names, outcome, attempts, isWritten } of additions) {
    const ran = names.filter((name) => byName.has(name));
    const allowed = { acknowledged: [names.length], refused: [0], unknown: [0, names.length] };
    if (!allowed[outcome].includes(ran.length)) {
      problems.push(`${ran.length} of ${names.length} jobs ran from ${names[0]} (${outcome})`);
    }
    if (isWritten === (ran.length === 0)) problems.push(`${names[0]} has one of its two effects`);
    for (const name of ran) checkRuns(name, attempts);
    if (kind !== 'flow' || ran.length < names.length) continue;
    const [parent, ...children] = names.map((name) => byName.get(name)!);
    const isLate = ({ event, atMs }: JournalEntry) => event === 'end' && atMs > parent![0]!.atMs;
    if (children.flat().some(isLate)) problems.push(`${names[0]} ran before one of its children`);
  }
  return { problems, repeated };
}
