// The backups in a folder. Their names have the cluster, so that the backups of an empty
// replacement neither push out nor hide those of the cluster that was lost.
import { CommandError, Exit, failureOf } from '../exit-code.js';
import type { BackupFolder } from './storage.js';

const NAME = /^kvs-(.+)-(\d{4})(\d\d)(\d\dT\d\d)(\d\d)(\d\d\.\d{3}Z)\.kvs$/;
/** An unfinished backup that has begun less than this time ago may still be running. */
const UNFINISHED_MS = 24 * 3_600_000;

interface NamedBackup {
  readonly file: string;
  readonly clusterId: string;
  readonly atMs: number;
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
async function backupsIn(folder: BackupFolder): Promise<NamedBackup[]> {
  const all = (await folder.list()).flatMap((file) => parse(file) ?? []);
  return all.toSorted((one, other) => other.atMs - one.atMs);
}

/** Returns the target of the newest backup. Throws unless all backups are of one cluster. */
export async function newestIn(folder: BackupFolder): Promise<string> {
  const newest = new Map<string, string>();
  for (const { clusterId, file } of await backupsIn(folder)) {
    if (!newest.has(clusterId)) newest.set(clusterId, folder.name + file);
  }
  const targets = Array.from(newest.values());
  if (targets.length === 1) return targets[0]!;
  if (targets.length === 0) {
    const what = `${folder.name} has no backup with a name such as kvs-CLUSTER-TIME.kvs`;
    throw new CommandError(
      'FILE_NOT_FOUND',
      what,
      'name the backup file instead of its folder',
      Exit.Refused,
    );
  }
  const what = `${folder.name} has backups of ${targets.length} clusters`;
  const hint =
    'name one backup file (`kvs-client backup verify` shows its contents); ' +
    'the newest of each cluster: ';
  throw new CommandError('AMBIGUOUS', what, hint + targets.join(' '), Exit.Refused);
}

/** Removes the backups of a cluster before its good backup `file`, except for `keep` - 1. */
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
    const older = (await backupsIn(folder)).filter((one) => isBefore(one, atMs));
    for (const one of older.slice(keep - 1).toReversed()) {
      await folder.remove(one.file);
      note(`removed ${folder.name}${one.file}`);
    }
    await folder.removeUnfinished((name) => isBefore(parse(name), atMs - UNFINISHED_MS));
  } catch (error) {
    const { code, message, hint, exitCode } = failureOf(error);
    const what = `the backup is complete, but removing older ones failed: ${message}`;
    throw new CommandError(code, what, hint, exitCode);
  }
}
