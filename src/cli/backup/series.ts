// The backups in a folder. Their names have the cluster, so that the backups of an empty
// replacement neither push out nor hide those of the cluster that was lost.
import { CommandError, Exit, failureOf } from '../exit-code.js';
import type { BackupFolder } from './storage.js';

const NAME = /^kvs-(.+)-(\d{4})(\d\d)(\d\dT\d\d)(\d\d)(\d\d\.\d{3}Z)\.kvs$/;
/**
 * Suffix of a file that marks the backup with the same name as incomplete. It is written before
 * that backup appears. The backup's own name cannot show this, because S3 needs it at the start.
 */
export const INCOMPLETE = '.incomplete';
/** An unfinished backup that has begun less than this time ago may still be running. */
const UNFINISHED_MS = 24 * 3_600_000;

interface NamedBackup {
  readonly file: string;
  readonly clusterId: string;
  readonly atMs: number;
}

interface ListedBackup extends NamedBackup {
  readonly isComplete: boolean;
}

/** Returns the name of a backup that begins at `atMs`. */
export function fileOf(clusterId: string, atMs: number): string {
  return `kvs-${clusterId}-${new Date(atMs).toISOString().replaceAll(/[-:]/g, '')}.kvs`;
}

/** Returns null for a name that `fileOf` does not make. */
function parse(file: string): NamedBackup | null {
  const [, clusterId = '', year, month, dayAndHour, minute, second] = NAME.exec(file) ?? [];
  const atMs = Date.parse(`${year}-${month}-${dayAndHour}:${minute}:${second}`);
  return clusterId === '' || Number.isNaN(atMs) ? null : { file, clusterId, atMs };
}

/** Returns the backups of a folder, the newest first. */
async function backupsIn(folder: BackupFolder): Promise<ListedBackup[]> {
  const files = new Set(await folder.list());
  return Array.from(files)
    .flatMap((file) => parse(file) ?? [])
    .map((one) => ({ ...one, isComplete: !files.has(one.file + INCOMPLETE) }))
    .toSorted((one, other) => other.atMs - one.atMs);
}

/** Returns the target of the newest backup. Throws if it is incomplete, or clusters differ. */
export async function newestIn(folder: BackupFolder): Promise<string> {
  const clusters = Map.groupBy(await backupsIn(folder), ({ clusterId }) => clusterId);
  const choices = Array.from(clusters.values()).flatMap((all) =>
    all[0]!.isComplete ? all[0]! : [all[0]!, ...all.filter((one) => one.isComplete).slice(0, 1)],
  );
  if (choices.length === 1 && choices[0]!.isComplete) return folder.name + choices[0]!.file;
  if (choices.length === 0) {
    const what = `${folder.name} has no backup with a name such as kvs-CLUSTER-TIME.kvs`;
    throw new CommandError(
      'FILE_NOT_FOUND',
      what,
      'name the backup file instead of its folder',
      Exit.Refused,
    );
  }
  const what =
    clusters.size > 1
      ? `${folder.name} has backups of ${clusters.size} clusters`
      : `the newest backup in ${folder.name} is incomplete`;
  const targets = choices.map(
    ({ file, isComplete }) => folder.name + file + (isComplete ? '' : ' (incomplete)'),
  );
  const hint =
    'name one backup file (`kvs-client backup verify` shows its contents); ' +
    'the newest of each cluster, and its newest complete one: ';
  throw new CommandError('AMBIGUOUS', what, hint + targets.join(' '), Exit.Refused);
}

/** Keeps `keep` complete backups of a cluster up to `file`, and removes all before these. */
export async function removeOlder(
  folder: BackupFolder,
  file: string,
  keep: number,
  note: (text: string) => void,
): Promise<void> {
  const { clusterId, atMs } = parse(file)!;
  const isBefore = (other: NamedBackup | null, ms: number): boolean =>
    other?.clusterId === clusterId && other.atMs < ms;
  try {
    const all = await backupsIn(folder);
    const older = all.filter((one) => one.isComplete && isBefore(one, atMs));
    const oldestKeptMs = [atMs, ...older.map((one) => one.atMs)][keep - 1] ?? -Infinity;
    for (const one of all.filter((other) => isBefore(other, oldestKeptMs)).toReversed()) {
      await folder.remove(one.file);
      if (!one.isComplete) await folder.remove(one.file + INCOMPLETE);
      note(`removed ${folder.name}${one.file}`);
    }
    await folder.removeUnfinished((name) => isBefore(parse(name), atMs - UNFINISHED_MS));
  } catch (error) {
    const { code, message, hint, exitCode } = failureOf(error);
    const what = `the backup is complete, but removing older ones failed: ${message}`;
    throw new CommandError(code, what, hint, exitCode);
  }
}
