import { LIMITS } from '../common/limits.js';
import {
  Field,
  type KeyVersion,
  lengthAsValue,
  type ReadOptions,
  type RevisionFilter,
  type StepResult,
} from '../common/ordered.js';
import { detached } from '../protocol/outbox.js';
import { deletionOf } from '../records/range-lists.js';
import { valueBytesOf } from './rows.js';

const NO_BYTES = new Uint8Array(0);
/** Least size that a version counts as, because its numbers take room in the message, too. */
const LEAST_BYTES = 32;
/** A ranking sorts when it has twice the keys that it needs, and this number more. */
const SPARE_KEYS = 16;

/** What is left of an answer: bytes for all of its results, and keys for each. */
export class PageBudget {
  bytes: number = LIMITS.getrBytes;

  constructor(readonly keys: number = LIMITS.rangeKeys) {}
}

/** Gathers what a read returns. */
export class Page {
  readonly versions: KeyVersion[] = [];
  hasMore = false;

  /** `whole`: returns a version with its value, if that has not been read yet. */
  constructor(
    private readonly options: Pick<ReadOptions, 'limit' | 'keysOnly' | 'namesOnly' | 'withLengths'>,
    private readonly budget = new PageBudget(),
    private readonly whole: (version: KeyVersion) => KeyVersion = same,
  ) {}

  /** Number of large values that it may still read. */
  get valuesLeft(): number {
    const { keysOnly, limit } = this.options;
    return keysOnly ? 0 : mostOf(limit, this.budget.keys) - this.versions.length;
  }

  /** Returns false if the page is full. */
  take(version: KeyVersion): boolean {
    const { options, budget, versions } = this;
    if (versions.length < mostOf(options.limit, budget.keys)) {
      const shown = options.keysOnly ? this.withoutValue(version) : this.whole(version);
      const bytes = answerBytes(shown);
      if (bytes <= budget.bytes) {
        budget.bytes -= bytes;
        versions.push(shown);
        return true;
      }
    }
    this.hasMore = true;
    return false;
  }

  resultWith(count: number): StepResult {
    const { versions, hasMore } = this;
    return hasMore ? { versions, count, hasMore } : { versions, count };
  }

  private withoutValue(version: KeyVersion): KeyVersion {
    const { namesOnly, withLengths } = this.options;
    if (namesOnly === true) return nameOf(version);
    const { key, created, modified, writes, lease } = version;
    if (withLengths !== true) return { key, value: NO_BYTES, created, modified, writes, lease };
    const length = valueBytesOf(version) ?? this.whole(version).value!.length;
    return { key, value: lengthAsValue(length), created, modified, writes, lease };
  }
}

/** Finds the first versions in an order, with memory for about two pages. */
export class Ranking {
  private readonly kept: KeyVersion[] = [];
  private bytes = 0;
  /** The first version in the order that was dropped. */
  private dropped: KeyVersion | null = null;

  constructor(
    private readonly order: Order,
    private readonly most: number,
    /** Values count only if they are compared, because large ones are not read otherwise. */
    private readonly hasValues: boolean,
  ) {}

  add(version: KeyVersion): void {
    if (this.dropped !== null && this.order(version, this.dropped) > 0) return;
    this.kept.push(detached(version));
    this.bytes += this.sizeOf(version);
    if (this.kept.length > 2 * this.most + SPARE_KEYS || this.bytes > 2 * LIMITS.getrBytes) {
      this.cut();
    }
  }

  /** The versions that `fill` offers. */
  get first(): readonly KeyVersion[] {
    this.cut();
    return this.kept;
  }

  fill(page: Page): void {
    this.cut();
    if (this.kept.every((version) => page.take(version))) page.hasMore = this.dropped !== null;
  }

  private cut(): void {
    const { kept } = this;
    kept.sort(this.order);
    this.bytes = 0;
    for (const [at, version] of kept.entries()) {
      const bytes = this.bytes + this.sizeOf(version);
      if (at === this.most || bytes > LIMITS.getrBytes) {
        this.dropped = version;
        kept.length = at;
        return;
      }
      this.bytes = bytes;
    }
  }

  private sizeOf(version: KeyVersion): number {
    return this.hasValues ? answerBytes(version) : version.key.length;
  }
}

/** Returns a number below 0 if `one` comes first. */
export type Order = (one: KeyVersion, other: KeyVersion) => number;

/** Returns the order of a read. Versions with equal fields are in ascending key order. */
export function orderOf({ sortBy, isReverse }: Pick<ReadOptions, 'sortBy' | 'isReverse'>): Order {
  const sign = isReverse ? -1 : 1;
  if (sortBy === undefined) return (one, other) => sign * byKey(one, other);
  return (one, other) => sign * byField(sortBy, one, other) || byKey(one, other);
}

function byKey(one: KeyVersion, other: KeyVersion): number {
  return signOf(one.key, other.key);
}

function byField(field: Field, one: KeyVersion, other: KeyVersion): number {
  if (field === Field.Value) return compared(one.value!, other.value!);
  return signOf(numberOf(one, field), numberOf(other, field));
}

/** Returns -1, 0 or 1 for less, equal and greater. */
export function signOf<T extends string | number | bigint>(left: T, right: T): number {
  if (left === right) return 0;
  return left < right ? -1 : 1;
}

export function numberOf(version: KeyVersion, field: Field): KeyVersion['lease'] {
  const { created, modified, writes, lease } = version;
  if (field === Field.Created) return created;
  if (field === Field.Modified) return modified;
  return field === Field.Writes ? writes : lease;
}

/** Like `signOf`, byte by byte. */
export function compared(left: Uint8Array, right: Uint8Array): number {
  const length = Math.min(left.length, right.length);
  for (let at = 0; at < length; at += 1) {
    if (left[at] !== right[at]) return left[at]! < right[at]! ? -1 : 1;
  }
  return Math.sign(left.length - right.length);
}

export function passes({ created, modified }: KeyVersion, filter: RevisionFilter): boolean {
  const { minCreated, maxCreated, minModified, maxModified } = filter;
  if (created < minCreated || modified < minModified) return false;
  return created <= (maxCreated || Infinity) && modified <= (maxModified || Infinity);
}

/** Returns the most keys of one page of a read. */
export function mostOf(limit: number, keys: number = LIMITS.rangeKeys): number {
  return limit === 0 || limit > keys ? keys : limit;
}

function nameOf({ key, lease }: KeyVersion): KeyVersion {
  return { ...deletionOf(key, 0), value: NO_BYTES, lease };
}

function answerBytes({ key, value }: KeyVersion): number {
  return Math.max(LEAST_BYTES, key.length + value!.length);
}

function same(version: KeyVersion): KeyVersion {
  return version;
}
