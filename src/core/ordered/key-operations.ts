import { Code } from '../common/codes.js';
import { met } from '../common/condition.js';
import type { Key } from '../common/ids.js';
import { ConditionKind, type Operation, Result } from '../common/operation.js';
import { OperationKind, Gate } from '../common/operation-kinds.js';
import {
  answerAt,
  type KeyVersion,
  type LeaseId,
  only,
  type OrderedAnswer,
  type Revision,
  type Space,
} from '../common/ordered.js';
import type { DedupResult } from '../protocol/messages.js';
import type { HostWith } from '../protocol/server-context.js';
import type { FormerVersions } from './former-versions.js';
import type { LeaseQueries } from './leases/lease-queries.js';
import type { OrderedLog } from './ordered-log.js';
import { RESERVED } from './read-sets.js';
import { type Former, keyWithin, newestRow, valueRow } from './rows.js';
import type { SpaceWriter } from './space-writer.js';

const NO_BYTES = new Uint8Array(0);

/**
 * Reads and writes of single keys in an ordered namespace. They are the most frequent requests, so
 * they take a fast path instead of being converted to transactions. The version of a value is the
 * revision that wrote it.
 */
export class KeyOperations {
  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: HostWith<'requests' | 'parking'>,
    private readonly former: FormerVersions,
    private readonly leases: Pick<LeaseQueries, 'timeLeft' | 'awaitsExpired'>,
  ) {}

  get(request: number, operation: Operation, space: Space): void {
    const key = keyWithin(space.prefix, operation.key);
    if (this.leases.awaitsExpired(request, operation, space, key)) return;
    const version = this.spaces.rows.peek(space, key, true);
    if (version === undefined) {
      this.host.requests.answer(request, Result.from(this.host, space.bucket));
      return;
    }
    const { lease } = version;
    const ttlMs = lease === 0 ? 0 : this.leases.timeLeft(space, lease);
    // `peek` returns the store's own buffer, which `timeLeft` may have overwritten. So a key with a
    // lease is read again.
    const valid = lease === 0 ? version : this.spaces.rows.peek(space, key, true)!;
    const value = operation.keysOnly ? NO_BYTES : valid.value;
    const result = Result.read(this.host, space.bucket, value, version.modified);
    result.ttlMs = ttlMs;
    result.lineage = version;
    this.host.requests.answer(request, result);
  }

  /** Executes a set or a delete. */
  write(request: number, operation: Operation, space: Space): void {
    const { host, log, spaces } = this;
    const key = keyWithin(space.prefix, operation.key);
    if (spaces.readSets.isReserved(space, request, () => [only(key)])) {
      host.parking.add(request, operation, log.id, Code.Unavailable, RESERVED, space.prefix);
      return;
    }
    if (this.leases.awaitsExpired(request, operation, space, key)) return;
    const { revision, rangeTombstone } = spaces.rows.stateOf(space, false);
    if (rangeTombstone !== null) spaces.sweep(space, [key]);
    const condition = this.conditionOf(operation, space, key);
    const name = newestRow(key);
    const former = spaces.rows.formerOf(space, name);
    const exists = former !== null && former.created > 0;
    const current = { exists, version: exists ? former.revision : 0, sequence: 0 };
    if (!met(condition, operation.ifVersion, current)) {
      this.refuse(request, operation, space, current.version);
      return;
    }
    // Even a delete of an absent key is logged. That records its result, so that a late retry
    // cannot delete a value that is written later (D4).
    const isSet = operation.kind === OperationKind.Set;
    const value = isSet ? (operation.value ?? NO_BYTES) : null;
    const entry =
      isSet || exists
        ? spaces.write(
            operation,
            space,
            [versionAfter(former, key, value, revision + 1)],
            {},
            [],
            former,
          )
        : spaces.logRows(operation, space, [], answerAt(revision));
    log.awaits(entry.sequence, request, operation, 'written');
  }

  /**
   * Returns the condition to check. `IfMissing` means "write if the key is absent or its value is
   * damaged beyond repair". So it becomes `None` for such a value, and `IfAbsent` otherwise.
   */
  private conditionOf({ condition }: Operation, space: Space, key: Key): ConditionKind {
    if (condition !== ConditionKind.IfMissing) return condition;
    const { rows } = this.spaces;
    const { apartBytes = 0, revision = 0 } = rows.formerOf(space, newestRow(key)) ?? {};
    if (apartBytes === 0) return ConditionKind.IfAbsent;
    if (rows.isLost(space, valueRow(key, revision))) return ConditionKind.None;
    // The result is unused: this read throws if the value is damaged. The check of the condition
    // would not notice that, because it does not load a large value.
    rows.newest(space, valueRow(key, revision));
    return ConditionKind.IfAbsent;
  }

  /** Returns the answer to a write whose entry is committed. */
  written(
    { kind }: Operation,
    space: Space,
    { revision }: OrderedAnswer,
    previous: Revision,
    hasChanged: boolean,
  ): Result {
    const isDeleted = kind === OperationKind.Delete && hasChanged;
    return this.resultOf(space, Code.Ok, isDeleted, revision, previous);
  }

  /** Returns the answer that the first attempt of a logged write got (D4). */
  recalled(
    operation: Operation,
    space: Space,
    { revision, committed: hasChanged }: DedupResult,
  ): Result {
    // Looks up the version that the write replaced. Reports 0 if the history no longer has it.
    const key = keyWithin(space.prefix, operation.key);
    const before = hasChanged
      ? this.former.at(space, key, revision - 1, undefined, true)
      : undefined;
    const previous = before?.modified ?? 0;
    const isDeleted = operation.kind === OperationKind.Delete && hasChanged;
    return this.resultOf(space, Code.Ok, isDeleted, revision, previous);
  }

  /**
   * Refuses a write whose condition failed. If the key's version comes from an uncommitted entry,
   * the refusal is sent when that entry commits.
   */
  private refuse(request: number, operation: Operation, space: Space, version: number): void {
    const { log, host, spaces } = this;
    const why =
      operation.condition === ConditionKind.IfAbsent
        ? 'the key exists'
        : `the key's version is ${version}, not ${operation.ifVersion}`;
    const result = this.resultOf(space, Code.ConditionNotMet, false, version, 0, why);
    const pending = spaces.rows.pendingAt(space, newestRow(keyWithin(space.prefix, operation.key)));
    if (pending > 0) log.awaits(pending, request, operation, result);
    else if (log.passes(Gate.Lease, request, operation)) host.requests.answer(request, result);
  }

  private resultOf(
    { bucket }: Space,
    code: Code,
    found: boolean,
    version: number,
    previous: number,
    detail = '',
  ): Result {
    const result = Result.from(this.host, bucket, code);
    result.found = found;
    result.version = version;
    result.previous = previous;
    result.detail = detail;
    return result;
  }
}

/**
 * Returns the version that a write creates at revision `modified`. A null `value` deletes the key.
 * `before` is the previous version, or null if the history has none.
 */
export function versionAfter(
  before: Pick<Former, 'created' | 'writes'> | null,
  key: Key,
  value: Uint8Array | null,
  modified: number,
  lease: LeaseId = 0,
): KeyVersion {
  if (value === null) return { key, value, created: 0, modified, writes: 0, lease: 0 };
  const { created, writes } = before ?? { created: 0, writes: 0 };
  return { key, value, created: created || modified, modified, writes: writes + 1, lease };
}
