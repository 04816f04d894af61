import { statSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';

import { type Command, Option } from 'commander';

import type { KvsClient } from '../../client/index.js';
import { internals } from '../../client/internal.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';
import { count, plural, size } from '../output.js';
import { keysIn } from '../keys.js';
import { Progress } from '../progress.js';
import type { Existing, Restore } from '../files/restore.js';
import type { Session } from '../session.js';

/** Adds `backup` and `restore`. */
export function addBackupCommands(program: Command, session: Session): void {
  program
    .command('backup')
    .description('write all records of the cluster to a file, or continue an interrupted backup')
    .argument('<file>', 'a new file, or the file of an interrupted backup')
    .addHelpText('after', '\nExample:\n  $ kvs-client backup monday.kvs')
    .action((file: string) => backUp(session, pathOf(file)));
  program
    .command('restore')
    .description('write the records of a backup into a cluster')
    .argument('<file>', 'a file that `backup` wrote')
    .addOption(
      new Option(
        '--existing <what>',
        'keep or replace records that the cluster already has; required if it has any',
      ).choices(['keep', 'replace']),
    )
    .addHelpText('after', '\nExample:\n  $ kvs-client restore monday.kvs')
    .action((file: string, options: { readonly existing?: Existing }) =>
      restore(session, pathOf(file), options.existing),
    );
}

/** Both commands read what they have to read again, so they need a file. */
function pathOf(file: string): string {
  const [scheme] = /^[a-z][a-z\d+.-]*:\/\//i.exec(file) ?? [];
  if (scheme !== undefined) {
    const hint = 'name a local file, and copy it with another tool';
    throw CommandError.usage(`${scheme} is not supported`, hint);
  }
  const found = statSync(file, { throwIfNoEntry: false });
  const isStream = found !== undefined && !found.isFile() && !found.isDirectory();
  if (file !== '-' && !isStream) return file;
  const hint = isStream ? 'name a file' : 'write ./- for a file of that name';
  throw CommandError.usage('a backup is a file, not a stream', hint);
}

/** Only a cluster with certificates has users. */
function noteUsers({ output, target }: Session): void {
  if (target.certsDir === undefined) return;
  output.note('a backup has no users, permissions or tokens: create them again after a restore');
}

function secondsSince(startMs: number): number {
  return Number(((performance.now() - startMs) / 1000).toFixed(3));
}

async function backUp(session: Session, path: string): Promise<void> {
  const { output, surroundings } = session;
  const { stderr, interrupted } = surroundings;
  const { Backup } = await import('../files/backup.js');
  await session.withClient(async (client) => {
    const startMs = performance.now();
    const progress = new Progress(stderr, 'backup:');
    const onRecords = (): void => {
      progress.update(() => `${plural(backup.records, 'record')}, ${size(backup.bytes)}`);
    };
    const backup = await Backup.open(path, client, onRecords, interrupted);
    const before = backup.records;
    if (before > 0) output.note(`${path} has ${plural(before, 'record')} already: resuming`);
    const goOn = `what was read is in ${path}; run the same command again to resume`;
    try {
      if (!(await backup.run())) {
        output.note(goOn);
        return;
      }
    } catch (error) {
      const { code, message, exitCode } = failureOf(error);
      throw new CommandError(code, message, goOn, exitCode);
    } finally {
      progress.end();
      await backup.close();
    }
    const { records, bytes, damaged } = backup;
    const seconds = secondsSince(startMs);
    if (damaged > 0) {
      session.exitCode = Exit.Refused;
      output.note(
        `records are missing in ${plural(damaged, 'place')}: the only copy of one is damaged; ` +
          '`kvs-client status` names them',
      );
    }
    noteUsers(session);
    await output.result(
      { file: path, records, bytes, seconds, damaged },
      `wrote ${plural(records, 'record')}, ${size(bytes)} into ${path} in ${seconds.toFixed(1)} s`,
    );
  });
}

async function restore(
  session: Session,
  path: string,
  existing: Existing | undefined,
): Promise<void> {
  const { surroundings } = session;
  const restoring = await import('../files/restore.js');
  const file = await open(path);
  try {
    const contents = await restoring.verify(file);
    await session.withClient(async (client) => {
      if (existing === undefined) await refuseUnlessEmpty(client);
      const startMs = performance.now();
      const progress = new Progress(surroundings.stderr, 'restore:');
      const total = count(contents.records);
      const told = (): string =>
        `${count(run.records + run.kept)} of ${total} records${historyText(run)}`;
      const onRecord = (): void => progress.update(told);
      const run = new restoring.Restore(
        client,
        existing ?? 'keep',
        contents,
        onRecord,
        surroundings.interrupted,
      );
      await run.prepare(contents.namespaces);
      for (const note of run.notes.splice(0)) session.output.note(note);
      await tellRestore(session, run, file, startMs, progress);
    });
  } finally {
    await file.close();
  }
}

/** Refuses a cluster with records, so that newer ones are not replaced or mixed with old ones. */
async function refuseUnlessEmpty(client: KvsClient): Promise<void> {
  const { namespaces } = await internals(client).view();
  let records = await client.count();
  for (const { name, deleted } of namespaces.values()) {
    if (!deleted) records += await (await keysIn(client, name)).keys.count();
  }
  if (records === 0) return;
  throw new CommandError(
    'NOT_EMPTY',
    `the cluster has ${plural(records, 'record')} already; nothing was written`,
    'add `--existing keep` to write only what is missing, or `--existing replace`',
    Exit.Refused,
  );
}

function historyText({ transactions }: Restore): string {
  return transactions > 0 ? `, a history of ${plural(transactions, 'transaction')}` : '';
}

async function tellRestore(
  session: Session,
  run: Restore,
  file: FileHandle,
  startMs: number,
  progress: Progress,
): Promise<void> {
  const { output } = session;
  try {
    if (!(await run.run(file))) {
      const done = plural(run.records, 'record');
      output.note(`${done} written; run it again with --existing keep to resume`);
      return;
    }
  } catch (error) {
    const { code, message, exitCode } = failureOf(error);
    const hint = 'what was written stays; run it again with --existing keep to resume';
    const hasWritten = run.records + run.transactions > 0;
    throw new CommandError(code, message, hint, hasWritten ? Exit.Unknown : exitCode);
  } finally {
    progress.end();
  }
  const { records, bytes, kept, expired, transactions } = run;
  const seconds = secondsSince(startMs);
  for (const note of run.notes) output.note(note);
  noteUsers(session);
  await output.result(
    { records, bytes, seconds, kept, expired, transactions },
    `wrote ${plural(records, 'record')}, ${size(bytes)}${historyText(run)} ` +
      `in ${seconds.toFixed(1)} s; ` +
      `${count(kept)} were there already, ${count(expired)} had expired`,
  );
}
