import { addAbortListener } from 'node:events';
import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import process from 'node:process';
import type { Readable } from 'node:stream';

import type { Command } from 'commander';

import type { Bytes, KvsClient, ConnectOptions } from '../../client/index.js';
import { DEFAULT_TIMEOUT_MS } from '../../client/timeout.js';
import type { Trial } from '../../client/trial.js';
import { type DetailedNamespace, internals } from '../../client/internal.js';
import type { Attachment } from '../../embedded/attachment.js';
import { type ClusterUrl, parseUrl, securityOptions } from '../../transport/address.js';
import type { ClientIdentity } from '../../transport/security/credentials.js';
import { LIMITS } from '../../core/common/limits.js';
import type { GetStatusResponse, ListLeadersResponse } from '../../wire/gen/kvs/v1/leader.js';
import { shellLine } from '../../core/common/advice.js';
import { SOME_LEADER } from '../../core/view/launch.js';
import { clusterFlags, withClusterFlags } from './advice.js';
import { CommandError, Exit } from '../exit-code.js';
import { readText } from '../files/whole-files.js';
import { type Keys, keysIn } from './keys.js';
import { Output, printable, type Terminal } from '../output.js';
import type { ProgramOptions } from './run-program.js';

const DEFAULT_LEADER = '127.0.0.1:7400';
/** Sources of the values of options. A later one overrides an earlier one. */
const SOURCES = ['config', 'env', 'shell', 'cli'];
/** The options that only a cluster has. */
const OF_CLUSTERS = ['leader', 'server', 'certsDir', 'user', 'tokenFile'];

/** Time for the start of the store of `--data-dir`, which reads all its tables, ms. */
const STORE_START_MS = 600_000;

/** The environment of a run of `kvs-client`, which tests replace. */
export interface Surroundings {
  readonly stdin: Readable;
  readonly stdout: Terminal;
  readonly stderr: Terminal;
  /** Aborted by Ctrl-C. */
  readonly interrupted: AbortSignal;
  connect(options: Target): Promise<KvsClient>;
  /** Queries the view leader. Works before the cluster has any server. */
  status(options: Target): Promise<GetStatusResponse>;
  /** Queries the active view leader, or else a standby. */
  leaders(options: Target): Promise<ListLeadersResponse>;
  /** Reads and writes as a client does, without changing anything. */
  tryBuckets(options: Target): Promise<Trial>;
  /** Returns those of the addresses at which a server answers. */
  answering(options: Target, addresses: readonly string[]): Promise<string[]>;
  /** Runs a program. Resolves to its exit code. */
  readonly runProgram: (argv: readonly string[], options: ProgramOptions) => Promise<number>;
}

/** The global options that say how to connect. */
export interface Target extends Pick<ClientIdentity, 'certsDir' | 'tls' | 'user' | 'token'> {
  readonly leader?: string;
  readonly server?: string;
  /** Undefined without `--timeout`, so that the library applies its default. */
  readonly timeoutMs?: number | undefined;
}

/** Returns the options with which the library connects to a target. */
export function connectOptionsOf(target: Target): ConnectOptions {
  const { leader, server, certsDir: directory, user, token, timeoutMs } = target;
  const tls = (directory ?? user) === undefined ? target.tls : { directory, user };
  return { addresses: leader || undefined, gateways: server || undefined, tls, token, timeoutMs };
}

interface GlobalOptions {
  readonly leader?: string;
  readonly server?: string;
  readonly dataDir?: string;
  readonly certsDir?: string;
  readonly user?: string;
  readonly tokenFile?: string;
  /** In ms. */
  readonly timeout?: number;
  readonly output: 'text' | 'wide' | 'json';
  readonly namespace?: string;
  readonly keyFormat: 'text' | 'hex' | 'base64';
}

/** One run of `kvs-client`: its global options, its output and its exit code. */
export class Session {
  exitCode: number = Exit.Done;
  /** True if Ctrl-C neither stops the command nor changes its exit code. */
  endsItself = false;
  /** After Ctrl-C a command has this time to clean up, and to report what it has done. */
  shutdownMs = 500;
  private stdinTaken = false;
  /** The embedded store of `--data-dir`. */
  private store: Attachment | null = null;
  private readonly clients: KvsClient[] = [];

  constructor(
    private readonly program: Command,
    readonly surroundings: Surroundings,
  ) {}

  get output(): Output {
    const { stdout, stderr } = this.surroundings;
    const { output } = this.program.opts<GlobalOptions>();
    return new Output(this.program.name(), stdout, stderr, output === 'json', output === 'wide');
  }

  /** Completes the commands in a text of the view leader with the way to this cluster. */
  advice(text: string): string {
    const way = (): string => shellLine(this.leaderOptions);
    return withClusterFlags(text, this.program).replaceAll(SOME_LEADER, way);
  }

  /** Does the same for a command that is a list of arguments. */
  remedy(words: readonly string[]): string[] {
    const own = words.flatMap((word) => (word === SOME_LEADER ? this.leaderOptions : word));
    return [...own, ...clusterFlags(words.join(' '), this.program)];
  }

  private get leaderOptions(): string[] {
    const { addresses = DEFAULT_LEADER, isSecure = false } = this.url ?? {};
    const hasTls = isSecure || Boolean(this.program.opts<GlobalOptions>().certsDir);
    return [`--leader=${addresses}`, ...securityOptions(addresses, hasTls)];
  }

  get backupKeyFile(): string | undefined {
    return this.program.opts<{ backupKeyFile?: string }>().backupKeyFile;
  }

  /**
   * Attaches to the store of `--data-dir`, unless an option of a higher rank names a cluster. A
   * missing directory is created only if `checkNew` is given and does not throw.
   */
  async attach(checkNew?: () => void): Promise<void> {
    const { dataDir } = this.program.opts<GlobalOptions>();
    if (dataDir === undefined) return;
    const rank = this.rankOf('dataDir');
    if (Math.max(this.url?.rank ?? -1, this.rankOf('server')) > rank) return;
    const other = this.program.options.find((one) => {
      return OF_CLUSTERS.includes(one.attributeName()) && this.rankOf(one.attributeName()) >= rank;
    });
    if (other !== undefined) {
      throw CommandError.usage(`--data-dir cannot be combined with ${other.long}`, 'leave one out');
    }
    if (!existsSync(dataDir)) {
      if (dataDir === '' || checkNew === undefined) {
        const what = `there is no directory "${dataDir}"`;
        const hint = 'check the name; for a new store, create an empty directory';
        throw new CommandError('NOT_A_DATA_DIRECTORY', what, hint, Exit.Refused);
      }
      checkNew();
    }
    const { Attachment, USUAL_MEMORY_BYTES: memoryBytes } =
      await import('../../embedded/attachment.js');
    const order = { dataDir: resolve(dataDir), memoryBytes, logLevel: 'silent' } as const;
    this.store = new Attachment(order, this.timeoutMs);
    this.store.onFailure = (failure) => this.output.fail(failure);
    await this.store.attach(STORE_START_MS);
  }

  /** Closes the clients, and releases the store of `--data-dir`. */
  async release(): Promise<void> {
    // A command has awaited what it needs, or was interrupted.
    for (const client of this.clients.splice(0)) await client.close({ timeoutMs: 0 });
    await this.store?.release();
  }

  /** The deadline of a wait that is no call of the library, ms. */
  get timeoutMs(): number {
    return this.program.opts<GlobalOptions>().timeout ?? DEFAULT_TIMEOUT_MS;
  }

  /** Addresses, identity and timeout for the client. */
  get target(): Target {
    const { server, timeout, certsDir, user, tokenFile } = this.program.opts<GlobalOptions>();
    if (this.store !== null) return { leader: this.store.address, timeoutMs: timeout };
    const { addresses: leader, isSecure = false } = this.url ?? {};
    // A token replaces a user that is only a default.
    const hasUser = tokenFile === undefined || this.program.getOptionValueSource('user') === 'cli';
    return {
      ...(certsDir !== undefined && certsDir !== '' && { certsDir }),
      ...(isSecure && { tls: {} }),
      ...(user !== undefined && hasUser && { user }),
      ...(tokenFile !== undefined && { token: readText(tokenFile).trim() }),
      ...(leader !== undefined && { leader }),
      ...(server !== undefined && { server }),
      ...(leader === undefined && server === undefined && { leader: DEFAULT_LEADER }),
      timeoutMs: timeout,
    };
  }

  /** The namespace of the keys, by `--namespace` or the URL; undefined if neither names one. */
  get namespace(): string | undefined {
    const { namespace } = this.program.opts<GlobalOptions>();
    const url = this.store === null ? this.url : undefined;
    const isOfUrl = url !== undefined && url.rank > this.rankOf('namespace');
    return (isOfUrl ? url.namespace : undefined) ?? namespace ?? url?.namespace;
  }

  /** What `--leader` or a variable names. `KVS_URL` overrides `KVS_LEADER`, as in the library. */
  private get url(): (ClusterUrl & { readonly rank: number }) | undefined {
    const { leader } = this.program.opts<GlobalOptions>();
    const [rank, ofVariables] = [this.rankOf('leader'), SOURCES.indexOf('env')];
    const variable = process.env['KVS_URL'] ?? '';
    if (variable !== '' && rank <= ofVariables) {
      return { ...parseUrl(variable, 'KVS_URL'), rank: ofVariables };
    }
    return leader === undefined ? undefined : { ...parseUrl(leader, '--leader'), rank };
  }

  private rankOf(option: string): number {
    return SOURCES.indexOf(this.program.getOptionValueSource(option) ?? '');
  }

  get keyFormat(): GlobalOptions['keyFormat'] {
    return this.program.opts<GlobalOptions>().keyFormat;
  }

  /** Parses a key of the command line. */
  key(text: string): Bytes {
    const { keyFormat } = this;
    if (keyFormat === 'text') return text;
    const key = Buffer.from(text, keyFormat);
    // Node.js skips invalid characters, so the decoded key is compared with the input.
    const isWhole = key.toString(keyFormat) === (keyFormat === 'hex' ? text.toLowerCase() : text);
    if (isWhole) return key;
    throw CommandError.usage(
      `a key is not valid ${keyFormat}`,
      'correct it, or leave out --key-format',
    );
  }

  /** Formats a key for a line of text. */
  keyText(key: Bytes): string {
    const { keyFormat } = this;
    return keyFormat === 'text' ? printable(key) : Buffer.from(key).toString(keyFormat);
  }

  /**
   * Waits for work, but after Ctrl-C only for half of `shutdownMs`. So a command can print what it
   * has done, although a slow cluster or its input still keeps the work waiting.
   */
  untilInterrupted(work: Promise<unknown>): Promise<void> {
    return untilAfterAbort(work, this.surroundings.interrupted, () => this.shutdownMs / 2);
  }

  /** Returns a new client, which stays open until `release`. */
  async connect(): Promise<KvsClient> {
    const client = await this.surroundings.connect(this.target);
    this.clients.push(client);
    return client;
  }

  /** Opens the keys of a command, in `--namespace` if that is given. */
  async keys(): Promise<Keys> {
    return keysIn(await this.connect(), this.namespace);
  }

  /** Opens the ordered namespace of `--namespace`. */
  async ordered(): Promise<DetailedNamespace> {
    const { namespace } = this;
    if (namespace === undefined) {
      const hint = 'name it with --namespace or KVS_NAMESPACE';
      throw CommandError.usage('this command needs an ordered namespace, but none was named', hint);
    }
    const client = await this.connect();
    return internals(client.namespace(namespace, { kind: 'ordered' })).detailed;
  }

  /** Returns a value argument, or all of standard input for `-`. */
  async value(text: string): Promise<string | Uint8Array> {
    if (text !== '-') return text;
    if (this.stdinTaken) {
      throw CommandError.usage(
        'standard input can be read only once',
        'use "-" for only one value',
      );
    }
    this.stdinTaken = true;
    const pieces: Buffer[] = [];
    let bytes = 0;
    for await (const piece of this.surroundings.stdin) {
      pieces.push(Buffer.from(piece));
      bytes += pieces.at(-1)!.length;
      // The client refuses it. Nothing more needs to be read for that.
      if (bytes > LIMITS.valueBytes) break;
    }
    return Buffer.concat(pieces);
  }
}

/** Waits for work, but after an abort only for the time that `graceMs` then returns; null: all. */
export async function untilAfterAbort(
  work: Promise<unknown>,
  signal: AbortSignal,
  graceMs: () => number | null,
): Promise<void> {
  let timer: NodeJS.Timeout | undefined;
  const late = Promise.withResolvers<void>();
  const listener = addAbortListener(signal, () => {
    const ms = graceMs();
    if (ms !== null) timer = setTimeout(late.resolve, ms);
  });
  try {
    await Promise.race([work, late.promise]);
  } finally {
    listener[Symbol.dispose]();
    clearTimeout(timer);
  }
}
