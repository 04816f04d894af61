import type { Key } from '../../core/common/ids.js';
import type { Result } from '../../core/common/operation.js';
import type { Change } from '../../core/common/ordered.js';
import { asBuffer, fromBinary } from '../../wire/binary.js';
import { recordOf } from '../../wire/received-step.js';
import type { ChangedValue, OrderedValue, ResumableChange, WrittenKey } from './ordered-types.js';

/** Returns the value of a key from the answer to a get, or null. */
export function valueIn(result: Result, name: Key): OrderedValue | null {
  const { found, value, version: modified, lineage } = result;
  if (!found || lineage === null) return null;
  const { created, writes, lease } = lineage;
  const key = fromBinary(name);
  return { key, value: asBuffer(value), created, modified, writes, lease };
}

/** Converts the answer to a set or a delete. */
export function writtenKey({ version: revision, previous }: Result): WrittenKey {
  return { revision, previous };
}

export function watchedChange(
  { revision, versions, previous = [] }: Change,
  token: string,
): ResumableChange {
  const replaced = new Map(previous.map((version) => [version.key, recordOf(version)]));
  const changes = versions.map((version): ChangedValue => {
    const { key, value } = version;
    const before = replaced.get(key);
    const now =
      value === null
        ? { key: Buffer.from(key, 'latin1'), deleted: true as const }
        : recordOf(version);
    return before === undefined ? now : { ...now, previous: before };
  });
  return { revision, changes, token };
}
