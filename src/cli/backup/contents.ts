import type { Revision } from '../../core/common/ordered.js';
import { isUserName } from '../../core/view/access.js';
import { liveNamespaces, type Namespace } from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import { nameProblem } from '../../core/view-leader/commands/namespace-commands.js';
import { asBuffer, WireError } from '../../wire/binary.js';
import { checkRanges } from '../../wire/check.js';
import { viewFromWire } from '../../wire/convert-view.js';
import type {
  BackupBlock,
  BackupEnd,
  BackupHeader,
  BackupHistory,
  BackupRecord,
} from '../../wire/gen/kvs/v1/backup.js';
import { View as WireView } from '../../wire/gen/kvs/v1/view.js';
import { badBackup, blocksOf } from './blocks.js';
import type { BackupSource } from './storage.js';

/** The latest time that a `Date` can have, in ms since 1970. */
const LAST_MS = 8.64e15;

/** A namespace of a backup. */
export interface SavedSpace {
  readonly space: Namespace;
  records: number;
  /** For an ordered namespace: the oldest revision that can be read. */
  oldest: Revision;
  /** False until the last part of an ordered namespace. */
  isWhole: boolean;
}

/** What a complete backup has. */
export interface Contents extends Omit<BackupHeader, 'view'>, Omit<BackupEnd, 'omitted'> {
  readonly view: View;
  /** By number, with `default`. */
  readonly spaces: ReadonlyMap<number, SavedSpace>;
  /** Ordered namespaces that were being restored during the backup. */
  readonly omitted: readonly Namespace[];
  /** End of the header that counts. Earlier bytes are of attempts that were given up. */
  readonly start: number;
  readonly bytes: number;
}

/** A record, or a present key of an ordered namespace with the id of its lease. */
export type SavedRecord = BackupRecord & { readonly lease?: string };

export function recordsIn({ page, history }: Partial<BackupBlock>): readonly SavedRecord[] {
  if (history === undefined) return page?.records ?? [];
  const { namespace, keys, changes } = history;
  return [...keys, ...changes.flatMap(({ versions }) => versions)].flatMap((one) => {
    if (!one.present || one.version === undefined) return [];
    const { key, value, lease } = one.version;
    return { namespace, key, value, ttlMs: 0, lease };
  });
}

/**
 * Reads a whole backup, checks it, and resolves to a summary. `onProgress` gets the bytes that were
 * read. Throws BAD_BACKUP or UnknownFormat.
 */
export async function verify(
  source: BackupSource,
  onProgress: (bytes: number) => void = () => undefined,
): Promise<Contents> {
  const { name } = source;
  let attempt!: ReturnType<typeof attemptOf>;
  let contents: Contents | null = null;
  for await (const { block, end: bytes } of blocksOf(source)) {
    if (contents !== null)
      throw badBackup(`${name} has unexpected data after the end of the backup`);
    const { header, history, end } = block;
    if (header !== undefined) attempt = attemptOf(name, header, bytes);
    const spaceOf = (number: number): SavedSpace => {
      const saved = attempt.spaces.get(number);
      if (saved === undefined)
        throw badBackup(`${name} is inconsistent: it has records of an unknown namespace`);
      return saved;
    };
    for (const { namespace } of recordsIn(block)) spaceOf(namespace).records += 1;
    if (history !== undefined) {
      noteHistory(spaceOf(history.namespace), history);
      // A revision raises the versions of its log, which other namespaces share.
      attempt.version = Math.max(attempt.version, history.oldest);
    }
    if (end !== undefined) {
      const omitted = end.omitted.map((number) => spaceOf(number).space);
      for (const { number } of omitted) attempt.spaces.delete(number);
      contents = { ...attempt, ...end, omitted, bytes };
    }
    onProgress(bytes);
  }
  if (contents === null)
    throw badBackup(`${name} is not complete: the backup was interrupted while it was written`);
  const spaces = Array.from(contents.spaces.values());
  const records = spaces.reduce((sum, one) => sum + one.records, 0);
  if (records === contents.records && spaces.every(({ isWhole }) => isWhole)) return contents;
  throw badBackup(`${name} is not complete: it has ${records} of ${contents.records} records`);
}

function attemptOf(name: string, header: BackupHeader, start: number) {
  const view = viewOf(name, header);
  if (!hasValidNames(header, view) || header.createdMs > LAST_MS) {
    throw badBackup(`${name} has an invalid backup header`);
  }
  const spaces = new Map<number, SavedSpace>();
  for (const space of liveNamespaces(view)) {
    spaces.set(space.number, { space, records: 0, oldest: 0, isWhole: !space.history });
  }
  return { ...header, view, spaces, start };
}

function viewOf(name: string, { view }: BackupHeader): View {
  try {
    if (view !== undefined) {
      checkRanges('View', asBuffer(WireView.encode(view).finish()));
      return viewFromWire(view);
    }
  } catch (error) {
    if (!(error instanceof WireError)) throw error;
  }
  throw badBackup(`${name} has no valid description of the cluster that was backed up`);
}

function hasValidNames({ build }: BackupHeader, view: View): boolean {
  const spaces = liveNamespaces(view).map(({ name }) => name);
  const users = Array.from(view.users.values());
  const bindings = users.flatMap(({ bound }) => bound ?? []);
  return (
    /^[!-~]*$/.test(build + view.clusterId) &&
    new Set(spaces).size === spaces.length &&
    [...spaces, ...bindings].every((name) => nameProblem(name) === '') &&
    users.every(({ name }) => isUserName(name))
  );
}

function noteHistory(saved: SavedSpace, { oldest, last }: BackupHistory): void {
  saved.oldest = oldest;
  saved.isWhole = last;
}
