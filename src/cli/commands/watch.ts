import { isUtf8 } from 'node:buffer';

import { type Command, Option } from 'commander';

import type { AfterRevision, KvsError, Range, WatchOptions as Wanted } from '../../client/index.js';
import type { DetailedEvent } from '../../client/internal.js';
import { shellLine } from '../../core/common/advice.js';
import type { Session } from '../client/session.js';
import { CommandError, Exit } from '../exit-code.js';
import { rangeOf } from '../client/key-range.js';
import { parseDuration, wholeNumber } from '../options.js';
import { bytesField, printable, recordLine } from '../output.js';
import { unlessEnded } from '../client/run-program.js';

/** Reports of the servers in each interval of `--progress`, so that a line is not much late. */
const REPORTS = 4;
/** Memory for the keys that `--snapshot` needs to begin again, and that of one beside its name. */
const KNOWN_BYTES = 128 * 1024 * 1024;
const KEY_BYTES = 64;

interface WatchOptions {
  readonly key?: string;
  readonly start?: string;
  readonly end?: string;
  /** A revision of an ordered namespace, or the token of another watch. */
  readonly from?: string;
  readonly snapshot?: boolean;
  readonly previous?: boolean;
  readonly exec?: string;
  /** In ms. */
  readonly progress?: number;
  readonly limit?: number;
}

type KeysChanged = Omit<DetailedEvent, 'revision'>;

/** One change, as the command prints it. */
interface WatchEvent {
  readonly kind: 'snapshot' | 'change';
  readonly key: Buffer;
  /** Null: the key was deleted. */
  readonly value: Buffer | null;
  /** What the change replaced, with `--previous`. */
  readonly previous?: Buffer | undefined;
  readonly version: number;
  /** `--from` with this token misses nothing that follows; '': there is none yet. */
  readonly token: string;
  /** `--from` with this token repeats the change. */
  readonly before: string;
}

/** All changes up to the token were printed. */
interface Progress {
  readonly kind: 'progress';
  readonly token: string;
}

/** Adds `watch`. */
export function addWatchCommand(program: Command, session: Session): void {
  program
    .command('watch')
    .description('print changes of keys until Ctrl-C')
    .argument('[prefix]', 'only keys that begin with this text', '')
    .addOption(new Option('--key <key>', 'only this key').conflicts(['start', 'end']))
    .option('--start <key>', 'only keys from this one on')
    .option('--end <key>', 'only keys before this one')
    .addOption(
      new Option(
        '--from <token>',
        'begin with the changes after this token, or this revision of an ordered namespace. ' +
          'Default: now',
      ).conflicts('snapshot'),
    )
    .option('--snapshot', 'print the present keys first, and again if changes were missed')
    .option(
      '--previous',
      'also print replaced values; needs an ordered namespace, or one created with --previous',
    )
    .option(
      '--progress <duration>',
      'print a token for --from at the start and at this interval, also without changes',
      parseDuration,
    )
    .option(
      '--limit <number>',
      'exit after this number of keys and changes',
      wholeNumber(1, Number.MAX_SAFE_INTEGER),
    )
    .option(
      '--exec <command>',
      'run this in a shell for each change: the value is its standard input, and KVS_WATCH_KEY, ' +
        'KVS_WATCH_TYPE (set or delete), KVS_WATCH_VERSION and KVS_WATCH_TOKEN describe the change',
    )
    .addHelpText('after', '\nExample:\n  $ kvs-client --namespace config watch web/ --snapshot')
    .action((prefix: string, options: WatchOptions) => watch(session, prefix, options));
}

async function watch(session: Session, prefix: string, options: WatchOptions): Promise<void> {
  const { output, surroundings } = session;
  const { exec, progress } = options;
  const selection = selectionOf(session, prefix, options);
  const wanted = { ...wantedBy(options), signal: surroundings.interrupted };
  let left = options.limit ?? Infinity;
  const { keys } = await session.keys();
  async function* begin(): AsyncGenerator<KeysChanged> {
    const opened = await keys.watch(selection, wanted);
    if (opened.token) yield { changes: [], token: opened.token };
    yield* opened;
  }
  const elements = options.snapshot === true ? withNewSnapshots(session, begin) : begin();
  for await (const event of eventsOf(elements, progress)) {
    if (event.kind === 'progress') {
      await output.result({ ...event }, `(progress) ${event.token}`);
      continue;
    }
    await printEvent(session, event);
    if (exec !== undefined) await runFor(session, exec, event);
    left -= 1;
    if (left === 0 || surroundings.interrupted.aborted) return;
  }
}

function selectionOf(session: Session, prefix: string, options: WatchOptions): Range {
  if (options.key === undefined) return rangeOf(session, prefix, options);
  if (prefix !== '')
    throw CommandError.usage('a prefix cannot be combined with --key', 'leave one of them out');
  return { key: session.key(options.key) };
}

function wantedBy(options: WatchOptions): Wanted & AfterRevision {
  const { from, snapshot = false, previous = false, progress = 0 } = options;
  const wanted = { snapshot, previous, progressMs: Math.ceil(progress / REPORTS) };
  if (from === undefined) return wanted;
  return /^\d+$/.test(from) ? { ...wanted, after: Number(from) } : { ...wanted, from };
}

/**
 * Yields the elements of a watch with a snapshot, and begins it again when its history is gone. The
 * new snapshot ends with deletions of the keys that it lacks, so a copy of the keys stays right.
 */
async function* withNewSnapshots(
  { output }: Session,
  begin: () => AsyncIterable<KeysChanged>,
): AsyncGenerator<KeysChanged> {
  const known = new Set<string>();
  let knownBytes = 0;
  const note = (name: string, exists: boolean): void => {
    if (knownBytes > KNOWN_BYTES || exists === known.has(name)) return;
    knownBytes += (exists ? 1 : -1) * (KEY_BYTES + name.length);
    if (exists) known.add(name);
    else known.delete(name);
  };
  for (;;) {
    const missing = new Set(known);
    try {
      for await (const element of begin()) {
        for (const change of element.changes) {
          const name = change.key.toString('latin1');
          missing.delete(name);
          note(name, !('deleted' in change));
        }
        for (const name of element.token === '' ? [] : missing) {
          missing.delete(name);
          note(name, false);
          const key = Buffer.from(name, 'latin1');
          yield { changes: [{ key, deleted: true, version: 0 }], token: '' };
        }
        yield element;
      }
      return;
    } catch (error) {
      if ((error as Partial<KvsError>).code !== 'COMPACTED' || knownBytes > KNOWN_BYTES)
        throw error;
      output.note(
        'changes were missed, because kvs no longer keeps them; ' +
          'a new snapshot of the watched keys follows',
      );
    }
  }
}

async function* eventsOf(
  elements: AsyncIterable<KeysChanged>,
  progressMs: number | undefined,
): AsyncGenerator<WatchEvent | Progress> {
  let before = '';
  let dueMs = 0;
  /** A key of the snapshot waits for what follows, because the last one gets the first token. */
  let held: WatchEvent[] = [];
  for await (const { changes, token: after } of elements) {
    for (const event of held) yield changes.length === 0 ? { ...event, token: after } : event;
    const kind = after === '' ? 'snapshot' : 'change';
    const events = changes.map((change, index): WatchEvent => {
      const { key, previous, version } = change;
      // Before the last key, a watch has to continue before the transaction.
      const token = index === changes.length - 1 ? after : before;
      const value = 'deleted' in change ? null : change.value;
      return { kind, key, value, previous: previous?.value, version, token, before };
    });
    held = after === '' ? events.splice(-1) : [];
    yield* events;
    before = after;
    if (progressMs === undefined || after === '' || performance.now() < dueMs) continue;
    dueMs = performance.now() + progressMs;
    yield { kind: 'progress', token: after };
  }
}

async function printEvent(session: Session, event: WatchEvent): Promise<void> {
  const { kind, key, value, previous, version, token } = event;
  const content = {
    ...bytesField('key', key),
    ...(value && bytesField('value', value)),
    ...(previous && bytesField('previous', previous)),
  };
  const type = value === null ? 'delete' : 'set';
  // A value must not pass for a deletion.
  const text = value === null ? '(deleted)' : printable(value).replace(/^\((?=deleted\))/, '\\x28');
  await session.output.result(
    { kind, type, ...content, version: String(version), token },
    recordLine(
      session.keyText(key),
      text,
      version,
      ...(previous ? ['was', printable(previous)] : []),
    ),
  );
}

async function runFor(session: Session, command: string, event: WatchEvent): Promise<void> {
  const { key, value, version, token } = event;
  const { runProgram, interrupted } = session.surroundings;
  const input = value ?? Buffer.alloc(0);
  const env = {
    KVS_WATCH_KEY: variableOf(session, event),
    KVS_WATCH_TYPE: value === null ? 'delete' : 'set',
    KVS_WATCH_VERSION: String(version),
    KVS_WATCH_TOKEN: token,
  };
  if (interrupted.aborted) return;
  // A signal stops the watch, but only when the command has finished.
  session.endsItself = true;
  const code = await unlessEnded(() =>
    runProgram(['/bin/sh', '-c', command], { input, env, interrupted }),
  );
  session.endsItself = false;
  if (code === 0 || interrupted.aborted) return;
  const what = `the --exec command exited with code ${code} for the key "${session.keyText(key)}"`;
  throw new CommandError('COMMAND_FAILED', what, howToRepeat(event), Exit.Refused);
}

/** Returns the exact key, in the format of `--key-format`. Throws if no variable can hold it. */
function variableOf(session: Session, event: WatchEvent): string {
  const { key } = event;
  if (session.keyFormat !== 'text') return session.keyText(key);
  if (isUtf8(key) && !key.includes(0)) return key.toString();
  const what = `the key "${session.keyText(key)}" is not text, so KVS_WATCH_KEY cannot hold it`;
  const hint = `${howToRepeat(event)} and --key-format hex`;
  throw new CommandError('COMMAND_FAILED', what, hint, Exit.Refused);
}

function howToRepeat({ before }: WatchEvent): string {
  const how = before === '' ? '--snapshot' : shellLine(['--from', before]);
  return `to process this change again, watch with ${how}`;
}
