import { once } from 'node:events';

import { type Command, Option } from 'commander';

import type {
  Lease,
  LeaseId,
  LeaseInfo,
  Namespace,
  Lock,
  LockOptions,
} from '../../client/index.js';
import { ended } from '../../client/ordered/lease.js';
import { LOCKS } from '../../client/ordered/lock.js';
import { queuesIn } from '../../client/ordered/lock-queues.js';
import { LOCK_SPACE } from '../../client/ordered/lock-space.js';
import { internals, type DetailedEntry } from '../../client/internal.js';
import { namespaceNamed } from '../../core/view/namespace.js';
import type { Keys } from '../client/keys.js';
import { hasEnded } from '../../core/common/ordered.js';
import type { Session } from '../client/session.js';
import { CommandError, Exit } from '../exit-code.js';
import { parseDuration, parseLeaseId, wholeNumber } from '../options.js';
import { unlessEnded } from '../client/run-program.js';
import { bytesField, count, durationText, printable } from '../output.js';

const parsePositive = wholeNumber(1, Number.MAX_SAFE_INTEGER);

interface LockCommandOptions {
  /** In ms. */
  readonly ttl?: number;
  /** In ms. */
  readonly wait?: number;
  readonly holders?: number;
  readonly listen?: boolean;
}

type Locks = Pick<Namespace, 'lock' | 'observe'>;

/** Waits for a lock, or until `ends` is aborted. */
type Take = (client: Locks, ends: AbortSignal) => Promise<Lock>;

/** Adds `lock`, `elect`, `lease` and `compact`, which need an ordered namespace. */
export function addOrderedCommands(program: Command, session: Session): void {
  addLockCommands(program, session);
  addElectCommand(program, session);
  addLeaseCommands(program, session);
  program
    .command('compact')
    .alias('compaction')
    .description('drop the history of an ordered namespace before a revision')
    .argument('<revision>', 'the oldest one that can still be read', parsePositive)
    .addHelpText('after', '\nExample:\n  $ kvs-client --namespace config compact 1200')
    .action(async (revision: number) => {
      const space = await session.ordered();
      await space.compact(revision);
      const text = `the history before revision ${revision} is dropped`;
      await session.output.result({ revision: String(revision), compacted: true }, text);
    });
}

function addElectCommand(program: Command, session: Session): void {
  withWaitOptions(program.command('elect'))
    .description('win an election and hold it until Ctrl-C, or observe its winners')
    .argument('<name>')
    .argument('[value]', 'what observers see, such as an address')
    .argument('[command...]', 'after --: run this as `lock` does, and resign when it exits')
    .addOption(
      new Option(
        '-l, --listen',
        'print the value of each winner, or an empty line for none',
      ).conflicts(['ttl', 'wait']),
    )
    .addHelpText(
      'after',
      '\nExample:\n  $ kvs-client elect scheduler 10.0.0.7\n' +
        '  $ kvs-client elect --listen scheduler',
    )
    .action(
      (name: string, value: string | undefined, command: string[], options: LockCommandOptions) => {
        if ((value === undefined) !== (options.listen === true)) {
          throw CommandError.usage('elect takes either a value or --listen', 'give one of the two');
        }
        if (value === undefined) return observe(session, name);
        const take: Take = (client, ends) =>
          client.lock(name, { ...lockOptions(session, options, ends), value });
        return command.length > 0
          ? runWithLock(session, command, take)
          : lead(session, name, value, take);
      },
    );
}

function addLockCommands(program: Command, session: Session): void {
  const lock = withWaitOptions(program.command('lock'))
    .description('run a command while holding a lock, and exit with its code')
    .argument('<name>')
    .argument('<command...>', 'the command, after --; KVS_LOCK_TOKEN has the fencing token')
    .option(
      '--holders <number>',
      'make it a semaphore: this many commands run at once. All must name the same number',
      parsePositive,
    )
    .addHelpText(
      'after',
      '\nExample:\n  $ kvs-client lock nightly -- ./make-report.sh\n\n' +
        'The lock is in the ordered namespace of --namespace, and otherwise in the namespace\n' +
        '`locks`, which an administrator creates with the first lock.',
    )
    .action((name: string, command: string[], options: LockCommandOptions) =>
      runWithLock(session, command, (client, ends) =>
        client.lock(name, lockOptions(session, options, ends)),
      ),
    );
  lock
    .command('list')
    .description('list the locks that are held')
    .addHelpText('after', '\nExample:\n  $ kvs-client lock list')
    .action(() => listLocks(session));
}

function addLeaseCommands(program: Command, session: Session): void {
  const lease = program
    .command('lease')
    .description('leases of an ordered namespace: keys that have one are deleted when it expires');
  lease
    .command('grant')
    .description('create a lease and print its number, for `set --lease`')
    .argument('<duration>', 'time to live, such as 30s', parseDuration)
    .option(
      '--id <lease>',
      'its number, which must not be in use; default: a random one',
      parseLeaseId,
    )
    .addHelpText('after', '\nExample:\n  $ kvs-client --namespace config lease grant 30s')
    .action(async (ttlMs: number, { id }: { id?: LeaseId }) => {
      const space = await session.ordered();
      await printLease(session, await space.lease(ttlMs, { id }));
    });
  lease
    .command('list')
    .description('list the leases, with the time that is left and the number of keys')
    .addHelpText('after', '\nExample:\n  $ kvs-client --namespace config lease list')
    .action(async () => {
      const space = await session.ordered();
      await listLeases(session, space.leases());
    });
  lease
    .command('ttl')
    .alias('timetolive')
    .description('show the time that is left of a lease, without renewing it')
    .argument('<lease>', 'its number', parseLeaseId)
    .option('--keys', 'also list the keys that it holds')
    .addHelpText('after', '\nExample:\n  $ kvs-client --namespace config lease ttl 4711')
    .action(async (id: LeaseId, { keys }: { keys?: boolean }) => {
      const space = await session.ordered();
      const found = await space.inspectLease(id, { withKeys: keys });
      if (found === null) throw ended(hasEnded(id));
      await listLeases(session, [found]);
    });
  lease
    .command('keep-alive')
    .description('renew a lease until Ctrl-C')
    .argument('<lease>', 'its number', parseLeaseId)
    .addHelpText('after', '\nExample:\n  $ kvs-client --namespace config lease keep-alive 4711')
    .action((id: LeaseId) => keepAlive(session, id));
  lease
    .command('revoke')
    .description('revoke a lease now, and delete its keys')
    .argument('<lease>', 'its number', parseLeaseId)
    .addHelpText('after', '\nExample:\n  $ kvs-client --namespace config lease revoke 4711')
    .action(async (id: LeaseId) => {
      const space = await session.ordered();
      await (await space.resumeLease(id)).revoke();
      await session.output.result({ id: String(id), revoked: true }, `lease ${id} revoked`);
    });
}

/** Adds the options of commands that wait for a lock. */
function withWaitOptions(command: Command): Command {
  return command
    .option(
      '--ttl <duration>',
      'time after which the lock expires if it is not renewed; default: 10s',
      parseDuration,
    )
    .option(
      '--wait <duration>',
      'longest wait for the lock; 0: only if it is free. Default: no limit',
      (text) => (/^0(?:ms|s|m|h|d)?$/.test(text) ? 0 : parseDuration(text)),
    );
}

function lockOptions(
  { surroundings }: Session,
  { ttl, wait, holders }: LockCommandOptions,
  ends: AbortSignal,
): LockOptions<never> {
  return {
    signal: AbortSignal.any([surroundings.interrupted, ends]),
    ...(ttl !== undefined && { ttlMs: ttl }),
    ...(wait !== undefined && { waitMs: wait }),
    ...(holders !== undefined && { holders }),
  };
}

/** Returns `--namespace` if it is ordered. All other namespaces share their locks. */
async function locksOf(session: Session): Promise<Locks> {
  const { client, keys, isOrdered } = await session.keys();
  return isOrdered ? keys : client;
}

/** Wins an election, and resigns on Ctrl-C or another signal that terminates the process. */
async function lead(session: Session, name: string, value: string, take: Take): Promise<void> {
  const client = await locksOf(session);
  await unlessEnded(async (ends) => {
    const lock = await take(client, ends);
    const resigns = AbortSignal.any([session.surroundings.interrupted, ends]);
    try {
      await session.output.result(
        { name, holder: value, token: String(lock.token) },
        printable(value),
      );
      await anyAborted(lock.signal, resigns);
      if (resigns.aborted) return;
      const what = 'the lock was lost, and another process may have won the election';
      throw new CommandError('LOCK_LOST', what, 'run the command again', Exit.Unknown);
    } finally {
      await lock[Symbol.asyncDispose]();
    }
  });
}

async function observe(session: Session, name: string): Promise<void> {
  const { output, surroundings } = session;
  const client = await locksOf(session);
  for await (const first of client.observe(name, { signal: surroundings.interrupted })) {
    if (first === null) await output.result({ name, holder: null, token: null }, '');
    else {
      const fields = { name, ...bytesField('holder', first.value), token: String(first.token) };
      await output.result(fields, printable(first.value));
    }
  }
}

async function runWithLock(
  session: Session,
  command: readonly string[],
  take: Take,
): Promise<void> {
  const { runProgram, interrupted } = session.surroundings;
  const client = await locksOf(session);
  const lock = await unlessEnded((ends) => take(client, ends));
  // The lock is needed until the command has finished, also after Ctrl-C.
  session.endsItself = true;
  try {
    const env = { KVS_LOCK_TOKEN: String(lock.token) };
    const onLeftBehind = (): void => {
      session.output.note('the lock is held until the background processes of the command exit');
    };
    const options = { env, interrupted, lost: lock.signal, onLeftBehind };
    session.exitCode = await runProgram(command, options);
    if (lock.held) return;
  } finally {
    await lock[Symbol.asyncDispose]();
  }
  const what = 'the lock was lost while the command ran, and the command has exited';
  throw new CommandError(
    'LOCK_LOST',
    what,
    'check what the command has done, because another process may have taken the lock meanwhile',
    Exit.Unknown,
  );
}

/** Returns the queues of all locks that the client can take. */
async function lockKeys({
  client,
  keys,
  isOrdered,
}: Keys): Promise<AsyncIterable<DetailedEntry> | readonly DetailedEntry[]> {
  if (isOrdered) return keys.scan({ prefix: LOCKS });
  if (namespaceNamed(await internals(client).view(), LOCK_SPACE) === undefined) return [];
  const shared = client.namespace(LOCK_SPACE, { kind: 'ordered' });
  return internals(shared).detailed.scan({ prefix: LOCKS });
}

async function listLocks(session: Session): Promise<void> {
  const opened = await session.keys();
  const { output } = session;
  const rows: string[][] = [];
  for (const { name, queue } of await queuesIn(await lockKeys(opened))) {
    const { value: holder, created: token } = queue[0]!;
    const waiting = queue.length - 1;
    const fields = { ...bytesField('name', name), ...bytesField('holder', holder) };
    if (output.json) await output.result({ ...fields, token: String(token), waiting }, '');
    else rows.push([printable(name), printable(holder), String(token), String(waiting)]);
  }
  if (!output.json)
    await output.result({}, output.table(['NAME', 'HOLDER', 'TOKEN', 'WAITING'], rows));
}

/** `ttl` is in seconds, as in etcdctl. */
function leaseFields({ id, ttlMs }: Lease | LeaseInfo): Record<string, unknown> {
  return { id: String(id), ttl: ttlMs / 1000, ttl_ms: ttlMs };
}

async function printLease(session: Session, lease: Lease): Promise<void> {
  // In `shell` the connection outlives the command, and would continue renewing the lease.
  lease.abandon();
  await session.output.result(leaseFields(lease), String(lease.id));
}

async function listLeases(
  { output }: Session,
  leases: AsyncIterable<LeaseInfo> | readonly LeaseInfo[],
): Promise<void> {
  const rows: string[][] = [];
  const names: string[] = [];
  for await (const lease of leases) {
    const { id, ttlMs, remainingMs, keys, held } = lease;
    const listed = held && { held: held.map((key) => bytesField('key', key)) };
    const state = { remaining: remainingMs / 1000, remaining_ms: remainingMs, keys, ...listed };
    if (output.json) await output.result({ ...leaseFields(lease), ...state }, '');
    else {
      const left = durationText(Math.ceil(remainingMs / 1000) * 1000);
      rows.push([String(id), durationText(ttlMs), left, count(keys)]);
      for (const key of held ?? []) names.push(printable(key));
    }
  }
  if (output.json) return;
  await output.result(
    {},
    [output.table(['ID', 'TTL', 'REMAINING', 'KEYS'], rows), ...names].join('\n'),
  );
}

async function keepAlive(session: Session, id: LeaseId): Promise<void> {
  const { interrupted } = session.surroundings;
  const space = await session.ordered();
  const lease = await space.resumeLease(id);
  const text = `lease ${id} is renewed for ${durationText(lease.ttlMs)} at a time`;
  await session.output.result(leaseFields(lease), text);
  await anyAborted(lease.signal, interrupted);
  if (!interrupted.aborted) throw lease.signal.reason;
  lease.abandon();
}

async function anyAborted(...signals: AbortSignal[]): Promise<void> {
  const any = AbortSignal.any(signals);
  if (!any.aborted) await once(any, 'abort');
}
