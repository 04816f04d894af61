import { Code, CODES } from '../../core/common/codes.js';
import { LABELS } from '../../core/common/operation-kinds.js';
import type { Operation } from '../../core/common/operation.js';
import { namespaceOf } from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import { BOUNDS_MS, Histogram } from '../../runtime/histogram.js';
import { type Labels, NAMED_NAMESPACES, OTHER_NAMESPACES } from '../../runtime/metrics-page.js';
import { FIRST_WRITE, operationIndex, OTHER, placeKeyOf, WATCH } from './request.js';

/** Refusals that mean that the cluster could not serve a valid request. */
const FAILURES: readonly Code[] = [
  Code.Unavailable,
  Code.OutcomeUnknown,
  Code.NotEnoughReplicas,
  Code.Overloaded,
  Code.Damaged,
  Code.DiskFull,
];

const ALL_CODES = Object.values(Code);
const CODE_INDEX = new Uint8Array(Math.max(...ALL_CODES) + 1);
for (const [index, code] of ALL_CODES.entries()) CODE_INDEX[code] = index;

/** The counts of one value of the label `namespace`, by operation and code. */
interface Table {
  readonly name: string;
  readonly counts: Float64Array;
}

/** Counts of requests since the process started. Fields as in `ActivitySample`. */
export interface RequestTotals {
  readonly reads: number;
  readonly writes: number;
  readonly failures: number;
  readonly readLatency: number[];
  readonly writeLatency: number[];
}

/**
 * Counts the requests of clients. The first `NAMED_NAMESPACES` namespaces that get a request have
 * their own label until they are deleted. All others share one, so no client can add series.
 */
export class RequestCounts {
  /** By operation. Watches have none, because their requests wait for a change. */
  readonly latencies = LABELS.slice(0, WATCH).map(() => new Histogram());
  failures = 0;
  private readonly others = tableOf(OTHER_NAMESPACES);
  /** By the number of the namespace. */
  private readonly named = new Map<number, Table>();
  private readonly usual = tableOf('default');

  constructor(private readonly view: () => View | null) {}

  /** Counts an answered operation that took `ms`. */
  add(operation: Operation, code: Code, ms: number): void {
    const index = operationIndex(operation);
    this.count(this.tableFor(operation), index, code);
    if (index !== WATCH) this.latencies[index]!.observe(ms);
  }

  /** Counts a request that was refused before it was routed. Null: it could not be read. */
  addRefused(operation: Operation | null, code: Code): void {
    if (operation === null) this.count(this.others, OTHER, code);
    else if (operation.hops === 0) {
      this.count(this.tableFor(operation), operationIndex(operation), code);
    }
  }

  /** Frees the labels of deleted namespaces. */
  forgetDeleted(): void {
    const namespaces = this.view()?.namespaces;
    for (const number of this.named.keys()) {
      if (namespaces?.get(number)?.deleted !== false) this.named.delete(number);
    }
  }

  /** Returns the counts that are not 0. */
  series(): [Labels, number][] {
    const series: [Labels, number][] = [];
    for (const { name: namespace, counts } of [this.usual, ...this.named.values(), this.others]) {
      for (let at = 0; at < counts.length; at += 1) {
        if (counts[at] === 0) continue;
        const operation = LABELS[Math.floor(at / ALL_CODES.length)]!;
        const code = CODES[ALL_CODES[at % ALL_CODES.length]!].name;
        series.push([{ operation, namespace, code }, counts[at]!]);
      }
    }
    return series;
  }

  totals(): RequestTotals {
    const readLatency = merged(this.latencies.slice(0, FIRST_WRITE));
    const writeLatency = merged(this.latencies.slice(FIRST_WRITE));
    const [reads, writes] = [sumOf(readLatency), sumOf(writeLatency)];
    return { reads, writes, failures: this.failures, readLatency, writeLatency };
  }

  private count({ counts }: Table, index: number, code: Code): void {
    counts[index * ALL_CODES.length + CODE_INDEX[code]!]! += 1;
    if (code !== Code.Ok && index !== WATCH && FAILURES.includes(code)) this.failures += 1;
  }

  private tableFor(operation: Operation): Table {
    const number = namespaceOf(placeKeyOf(operation));
    return number === 0 ? this.usual : (this.named.get(number) ?? this.newTable(number));
  }

  private newTable(number: number): Table {
    if (this.named.size >= NAMED_NAMESPACES) return this.others;
    const space = this.view()?.namespaces.get(number);
    if (space === undefined || space.deleted) return this.others;
    const table = tableOf(space.name);
    this.named.set(number, table);
    return table;
  }
}

function tableOf(name: string): Table {
  return { name, counts: new Float64Array(LABELS.length * ALL_CODES.length) };
}

function merged(histograms: readonly Histogram[]): number[] {
  return Array.from({ length: BOUNDS_MS.length + 1 }, (_, at) => {
    return sumOf(histograms.map(({ counts }) => counts[at]!));
  });
}

function sumOf(numbers: readonly number[]): number {
  return numbers.reduce((sum, one) => sum + one, 0);
}
