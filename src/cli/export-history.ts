import type { Bytes, KvsError } from '../client/index.js';
import type { DetailedEvent, DetailedNamespace } from '../client/internal.js';
import type { Session } from './session.js';
import { refuseUnlessOrdered } from './keys.js';
import { bytesField, printable } from './output.js';

/** A transaction, or a key that is older than the history. */
interface Exported extends Omit<DetailedEvent, 'token'> {
  readonly kind: 'change' | 'unchanged';
}

/** Prints every transaction that is kept, and then the keys that none of them changed. */
export async function exportHistory(session: Session, prefix: Bytes): Promise<void> {
  const { output, surroundings } = session;
  await session.withKeys(async ({ keys: space, isOrdered }) => {
    refuseUnlessOrdered(isOrdered, '--history', true);
    for await (const exported of historyOf(space, prefix, surroundings.interrupted)) {
      if (surroundings.interrupted.aborted) return;
      await output.write(output.json ? jsonOf(exported) : textOf(session, exported));
    }
  });
}

/** Ends with the transaction that was the newest one at the start. */
async function* historyOf(
  space: DetailedNamespace,
  prefix: Bytes,
  signal: AbortSignal,
): AsyncGenerator<Exported> {
  const newest = await space.revision();
  let oldest = 0;
  let hasBegun = false;
  while (oldest < newest) {
    try {
      const options = { after: oldest, previous: true, progressMs: 1, signal };
      for await (const { revision, changes } of await space.watch({ prefix }, options)) {
        if (revision <= newest && changes.length > 0) {
          hasBegun = true;
          yield { kind: 'change', revision, changes };
        }
        if (revision >= newest) break;
      }
      break;
    } catch (error) {
      if (hasBegun) throw error;
      oldest = oldestIn(error);
    }
  }
  if (oldest === 0) return;
  // These keys come last, because the oldest transactions may be removed at any moment.
  for await (const found of space.scan({ prefix }, { at: Math.max(oldest, newest) })) {
    if (found.version > oldest) continue;
    yield { kind: 'unchanged', revision: found.version, changes: [found] };
  }
}

/** Returns the oldest revision that `COMPACTED` names. Throws any other error. */
function oldestIn(error: unknown): number {
  const { oldestRevision } = error as Partial<KvsError>;
  if (!oldestRevision) throw error;
  return oldestRevision;
}

function jsonOf({ kind, revision, changes }: Exported): string {
  const fields = changes.map((change) => {
    const key = bytesField('key', change.key);
    const previous = change.previous && bytesField('previous', change.previous.value);
    if ('deleted' in change) return { type: 'delete', ...key, ...previous };
    const { value, created, writes, lease } = change;
    return {
      type: 'set',
      ...key,
      ...bytesField('value', value),
      ...previous,
      created: String(created),
      writes: String(writes),
      ...(lease !== 0 && { lease: String(lease) }),
    };
  });
  return `${JSON.stringify({ kind, version: String(revision), changes: fields })}\n`;
}

function textOf(session: Session, { revision, changes }: Exported): string {
  const lines = changes.map((change) => {
    const value = 'deleted' in change ? '(deleted)' : printable(change.value);
    return `${session.keyText(change.key)} ${value} ${revision}\n`;
  });
  return lines.join('');
}
