import { type Entry, entryBytes } from './entry.js';
import type { ReplicaMeta, DedupRow } from './messages.js';
import { weightOf } from './request-results.js';

/** Most bytes of a client, of one of its results, and of an entry beside its keys and values. */
const CLIENT_BYTES = 48;
const RESULT_BYTES = 48;
const ENTRY_BYTES = 128;

/**
 * Divides the state of a bucket beside its records, so that it fits into messages for any number of
 * clients and open transactions. Each piece has the numbers of the whole and some of its rows: of
 * each kind about `limitBytes`, unless a single row is larger. There is at least one piece.
 */
export function piecesOf(meta: ReplicaMeta, limitBytes: number): ReplicaMeta[] {
  const dedup = portionsOf(meta.dedup, clientBytes, limitBytes);
  const intents = portionsOf(meta.intents, loggedBytes, limitBytes);
  const decisions = portionsOf(meta.decisions, loggedBytes, limitBytes);
  const count = Math.max(1, dedup.length, intents.length, decisions.length);
  return Array.from({ length: count }, (_, at) => ({
    ...meta,
    dedup: dedup[at] ?? [],
    intents: intents[at] ?? [],
    decisions: decisions[at] ?? [],
    origins: at === 0 ? meta.origins : [],
  }));
}

/** Joins the pieces again; null when there are none. */
export function wholeOf(pieces: readonly ReplicaMeta[]): ReplicaMeta | null {
  const [first] = pieces;
  if (first === undefined) return null;
  return {
    ...first,
    dedup: pieces.flatMap(({ dedup }) => dedup),
    intents: pieces.flatMap(({ intents }) => intents),
    decisions: pieces.flatMap(({ decisions }) => decisions),
  };
}

/** Approximate size of a piece's rows in a message. */
export function pieceBytes({ dedup, intents, decisions }: ReplicaMeta): number {
  const clients = dedup.reduce((sum, row) => sum + clientBytes(row), 0);
  return [...intents, ...decisions].reduce((sum, entry) => sum + loggedBytes(entry), clients);
}

function portionsOf<T>(rows: readonly T[], sizeOf: (row: T) => number, limitBytes: number): T[][] {
  const portions: T[][] = [];
  let bytes = Infinity;
  for (const row of rows) {
    const size = sizeOf(row);
    if (bytes + size > limitBytes) {
      portions.push([]);
      bytes = 0;
    }
    portions.at(-1)!.push(row);
    bytes += size;
  }
  return portions;
}

function clientBytes({ results }: DedupRow): number {
  return results.reduce((sum, [, one]) => sum + RESULT_BYTES * weightOf(one), CLIENT_BYTES);
}

function loggedBytes(entry: Entry): number {
  return ENTRY_BYTES + entryBytes(entry);
}
