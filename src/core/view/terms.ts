// A disk can return older than it was. The replicas that continue from it then write another
// history, with the same sequences. Terms tell these histories apart, also when the entries are
// long truncated. See "Outdated copies" in docs/internals/replication.md.

import type { Ballot, LogId, Sequence } from '../common/ids.js';

/** Most terms that a copy remembers. It cannot judge an entry that is older than all of them. */
export const MOST_TERMS = 64;

/** The consecutive entries of a log that have one ballot, like a leader epoch in Kafka. */
export interface Term {
  readonly log: LogId;
  readonly ballot: Ballot;
  /**
   * The log's clock in the first entry; 0 if that is unknown. A primary that starts from an old
   * disk may repeat a ballot, but hardly at the same time.
   */
  readonly beganMs: number;
  readonly last: Sequence;
  /** The last entry that changes data; 0 if none does. */
  readonly lastWrite: Sequence;
}

/** The terms of a copy, with those of the logs that it continues, by ascending ballot. */
export type Terms = readonly Term[];

/** Returns a term without writes that ends at `last`. */
export function termOf(log: LogId, ballot: Ballot, last: Sequence): Term {
  return { log, ballot, beganMs: 0, last, lastWrite: 0 };
}

/** True if `terms` prove that their copy lacks the entry `sequence` of `term`. */
export function lacks(terms: Terms, term: Term, sequence = term.last): boolean {
  const own = sameBallot(terms, term);
  if (own === undefined) return term.ballot > (terms[0]?.ballot ?? Infinity);
  return own.last < sequence || repeats(terms, term);
}

/** True if `terms` have the ballot of `term` for other entries. */
export function repeats(terms: Terms, term: Term): boolean {
  const { beganMs = 0 } = sameBallot(terms, term) ?? {};
  return beganMs > 0 && term.beganMs > 0 && beganMs !== term.beganMs;
}

function sameBallot(terms: Terms, term: Term): Term | undefined {
  return terms.findLast(({ log, ballot }) => log === term.log && ballot === term.ballot);
}

/** True if `terms` prove that their copy lacks a write of `other`. */
export function lacksWrites(terms: Terms, other: Terms): boolean {
  return other.some((term) => term.lastWrite > 0 && lacks(terms, term, term.lastWrite));
}

/** True if the first of two committed entries of a log is the later one. */
export function isLater(one: Term, other: Term | undefined): boolean {
  if (other === undefined) return true;
  return one.ballot === other.ballot ? one.last > other.last : one.ballot > other.ballot;
}

/** Joins the terms of logs that are merged, from the ballot on that all of them remember. */
export function joined(all: readonly Terms[]): Term[] {
  const since = Math.max(...all.map((terms) => terms[0]?.ballot ?? 0));
  const recent = all.flat().filter(({ ballot }) => ballot >= since);
  const distinct = new Map(recent.map((term) => [`${term.log} ${term.ballot}`, term]));
  return Array.from(distinct.values()).toSorted((a, b) => a.ballot - b.ballot);
}
