import type { BucketId, Key, Sequence, Version } from '../../core/common/ids.js';
import { Code } from '../../core/common/codes.js';
import {
  type Change,
  isInRange,
  type KeyRange,
  type KeyVersion,
} from '../../core/common/ordered.js';
import type { LogPositions } from '../../core/view/log-positions.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import { type Call, type History, toText, type Violation } from './history.js';

/** A change of a key as a watch delivered it. */
interface Seen {
  readonly bucket: BucketId;
  readonly sequence: Sequence;
  readonly key: Key;
  /** Number of later writes of the key in the same entry, by other members of a group. */
  readonly later: number;
  readonly version: Version;
  /** Null: the key was deleted. */
  readonly value: string | null;
  /** What the change replaced: see `stateOf`. */
  readonly previous: string;
}

/** A watch from its start on, across all clients that continued it. */
export class WatchedStretch {
  readonly seen: Seen[] = [];
  /** The records that were read at its start. */
  readonly read = new Map<Key, Version>();
  /** Time when the watch had begun, and until which it has everything, virtual ms. */
  begunMs = Infinity;
  wholeMs = -Infinity;
  private readonly last = new Map<Key, Seen>();

  constructor(
    readonly name: string,
    readonly range: KeyRange,
    private readonly history: WatchHistory,
    private readonly hasPrevious: boolean,
  ) {}

  /** Positions at the start and now. */
  from: ReadonlyMap<BucketId, Sequence> = new Map();
  to: ReadonlyMap<BucketId, Sequence> = new Map();

  /** Call with each record of the snapshot, and each change until that is complete. */
  onRead({ key, modified: version }: KeyVersion): void {
    const known = this.read.get(key) ?? 0;
    this.read.set(key, version);
    if (version > known) return;
    this.history.violated(`${this.name}: its snapshot has version ${version} after ${known}`, key);
  }

  /** Checks that the changes of each key come in order, once, and with what they replaced. */
  onChange(change: Change, bucketOf: (key: Key) => BucketId): void {
    const { revision: sequence, versions } = change;
    const own = new Set<Key>();
    for (const [at, { key, modified: version, value }] of versions.entries()) {
      const replaced = change.previous?.find((one) => one.key === key);
      const previous = stateOf(toText(replaced?.value ?? null), replaced?.modified ?? 0);
      const seen = {
        bucket: bucketOf(key),
        sequence,
        key,
        later: versions.slice(at + 1).filter((one) => one.key === key).length,
        version,
        value: toText(value),
        previous,
      };
      const before = this.last.get(key);
      const known = this.read.get(key) ?? 0;
      this.last.set(key, seen);
      this.seen.push(seen);
      // The members of a group may write a key several times in one entry, with rising versions.
      const isOfGroup = own.has(key);
      own.add(key);
      if (before !== undefined && before.sequence >= sequence && !isOfGroup) {
        this.history.violated(`${this.name}: ${tell(seen)} came after ${tell(before)}`, key);
      } else if (Math.max(before?.version ?? 0, known) >= version) {
        this.history.violated(`${this.name}: ${tell(seen)} was there before`, key);
      } else if (this.hasPrevious && before && previous !== stateOf(before.value, before.version)) {
        const what = `${tell(seen)} replaced ${previous}, but came after ${tell(before)}`;
        this.history.violated(`${this.name}: ${what}`, key);
      }
    }
  }
}

/** What watches of hashed keys delivered in one run, and the check of promise W1. */
export class WatchHistory {
  readonly violations: Violation[] = [];
  readonly stretches: WatchedStretch[] = [];

  begin(name: string, range: KeyRange, hasPrevious = false): WatchedStretch {
    const stretch = new WatchedStretch(name, range, this, hasPrevious);
    this.stretches.push(stretch);
    return stretch;
  }

  get changes(): number {
    return this.stretches.reduce((sum, { seen }) => sum + seen.length, 0);
  }

  violated(what: string, key?: Key): void {
    if (this.violations.length > 5) return;
    this.violations.push({ promise: 'W1', what, keys: key === undefined ? [] : [key] });
  }

  /** Call at the end of the run. */
  judge(...histories: readonly History[]): void {
    const writes = histories.flatMap(({ calls }) => calls).filter(({ isRead }) => !isRead);
    this.checkOrigins(writes);
    this.checkAgreement();
    for (const stretch of this.stretches) this.checkAnswered(stretch, writes);
  }

  /** Checks that no value was delivered whose write is known to have failed. */
  private checkOrigins(writes: readonly Call[]): void {
    const failed = new Map<string, Call>();
    for (const call of writes) {
      if (call.outcome !== 'nothing' && call.outcome !== 'refused') continue;
      for (const { key, value } of call.changes) {
        if (value !== null) failed.set(`${key}=${value}`, call);
      }
    }
    for (const { name, seen } of this.stretches) {
      for (const one of seen) {
        const call = failed.get(`${one.key}=${one.value}`);
        if (call === undefined) continue;
        this.violated(`${name}: ${tell(one)}, but the write failed: ${call.describe()}`, one.key);
      }
    }
  }

  /** Checks that all watches delivered the same changes, where their stretches overlap. */
  private checkAgreement(): void {
    const all = new Map<string, Seen>();
    for (const { name, seen } of this.stretches) {
      for (const one of seen) {
        const place = `${one.bucket} ${one.sequence} ${one.later} ${one.key}`;
        const other = all.get(place) ?? one;
        all.set(place, other);
        const isSame = other.version === one.version && other.value === one.value;
        if (isSame && other.previous === one.previous) continue;
        this.violated(`${name}: ${tell(one)}, but another watch had ${tell(other)}`, one.key);
      }
    }
    for (const { name, seen, range, from, to, read } of this.stretches) {
      const own = new Set(seen.map(({ sequence, later, key }) => `${sequence} ${later} ${key}`));
      for (const one of all.values()) {
        const { bucket, sequence, key, version } = one;
        const isWithin = sequence > (from.get(bucket) ?? 0) && sequence <= (to.get(bucket) ?? 0);
        if (!isWithin || !isInRange(key, range) || version <= (read.get(key) ?? 0)) continue;
        if (!own.has(`${sequence} ${one.later} ${key}`))
          this.violated(`${name} lacks ${tell(one)}`, key);
      }
    }
  }

  /** Checks that each acknowledged write was delivered. */
  private checkAnswered(
    { name, seen, range, read, begunMs, wholeMs }: WatchedStretch,
    writes: readonly Call[],
  ): void {
    const own = new Set(seen.map(({ key, version, value }) => `${key} ${version} ${value}`));
    for (const call of writes) {
      const { outcome, result, invokedMs, completedMs, operation } = call;
      if (outcome !== 'ok' || result?.code !== Code.Ok) continue;
      if (invokedMs < begunMs || completedMs > wholeMs) continue;
      // A key that did not exist did not change.
      if (operation.kind === OperationKind.Delete && !result.found) continue;
      for (const { key, value } of call.changes) {
        if (!isInRange(key, range) || result.version <= (read.get(key) ?? 0)) continue;
        if (own.has(`${key} ${result.version} ${value}`)) continue;
        this.violated(`${name} lacks an answered write: ${call.describe()}`, key);
      }
    }
  }
}

/** Returns the positions of a watch by bucket. */
export function copyOf(
  positions: LogPositions,
  buckets: readonly BucketId[],
): Map<BucketId, Sequence> {
  return new Map(buckets.map((bucket) => [bucket, positions.sequenceOf(bucket)]));
}

function stateOf(value: string | null, version: Version): string {
  return value === null ? 'nothing' : `${value} of version ${version}`;
}

function tell({ bucket, sequence, key, version, value }: Seen): string {
  const what = value === null ? `${key} deleted` : `${key} = ${value}`;
  return `${what}, version ${version}, entry ${sequence} of bucket ${bucket}`;
}
