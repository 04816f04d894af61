import type { Revision } from '../../core/common/ordered.js';
import type { KeyChange, KeysChanged, KeyWatchOptions } from '../types.js';
import type { OrderedNamespace } from '../ordered/ordered-namespace.js';
import { untilAnswered } from '../ordered/until.js';
import type { ChangedValue, WatchSelection } from '../ordered/ordered-types.js';

/** Watches an ordered namespace with the elements that `KvsClient.watch` has everywhere. */
export async function* watchOrdered(
  space: OrderedNamespace,
  selection: WatchSelection,
  { from, ...options }: KeyWatchOptions,
): AsyncGenerator<KeysChanged> {
  const { signal } = options;
  let isSnapshot = options.snapshot === true;
  try {
    if (!isSnapshot) {
      if (from !== undefined) options.after = space.tokens.revisionIn(from);
      options.after ??= await untilAnswered(() => space.revision(selection), signal);
      yield { changes: [], token: space.tokens.at(options.after) };
    }
    for await (const { revision, token, changes: values } of space.watch(selection, options)) {
      const changes = values.map((value) => changeOf(value, revision));
      if (isSnapshot) {
        if (changes.length > 0) yield { changes, token: '' };
        isSnapshot = token === '';
        if (!isSnapshot) yield { changes: [], token };
      } else yield { changes, token };
    }
  } catch (error) {
    if (signal?.aborted !== true) throw error;
  }
}

function changeOf(changed: ChangedValue, revision: Revision): KeyChange {
  const { key, previous } = changed;
  const change: KeyChange =
    'deleted' in changed
      ? { key, deleted: true, version: revision }
      : { key, value: changed.value, version: changed.modified };
  if (previous === undefined) return change;
  return { ...change, previous: { value: previous.value, version: previous.modified } };
}
