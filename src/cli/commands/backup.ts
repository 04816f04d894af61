import { type Command, Option } from 'commander';

import type { BackupCallbacks } from '../backup/backup.js';
import type { Contents } from '../backup/contents.js';
import type { Restore } from '../backup/restore.js';
import type { RestoreOptions } from '../backup/restore-plan.js';
import { type BackupSource, sinkAt, sourceAt, withCopy } from '../backup/storage.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';
import { count, plural, size } from '../output.js';
import { Progress } from '../progress.js';
import type { Session } from '../session.js';

/** Adds `backup`, `backup verify` and `restore`. */
export function addBackupCommands(program: Command, session: Session): void {
  program
    .command('backup')
    .description(
      'save the cluster as it is at one instant: records, namespaces, settings and users',
    )
    .argument('<file>', 'a new file')
    .addHelpText('after', '\nExample:\n  $ kvs-client backup monday.kvs')
    .action((file: string) => backUp(session, file))
    .command('verify')
    .description('check a backup and show what it has; needs no cluster')
    .argument('<file>', 'a file that `backup` wrote')
    .addHelpText('after', '\nExample:\n  $ kvs-client backup verify monday.kvs')
    .action((file: string) => verify(session, sourceAt(file)));
  program
    .command('restore')
    .description('write a backup into a cluster; with --namespace only that namespace')
    .argument('<file>', 'a file that `backup` wrote')
    .addOption(
      new Option(
        '--existing <what>',
        'keep or replace what the cluster already has; required if it has records',
      ).choices(['keep', 'replace']),
    )
    .option('--as <name>', 'new name for the namespace of --namespace')
    .addHelpText(
      'after',
      '\nExamples:\n  $ kvs-client restore monday.kvs\n' +
        '  $ kvs-client restore monday.kvs --namespace orders --as orders-monday',
    )
    .action((file: string, options: RestoreOptions) => {
      // A default for other commands must not reduce a restore to one namespace.
      const isNamed = program.getOptionValueSource('namespace') === 'cli';
      const namespace = isNamed ? session.namespace : undefined;
      if (options.as !== undefined && !isNamed) {
        throw CommandError.usage('--as goes with --namespace', 'name the namespace of the backup');
      }
      return restore(session, sourceAt(file), { ...options, namespace });
    });
}

function secondsSince(startMs: number): number {
  return Number(((performance.now() - startMs) / 1000).toFixed(3));
}

function callbacksOf(session: Session, progress: Progress, text: () => string): BackupCallbacks {
  return {
    interrupted: session.surroundings.interrupted,
    onProgress: () => progress.update(text),
    note(sentence) {
      progress.end();
      session.output.note(sentence);
    },
  };
}

function noteDamage({ output }: Session, places: number): void {
  if (places === 0) return;
  const what = `the backup lacks records in ${plural(places, 'place')}`;
  output.note(`${what}, because the only copy of a record is damaged`);
}

async function backUp(session: Session, target: string): Promise<void> {
  const { Backup } = await import('../backup/backup.js');
  const sink = await sinkAt(target);
  const progress = new Progress(session.surroundings.stderr, 'backup:');
  // The command may not get the time to end by itself.
  const abort = (): void => void sink.abort();
  session.surroundings.interrupted.addEventListener('abort', abort);
  try {
    await session.withClient(async (client) => {
      const startMs = performance.now();
      const text = (): string => `${plural(backup.records, 'record')}, ${size(backup.bytes)}`;
      const backup: InstanceType<typeof Backup> = new Backup(
        client,
        sink,
        callbacksOf(session, progress, text),
      );
      await backup.run().finally(() => progress.end());
      const { records, bytes, damaged } = backup;
      const seconds = secondsSince(startMs);
      noteDamage(session, damaged);
      if (damaged > 0) session.exitCode = Exit.Refused;
      await session.output.result(
        { file: sink.name, records, bytes, seconds, damaged },
        `wrote ${text()} into ${sink.name} in ${seconds.toFixed(1)} s`,
      );
    });
  } catch (error) {
    await sink.abort();
    throw error;
  } finally {
    session.surroundings.interrupted.removeEventListener('abort', abort);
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
  const { kindOf } = await import('../backup/restore-plan.js');
  const contents = await contentsOf(session, source);
  const { format, build, view, records, bytes, damaged } = contents;
  const created = new Date(contents.createdMs).toISOString();
  const namespaces = Array.from(contents.spaces.values(), (saved) => {
    return { name: saved.space.name, kind: kindOf(saved.space), records: saved.records };
  });
  noteGaps(session, contents);
  if (damaged > 0) session.exitCode = Exit.Refused;
  const users = view.users.size;
  const own = { file: source.name, format, build, cluster_id: view.clusterId, created };
  const lines = [
    `${source.name} is complete: ${plural(records, 'record')}, ${plural(users, 'user')}, ` +
      size(bytes),
    `cluster ${view.clusterId} at ${created}; format ${format}, written by kvs ${build}`,
    ...namespaces.map(
      (one) => `namespace ${one.name}: ${one.kind}, ${plural(one.records, 'record')}`,
    ),
  ];
  await session.output.result(
    { ...own, records, bytes, users, namespaces, damaged },
    lines.join('\n'),
  );
}

function noteGaps(session: Session, { damaged, omitted }: Contents): void {
  noteDamage(session, damaged);
  for (const { name } of omitted) {
    session.output.note(`the backup lacks namespace ${name}, which was being restored`);
  }
}

async function restore(
  session: Session,
  source: BackupSource,
  options: RestoreOptions,
): Promise<void> {
  if (!source.isRepeatable) return withCopy(source, (copy) => restore(session, copy, options));
  const restoring = await import('../backup/restore.js');
  const contents = await contentsOf(session, source);
  noteGaps(session, contents);
  await session.withClient(async (client) => {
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
    try {
      await run.run(source).finally(() => progress.end());
    } catch (error) {
      if (!run.hasBegun) throw error;
      const again = `run it again with --existing ${options.existing ?? 'keep'} to resume`;
      if (session.surroundings.interrupted.aborted) session.output.note(again);
      const { code, message } = failureOf(error);
      throw new CommandError(code, message, `what was written stays; ${again}`, Exit.Unknown);
    }
    const { records, bytes, kept, expired, transactions, users } = run;
    const seconds = secondsSince(startMs);
    await session.output.result(
      { records, bytes, seconds, kept, expired, transactions, users },
      `wrote ${plural(records, 'record')}, ${size(bytes)}${historyText(run)} and ` +
        `${plural(users, 'user')} in ${seconds.toFixed(1)} s; ` +
        `${count(kept)} were there already, ${count(expired)} had expired`,
    );
  });
}

function historyText({ transactions }: Restore): string {
  return transactions > 0 ? `, a history of ${plural(transactions, 'transaction')}` : '';
}
