import { parse } from 'csv-parse/sync';

import {
  type Distribution,
  Latest,
  type Random,
  Ranked,
  Scrambled,
  Uniform,
} from './distribution.js';

/** Kinds of operations. */
export const RequestKind = {
  Read: 0,
  Update: 1,
  Insert: 2,
  Delete: 3,
  Scan: 4,
  Modify: 5,
  Transaction: 6,
} as const;
export type RequestKind = (typeof RequestKind)[keyof typeof RequestKind];

/** How operations choose their records. `zipf`: exponent of Zipf's law, 0 for no skew. */
export type Skew =
  | { readonly by: 'scrambled' }
  | { readonly by: 'latest' }
  | { readonly by: 'zipf'; readonly exponent: number };

/** A workload without its size and rate. */
export interface Mix {
  readonly name: string;
  /** Description for users. */
  readonly about: string;
  /** Shares of the kinds that occur; their sum is 1. */
  readonly shares: readonly (readonly [RequestKind, number])[];
  readonly skew: Skew;
  readonly keyBytes: number;
  readonly valueBytes: number;
  /** Number of keys that a transaction writes. Default 2. */
  readonly transactionKeys?: number;
  /** True if the keys share a hash tag in pairs. A transaction then writes one pair. */
  readonly hasTags?: boolean;
  /** Times to live of loaded and updated records, with their shares. Default: unlimited. */
  readonly ttls?: readonly (readonly [ttlMs: number, share: number])[];
}

export const KEY_BYTES = 16;
export const VALUE_BYTES = 128;

const SCRAMBLED: Skew = { by: 'scrambled' };
const SIZES = { keyBytes: KEY_BYTES, valueBytes: VALUE_BYTES };
const { Read, Update, Insert, Delete, Scan, Modify, Transaction } = RequestKind;

function ycsb(name: string, about: string, shares: Mix['shares'], skew = SCRAMBLED): Mix {
  return { name, about, shares, skew, ...SIZES };
}

/** Mixes with a single kind of operation. The reads are YCSB's `c`. */
export const UPDATES = ycsb('updates', 'updates only', [[Update, 1]]);
export const READS = ycsb('c', 'reads only', [[Read, 1]]);

/** The core workloads of YCSB (Cooper et al., SoCC 2010), with smaller records. */
export const YCSB: readonly Mix[] = [
  ycsb('a', '50 % reads, 50 % updates', [
    [Read, 0.5],
    [Update, 0.5],
  ]),
  ycsb('b', '95 % reads, 5 % updates', [
    [Read, 0.95],
    [Update, 0.05],
  ]),
  READS,
  ycsb(
    'd',
    '95 % reads of the latest, 5 % inserts',
    [
      [Read, 0.95],
      [Insert, 0.05],
    ],
    { by: 'latest' },
  ),
  ycsb('e', '95 % scans of up to 100 keys, 5 % inserts', [
    [Scan, 0.95],
    [Insert, 0.05],
  ]),
  ycsb('f', '50 % reads, 50 % read-modify-writes with a condition', [
    [Read, 0.5],
    [Modify, 0.5],
  ]),
];

export function distributionOf(skew: Skew, records: number, random: Random): Distribution {
  switch (skew.by) {
    case 'scrambled':
      return new Scrambled(records, random);
    case 'latest':
      return new Latest(records, random);
    case 'zipf':
      if (skew.exponent === 0) return new Uniform(records, random);
      return new Ranked(records, skew.exponent, random);
  }
}

/** Operations of the cache as kinds. Those that change a value in place write all of it. */
const OPERATIONS: Readonly<Record<string, RequestKind>> = {
  get: Read,
  gets: Read,
  delete: Delete,
  set: Update,
  add: Update,
  cas: Update,
  incr: Update,
  prepend: Update,
};

/**
 * Parses mixes of production caches from a table, one per line: columns `cluster`, `key_bytes`,
 * `value_bytes`, `operations` (`get:0.90 set:0.10`) and `zipf_alpha`. Throws on invalid text.
 */
export function cacheMixes(text: string): Mix[] {
  const rows = parse(text, { columns: true, skip_empty_lines: true }) as Record<string, string>[];
  return rows.map((row, index) => {
    const where = `line ${index + 2}`;
    const { cluster = '', key_bytes: key, value_bytes: value, operations, zipf_alpha } = row;
    if (operations === undefined || !(Number(key) > 0) || !(Number(value) > 0)) {
      throw new Error(`${where} does not specify key_bytes, value_bytes and operations`);
    }
    const shares = sharesOf(operations, where);
    const alpha = Number(zipf_alpha);
    return {
      name: cluster,
      about: shares
        .map(([kind, share]) => `${Math.round(share * 100)} % ${NAMES[kind]}`)
        .join(', '),
      shares,
      // Unknown for some caches, which then have no skew.
      skew: { by: 'zipf', exponent: alpha > 0 ? alpha : 0 },
      keyBytes: Number(key),
      valueBytes: Number(value),
    };
  });
}

const NAMES: Readonly<Record<RequestKind, string>> = {
  [Read]: 'reads',
  [Update]: 'updates',
  [Insert]: 'inserts',
  [Delete]: 'deletions',
  [Scan]: 'scans',
  [Modify]: 'read-modify-writes',
  [Transaction]: 'transactions',
};

function sharesOf(operations: string, where: string): [RequestKind, number][] {
  const shares = new Map<RequestKind, number>();
  for (const part of operations.split(' ')) {
    const [name = '', share] = part.split(':');
    const kind = OPERATIONS[name];
    if (kind === undefined || !(Number(share) >= 0)) {
      throw new Error(`${where}: "${part}" is not an operation with its share`);
    }
    shares.set(kind, (shares.get(kind) ?? 0) + Number(share));
  }
  // Published with two digits, so the sum is only about 1.
  const sum = shares.values().reduce((all, share) => all + share, 0);
  return Array.from(shares, ([kind, share]) => [kind, share / sum]);
}
