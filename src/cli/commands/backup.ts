import process from 'node:process';

import { type Command, Option } from 'commander';

import type { KvsClient } from '../../client/index.js';
import { internals } from '../../client/internal.js';
import type { Backup, BackupCallbacks } from '../backup/backup.js';
import type { Contents } from '../backup/contents.js';
import type { BackupKey } from '../backup/encryption.js';
import type { Restore } from '../backup/restore.js';
import type { RestoreOptions } from '../backup/restore-plan.js';
import { fileOf, INCOMPLETE, removeOlder } from '../backup/series.js';
import { ABORT_MS, type BackupSink, type BackupSource, withCopy } from '../backup/storage.js';
import { folderAt, sinkAt, sourceAt, type TargetContext } from '../backup/targets.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';
import { wholeNumber } from '../options.js';
import { count, plural, size } from '../output.js';
import { clearProgress, Progress } from '../client/progress.js';
import type { Session } from '../client/session.js';

const SOURCE = 'a file, s3://BUCKET/KEY, - for standard input, or a folder for its newest backup';
/** Paths that mean `-`. As named pipes they would get the result line after the backup. */
const STANDARD_OUTPUT = /^\/(?:dev\/stdout|(?:dev|proc\/self)\/fd\/1)$/;

/** Adds `backup`, `backup verify`, `backup keygen` and `restore`. */
export function addBackupCommands(program: Command, session: Session): void {
  const backup = program
    .command('backup')
    .description(
      'save the cluster as it is at one instant: records, namespaces, settings and users',
    )
    .argument(
      '<target>',
      'a new file, s3://BUCKET/KEY, - for standard output, or a folder: a directory or ' +
        's3://BUCKET/PREFIX/, in which the backup gets a name with the time',
    )
    .option(
      '--keep <n>',
      'after a good backup, keep only this number of good backups of the cluster in the folder',
      wholeNumber(1, 1_000_000),
    )
    .addHelpText(
      'after',
      '\nExamples:\n  $ kvs-client backup monday.kvs\n' +
        '  $ kvs-client backup s3://backups/kvs/ --keep 14 --backup-key-file backup.key',
    )
    .action((target: string, { keep }: { keep?: number }) => {
      return backUp(session, STANDARD_OUTPUT.test(target) ? '-' : target, keep);
    });
  backup
    .command('keygen')
    .description('make a key for --backup-key-file; needs no cluster')
    .argument('<file>', 'a new file')
    .addHelpText('after', '\nExample:\n  $ kvs-client backup keygen backup.key')
    .action(async (file: string) => {
      (await import('../backup/encryption.js')).createKey(file);
      const advice =
        'keep a copy of this key apart from the backups, which cannot be restored without it';
      await session.output.result({ file }, `wrote ${file}; ${advice}`);
    });
  backup
    .command('verify')
    .description('check a backup and show what it has; needs no cluster')
    .argument('<backup>', SOURCE)
    .addHelpText('after', '\nExample:\n  $ kvs-client backup verify monday.kvs')
    .action(async (target: string) => {
      const key = await keyOf(session);
      const source = await sourceAt(target, contextOf(session));
      return verify(session, key?.decrypting(source) ?? source);
    });
  addRestoreCommand(program, session);
}

function addRestoreCommand(program: Command, session: Session): void {
  program
    .command('restore')
    .description('write a backup into a cluster; with --namespace only that namespace')
    .argument('<backup>', SOURCE)
    .addOption(
      new Option(
        '--existing <what>',
        'keep or replace what the cluster already has; required if it has records',
      ).choices(['keep', 'replace']),
    )
    .option('--as <name>', 'new name for the namespace of --namespace')
    .option(
      '--with-users',
      'accept the users that `backup verify` lists, and in a new cluster also the settings',
    )
    .option('--with-versions', 'accept versions that are ahead of the clock, for the whole cluster')
    .option('--with-replicas', 'accept numbers of replicas that add buckets to a cluster in use')
    .addHelpText(
      'after',
      '\nExamples:\n  $ kvs-client restore s3://backups/kvs/ --backup-key-file backup.key\n' +
        '  $ kvs-client restore monday.kvs --namespace orders --as orders-monday',
    )
    .action(async (target: string, options: RestoreOptions) => {
      // A default for other commands must not reduce a restore to one namespace.
      const isNamed = program.getOptionValueSource('namespace') === 'cli';
      const namespace = isNamed ? session.namespace : undefined;
      if (options.as !== undefined && !isNamed) {
        throw CommandError.usage(
          '--as requires --namespace',
          'add --namespace to say which namespace of the backup gets the new name',
        );
      }
      const key = await keyOf(session);
      const source = await sourceAt(target, contextOf(session));
      // The temporary copy stays encrypted.
      const use = (stored: BackupSource): Promise<void> =>
        restore(session, key?.decrypting(stored) ?? stored, { ...options, namespace });
      return source.isRepeatable ? use(source) : withCopy(source, use);
    });
}

async function keyOf({ backupKeyFile }: Session): Promise<BackupKey | null> {
  if (backupKeyFile === undefined) return null;
  return (await import('../backup/encryption.js')).BackupKey.read(backupKeyFile);
}

function secondsSince(startMs: number): number {
  return Number(((performance.now() - startMs) / 1000).toFixed(3));
}

function contextOf({ surroundings, output }: Session): TargetContext {
  const { stdin, stdout, stderr } = surroundings;
  const note = (text: string): void => {
    clearProgress(stderr);
    output.note(text);
  };
  return { stdin, stdout, note };
}

function callbacksOf(session: Session, progress: Progress, text: () => string): BackupCallbacks {
  return {
    interrupted: session.surroundings.interrupted,
    onProgress: () => progress.update(text),
    note(sentence) {
      progress.end();
      session.output.note(session.advice(sentence));
    },
  };
}

function noteDamage({ output }: Session, places: number): void {
  if (places === 0) return;
  const what = `the backup lacks records in ${plural(places, 'place')}`;
  output.note(`${what}, where every copy in the cluster is damaged`);
}

async function backUp(session: Session, target: string, keep?: number): Promise<void> {
  const key = await keyOf(session);
  const context = contextOf(session);
  const folder = await folderAt(target, context);
  if (folder === null && keep !== undefined) {
    throw CommandError.usage('--keep needs a folder', 'name a directory, or s3://BUCKET/PREFIX/');
  }
  const client = await session.connect();
  const file = fileOf((await internals(client).view()).clusterId, Date.now());
  const stored = await sinkAt(folder === null ? target : folder.name + file, context);
  const sink = key?.encrypting(stored) ?? stored;
  const startMs = performance.now();
  const mark = folder === null ? undefined : () => markIncomplete(folder.name + file, context);
  const backup = await save(session, client, sink, mark);
  const { records, bytes, damaged, omitted, takenMs } = backup;
  const seconds = secondsSince(startMs);
  noteDamage(session, damaged);
  const output = target === '-' ? session.output.toStderr() : session.output;
  await output.result(
    { file: sink.name, records, bytes, seconds, damaged, omitted: omitted.length },
    `wrote ${amountOf({ records, bytes })} into ${sink.name} in ${seconds.toFixed(1)} s`,
  );
  if (!backup.isComplete) {
    session.exitCode = Exit.Refused;
    return;
  }
  await internals(client)
    .recordBackup(Math.max(0, Date.now() - takenMs))
    .catch((error: unknown) => {
      output.note(
        'the backup is complete, but `kvs-client status` may not show it: ' +
          failureOf(error).message,
      );
    });
  if (folder !== null && keep !== undefined) await removeOlder(folder, file, keep, context.note);
}

async function markIncomplete(target: string, context: TargetContext): Promise<void> {
  const sink = await sinkAt(target + INCOMPLETE, context);
  try {
    await sink.write(Buffer.from('`kvs-client backup verify` shows what this backup lacks.\n'));
    await sink.commit();
  } catch (error) {
    await sink.abort();
    throw error;
  }
}

function amountOf({ records, bytes }: Pick<Backup, 'records' | 'bytes'>): string {
  return `${plural(records, 'record')}, ${size(bytes)}`;
}

/** Makes SIGTERM, with which systemd and Kubernetes stop a job, act as Ctrl-C. */
function interrupt(): void {
  process.kill(process.pid, 'SIGINT');
}

/** Resolves when the sink has the whole backup. Aborts it otherwise. */
async function save(
  session: Session,
  client: KvsClient,
  sink: BackupSink,
  onIncomplete?: () => Promise<void>,
): Promise<Backup> {
  const { stderr, interrupted } = session.surroundings;
  const progress = new Progress(stderr, 'backup:');
  // The command may not get the time to exit by itself.
  const abort = (): void => void sink.abort();
  interrupted.addEventListener('abort', abort);
  process.once('SIGTERM', interrupt);
  session.shutdownMs = ABORT_MS;
  try {
    const saving = await import('../backup/backup.js');
    const callbacks = callbacksOf(session, progress, () => amountOf(backup));
    const backup: Backup = new saving.Backup(client, sink, callbacks);
    await backup.run(onIncomplete).finally(() => progress.end());
    return backup;
  } catch (error) {
    await sink.abort();
    throw error;
  } finally {
    interrupted.removeEventListener('abort', abort);
    process.off('SIGTERM', interrupt);
  }
}

async function contentsOf({ surroundings }: Session, source: BackupSource): Promise<Contents> {
  const checking = await import('../backup/contents.js');
  const progress = new Progress(surroundings.stderr, 'checking:');
  const onProgress = (bytes: number): void => {
    surroundings.interrupted.throwIfAborted();
    progress.update(() => size(bytes));
  };
  return checking.verify(source, onProgress).finally(() => progress.end());
}

async function verify(session: Session, source: BackupSource): Promise<void> {
  const { kindOf, userLine } = await import('../backup/restore-plan.js');
  const contents = await contentsOf(session, source);
  const { format, build, view, records, bytes, damaged } = contents;
  const created = new Date(contents.createdMs).toISOString();
  const namespaces = Array.from(contents.spaces.values(), (saved) => {
    return { name: saved.space.name, kind: kindOf(saved.space), records: saved.records };
  });
  noteGaps(session, contents);
  const omitted = contents.omitted.length;
  const isComplete = damaged + omitted === 0;
  if (!isComplete) session.exitCode = Exit.Refused;
  const users = view.users.size;
  const access = Array.from(view.users.values(), (user) => userLine(user, view));
  const authenticated = source.isAuthenticated === true;
  const own = { file: source.name, format, build, cluster_id: view.clusterId, created };
  const lines = [
    `${source.name} is ${isComplete ? 'complete' : 'incomplete'}: ${plural(records, 'record')}, ` +
      `${plural(users, 'user')}, ${size(bytes)}`,
    `cluster ${view.clusterId} at ${created}; format ${format}, written by kvs ${build}`,
    authenticated ? 'encrypted, and authenticated by the key' : 'not encrypted or authenticated',
    ...namespaces.map(
      (one) => `namespace ${one.name}: ${one.kind}, ${plural(one.records, 'record')}`,
    ),
    ...access,
  ];
  await session.output.result(
    { ...own, records, bytes, users, namespaces, damaged, omitted, authenticated, access },
    lines.join('\n'),
  );
}

function noteGaps(session: Session, { damaged, omitted }: Contents): void {
  noteDamage(session, damaged);
  for (const { name } of omitted) {
    session.output.note(
      `the backup lacks namespace ${name}, which was being restored when the backup was made`,
    );
  }
}

async function restore(
  session: Session,
  source: BackupSource,
  options: RestoreOptions,
): Promise<void> {
  const restoring = await import('../backup/restore.js');
  const contents = await contentsOf(session, source);
  // The name of a file is not authenticated, so an old backup may have that of a new one.
  const created = new Date(contents.createdMs).toISOString();
  if (source.isAuthenticated === true) {
    session.output.note(`authenticated: cluster ${contents.view.clusterId} at ${created}`);
  }
  noteGaps(session, contents);
  await session.attach(() => restoring.checkForNewStore(contents, options, source));
  const client = await session.connect();
  const startMs = performance.now();
  const progress = new Progress(session.surroundings.stderr, 'restore:');
  const text = (): string => {
    const total = run.targets.reduce((sum, { saved }) => sum + saved.records, 0);
    return `${count(run.records + run.kept)} of ${count(total)} records${historyText(run)}`;
  };
  const run: Restore = new restoring.Restore(
    client,
    contents,
    options,
    callbacksOf(session, progress, text),
  );
  const { interrupted } = session.surroundings;
  const again = (): string => `run it again with ${run.resumeWith.join(' ')} to resume`;
  try {
    await session.untilInterrupted(run.run(source)).finally(() => progress.end());
  } catch (error) {
    if (!run.hasBegun) throw error;
    const { code, message, hint } = failureOf(error);
    const first = ['QUOTA_EXCEEDED', 'DISK_FULL', 'NAMESPACE'].includes(code) ? `${hint}; ` : '';
    const next = `what was restored until then stays; ${first}${again()}`;
    if (!interrupted.aborted) throw new CommandError(code, message, next, Exit.Unknown);
  }
  if (interrupted.aborted) {
    session.output.note(`the restore was interrupted, and may have written more; ${again()}`);
  }
  const { records, bytes, kept, expired, transactions, users } = run;
  const seconds = secondsSince(startMs);
  await session.output.result(
    {
      records,
      bytes,
      seconds,
      kept,
      expired,
      transactions,
      users,
      users_left_out: run.usersLeftOut,
    },
    `wrote ${plural(records, 'record')}, ${size(bytes)}${historyText(run)} and ` +
      `${plural(users, 'user')} in ${seconds.toFixed(1)} s; ` +
      `${count(kept)} were there already, ${count(expired)} had expired`,
  );
}

function historyText({ transactions }: Restore): string {
  return transactions > 0 ? `, a history of ${plural(transactions, 'transaction')}` : '';
}
