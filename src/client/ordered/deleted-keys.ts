import type { Key } from '../../core/common/ids.js';
import type { Result } from '../../core/common/operation.js';
import { type Change, type OrderedRequest, PLAIN_READ } from '../../core/common/ordered.js';
import { deletionOf, NO_RANGES } from '../../core/records/range-lists.js';

/** Keys in one page. A busy primary must read them from the history within one timeout. */
const PAGE_KEYS = 1024;

/**
 * Yields the deletions that `change.deleted` stands for, in pages, of which none is empty. They are
 * the keys that these ranges had before. Rejects like `ask`, with `COMPACTED` if the transaction is
 * not in the history any more, or with `wantsPrevious` the revision before it.
 */
export async function* deletedKeysOf(
  { revision, versions, deleted = NO_RANGES }: Change,
  wantsPrevious: boolean,
  ask: (request: OrderedRequest) => Promise<Pick<Result, 'ordered' | 'more'>>,
): AsyncGenerator<Change, void> {
  const listed = new Set(versions.map(({ key }) => key));
  const first = {
    ...PLAIN_READ,
    revision: revision - 1,
    limit: PAGE_KEYS,
    keysOnly: !wantsPrevious,
    ...(!wantsPrevious && { namesOnly: true }),
  };
  for (const { lease, ...range } of deleted) {
    let after: Key | undefined;
    do {
      const options = after === undefined ? first : { ...first, after };
      const { ordered, more } = await ask({ type: 'read', range, options });
      const page = ordered?.results[0]?.versions ?? [];
      after = more ? page.at(-1)?.key : undefined;
      const former = page.filter(
        (one) => !listed.has(one.key) && one.lease === (lease ?? one.lease),
      );
      if (former.length === 0) continue;
      const deletions = former.map(({ key }) => deletionOf(key, revision));
      yield { revision, versions: deletions, previous: wantsPrevious ? former : [] };
    } while (after !== undefined);
  }
}
