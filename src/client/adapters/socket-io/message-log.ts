// The messages of all Socket.IO servers, in one order (decision 54). The keys below the prefix:
//
//   messages              the last batch: its id, then one message in each line. The log is the
//                         history of this key. It has its writer's lease, so that a restore of a
//                         backup does not write it again.
//   fences/ID             exists while the batches of one server may commit. It has its lease.
//   servers/HASH/SERVER   that server has the Socket.IO namespace with this hash. It has its lease.
//   sessions/HASH/PID     a disconnected client, until it is recovered or expires.
import { randomUUID } from 'node:crypto';

import { Code } from '../../../core/common/codes.js';
import { LIMITS } from '../../../core/common/limits.js';
import { backoffMs } from '../../../runtime/backoff.js';
import { clock, sleep } from '../../../runtime/clock.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import type { Action, Lease, OrderedNamespace, WatchEvent } from '../../index.js';
import { briefly, onAbort } from '../../signals.js';
import { encode } from './format.js';

const MESSAGES = 'messages';
/** Most messages in a batch. */
const BATCH_MESSAGES = 4096;
/** Leaves space for the id of the batch. */
const BATCH_BYTES = LIMITS.valueBytes - 64;
/** Most sessions in a batch, and most changes of `servers/`. A transaction has 256 steps. */
const BATCH_KEYS = 100;
const LEASE_MS = 10_000;
/** Longest time for which `close` continues to send. */
const DRAIN_MS = 5000;
const BACKOFF_MS = { least: 25, most: 2000 } as const;
/** The errors after which no call can succeed. */
const FINAL = new Set(['CLOSED', 'WRONG_NAMESPACE', 'WRONG_CLUSTER']);

export interface LogCallbacks {
  /** Receives each message once and in order, also those of this server. */
  onMessage(line: string, position: bigint): void;
  /** Messages were compacted before this server read them. */
  onGap(): void;
  /** Must not throw. */
  onError(error: unknown): void;
}

/** A key that expires. */
interface Target {
  readonly key: string;
  readonly ttlMs: number;
}

interface SendOptions {
  readonly target?: Target | null;
  /** Returns the messages that stand for one that is too large. */
  readonly split?: (line: string) => object[];
}

interface Waiting {
  readonly line: string;
  readonly bytes: number;
  /** Null for a message. */
  readonly target: Target | null;
}

/** A write of the first `count` entries of the queue. */
interface Batch {
  readonly id: string;
  readonly count: number;
  /** True if the watch has yielded it, or may have missed it. */
  isSeen: boolean;
}

/**
 * One server's access to the log. It has one batch in flight, which commits only while its fence
 * exists. After an unknown outcome it deletes the fence, and reads the log up to that point. The
 * batch has then either appeared or can never commit, so it is sent again only in the second case.
 */
export class MessageLog {
  readonly #id = randomUUID();
  readonly #stop = new AbortController();
  readonly #call = { signal: this.#stop.signal };
  /** The conditions that callers of `#until` wait for. */
  readonly #checks = new Set<() => void>();
  readonly #queue: Waiting[] = [];
  #queueBytes = 0;
  /** Number of entries that have left the queue. */
  #sent = 0;
  #batches = 0;
  /** The batch that is in flight, or whose outcome is unknown. */
  #batch: Batch | null = null;
  #lease: Lease | null = null;
  #fence: string | null = null;
  /** The groups of this server, and those whose key may not show that yet. */
  readonly #groups = new Set<string>();
  readonly #changed = new Set<string>();
  /** The last revision of `messages` that was delivered; 0: none. */
  #delivered = 0;
  #position: bigint;

  /** `revision`: any that the namespace has had. */
  constructor(
    private readonly keys: OrderedNamespace<string>,
    revision: number,
    private readonly maxQueueBytes: number,
    private readonly callbacks: LogCallbacks,
  ) {
    this.#position = endOf(revision);
    void this.#run();
  }

  /** Every message that is delivered from now on has a greater position. */
  get position(): bigint {
    return this.#position;
  }

  /**
   * Queues a message, or the value of `target`, and returns its stored form. Reports an error and
   * returns null if that is not possible.
   */
  send(what: string, value: object, { target = null, split }: SendOptions = {}): string | null {
    const report = (error: KvsError): null => {
      this.callbacks.onError(error);
      return null;
    };
    const refuse = (code: Code, why: string, hint: string): null =>
      report(KvsError.ofCode(code, `${what} was dropped: ${why}`, hint));
    if (this.#stop.signal.aborted) {
      const why = `${what} was dropped: the adapter is closed`;
      return report(KvsError.ofProcess('CLOSED', why, 'create a new Socket.IO server'));
    }
    let line: string;
    try {
      line = encode(value);
    } catch (error) {
      const why = `it cannot be serialized (${String(error)})`;
      return refuse(Code.Invalid, why, 'send JSON and binary data, without cycles and bigints');
    }
    const bytes = Buffer.byteLength(line) + 1;
    if (bytes > BATCH_BYTES) {
      if (split !== undefined)
        return split(line).every((one) => this.send(what, one)) ? line : null;
      const why = `it has ${bytes} bytes; the limit is ${BATCH_BYTES}`;
      return refuse(Code.TooLarge, why, 'send it in parts, or send a reference to it');
    }
    if (this.#queueBytes + bytes > this.maxQueueBytes) {
      const why =
        `the send queue is full: it holds ${this.#queueBytes} bytes, and ${bytes} ` +
        'more do not fit';
      return refuse(Code.Overloaded, why, 'run `kvs-client status`, or raise maxQueueBytes');
    }
    this.#queueBytes += bytes;
    if (this.#queue.push({ line, bytes, target }) === 1) this.#notify();
    return line;
  }

  /** Lets other servers count this one in a group, or ends that. */
  setMember(group: string, isMember: boolean): void {
    if (isMember) this.#groups.add(group);
    else this.#groups.delete(group);
    this.#changed.add(group);
    this.#notify();
  }

  /** Returns the number of servers in a group, with this one. */
  async count(group: string): Promise<number> {
    const range = { prefix: `servers/${group}/` };
    const members = await this.keys.scan(range, { keysOnly: true }).toArray();
    return 1 + members.filter(({ key }) => !key.endsWith(this.#id)).length;
  }

  /** Resolves when all that is queued now is durable. */
  flushed(signal?: AbortSignal): Promise<void> {
    const end = this.#sent + this.#queue.length;
    return this.#until(() => this.#sent >= end, signal);
  }

  /** Resolves when other servers count this one in all its groups. */
  joined(): Promise<void> {
    return this.#until(() => this.#changed.size === 0 && this.#batch === null);
  }

  /** Resolves when the batch that has this position was delivered, or a later one. */
  reached(position: bigint, signal?: AbortSignal): Promise<void> {
    return this.#until(() => endOf(this.#delivered) >= position, signal);
  }

  /** Yields the messages from a position that was `reached` to the last one delivered by now. */
  replay(from: bigint, signal: AbortSignal): AsyncGenerator<[string, bigint]> {
    return replay(this.keys, from, this.#delivered, signal);
  }

  /** Sends what is queued, for at most 5 s, and leaves all groups. Never rejects. */
  async close(): Promise<void> {
    const timer = clock.setTimeout(() => this.#end(), DRAIN_MS);
    await this.#until(() => this.#queue.length === 0).catch(() => undefined);
    clock.clear(timer);
    this.#end();
    await briefly(this.#lease?.revoke({ timeoutMs: 1000 }));
  }

  #end(): void {
    if (this.#stop.signal.aborted) return;
    this.#stop.abort();
    this.#lease?.abandon();
    this.#notify();
    const { length } = this.#queue.splice(0);
    if (length === 0) return;
    const why =
      `the Socket.IO adapter closed before kvs confirmed ${length} messages or saved sessions, ` +
      'which may be lost';
    const hint = 'await `io.close()` before you close the kvs client';
    this.callbacks.onError(new KvsError('CLOSED', why, hint, { outcome: 'unknown' }));
  }

  async #run(): Promise<void> {
    let after: number | null = null;
    const read = async (): Promise<void> => {
      after ??= await this.keys.revision(this.#call);
      if (endOf(after) > this.#position) this.#position = endOf(after);
      this.#notify();
      try {
        for await (const event of await this.keys.watch(
          { key: MESSAGES },
          { ...this.#call, after },
        )) {
          after = this.#deliver(event) ?? after;
        }
      } catch (error) {
        if ((error as KvsError).code !== 'COMPACTED') throw error;
        after = await this.#skipGap();
        return;
      }
      // The client of kvs was closed, or this log.
      this.#end();
    };
    void this.#repeat(read);
    await this.#repeat(async () => {
      // The watch must yield every batch of this server.
      await this.#until(() => after !== null && this.#hasWork);
      // The messages of one turn of the event loop share a write.
      await new Promise<void>((resolve) => clock.setImmediate(resolve));
      await this.#write();
    });
  }

  /** Repeats `work` until the log is closed, with a pause after each failure. */
  async #repeat(work: () => Promise<void>): Promise<void> {
    const { signal } = this.#stop;
    for (let failures = 0; !signal.aborted;) {
      try {
        await work();
        failures = 0;
      } catch (error) {
        if (signal.aborted) return;
        const { code, retryable } = error as KvsError;
        if (code === 'LEASE_ENDED') this.#lease?.abandon();
        else if (!retryable && code !== 'OUTCOME_UNKNOWN' && code !== 'CLOSED') {
          this.callbacks.onError(error);
        }
        if (FINAL.has(code)) this.#end();
        const pauseMs = backoffMs(failures++, BACKOFF_MS);
        await sleep(pauseMs, { signal, ref: false }).catch(() => undefined);
      }
    }
  }

  /** Returns the revision of the event, if it has a change. */
  #deliver({ changes: [change] }: WatchEvent<string>): number | undefined {
    if (change === undefined) return undefined;
    // The keys of this server may have been cleared, too, so the next batch writes them again.
    if (change.deleted) for (const group of this.#groups) this.#changed.add(group);
    const [id, ...lines] = linesOf(change.value);
    if (this.#batch !== null && this.#batch.id === id) this.#batch.isSeen = true;
    for (const [index, line] of lines.entries()) {
      this.#position = positionOf(change.version, index);
      try {
        this.callbacks.onMessage(line, this.#position);
      } catch (error) {
        this.callbacks.onError(error);
      }
    }
    this.#delivered = change.version;
    this.#notify();
    return change.version;
  }

  /** Returns the revision after which the watch continues. */
  async #skipGap(): Promise<number> {
    const { version } = await this.keys.set(MESSAGES, '', this.#call);
    // A message is rather lost, which is reported, than repeated.
    if (this.#batch !== null) this.#batch.isSeen = true;
    const why =
      'this Socket.IO server fell behind and missed messages that kvs has already deleted, so ' +
      'its clients reconnect';
    const hint =
      'use a kvs namespace that keeps messages longer ' +
      '(`kvs-client namespace create NAME --kind ordered --history 6h`)';
    this.callbacks.onError(KvsError.ofCode(Code.Compacted, why, hint));
    this.callbacks.onGap();
    return version - 1;
  }

  get #hasWork(): boolean {
    const isLeased = this.#lease?.signal.aborted === false;
    return !isLeased || this.#batch !== null || this.#queue.length + this.#changed.size > 0;
  }

  async #write(): Promise<void> {
    if (this.#batch !== null) await this.#resolve(this.#batch);
    const lease = this.#lease?.held === true ? this.#lease : await this.#newLease();
    if (this.#fence === null) {
      const key = `fences/${randomUUID()}`;
      await this.keys.set(key, '', { ...this.#call, lease });
      this.#fence = key;
    }
    const id = `${this.#id}/${(this.#batches += 1)}`;
    const { count, steps } = stepsOf(id, this.#queue, lease);
    const groups = [...this.#changed].slice(0, BATCH_KEYS);
    for (const group of groups) {
      const key = `servers/${group}/${this.#id}`;
      steps.push(this.#groups.has(group) ? { set: key, value: '', lease } : { delete: key });
      this.#changed.delete(group);
    }
    this.#batch = { id, count, isSeen: false };
    try {
      const transaction = { if: [{ key: this.#fence, exists: true }], do: steps };
      const { succeeded } = await this.keys.transact(transaction, this.#call);
      if (!succeeded)
        throw KvsError.ofCode(
          Code.LeaseEnded,
          'the lease of this Socket.IO server has expired or was revoked, so its messages ' +
            'were not written',
        );
      this.#finish(count);
    } catch (error) {
      for (const group of groups) this.#changed.add(group);
      if ((error as KvsError).outcome === 'not-done') this.#finish(0);
      throw error;
    }
  }

  /** Finds out whether a batch has committed, and prevents that it does so later. */
  async #resolve(batch: Batch): Promise<void> {
    const steps = [{ delete: this.#fence! }, { set: MESSAGES, value: '', previous: false }];
    const { version } = await this.keys.transact({ do: steps }, this.#call);
    await this.reached(endOf(version));
    this.#fence = null;
    this.#finish(batch.isSeen ? batch.count : 0);
  }

  /** Ends the batch, and removes the `count` entries that are durable from the queue. */
  #finish(count: number): void {
    for (const { bytes } of this.#queue.splice(0, count)) this.#queueBytes -= bytes;
    this.#sent += count;
    this.#batch = null;
    this.#notify();
  }

  /** The former lease expires by itself. Its keys in `servers/` move to the new one. */
  async #newLease(): Promise<Lease> {
    const lease = await this.keys.lease(LEASE_MS, this.#call);
    lease.signal.addEventListener('abort', () => this.#notify());
    if (this.#stop.signal.aborted) lease.abandon();
    this.#lease = lease;
    this.#fence = null;
    for (const group of this.#groups) this.#changed.add(group);
    return lease;
  }

  /** Rejects if the log is closed first, or `signal` is aborted. */
  #until(isTrue: () => boolean, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      const check = (): void => {
        const aborted = [this.#stop.signal, signal].find((one) => one?.aborted);
        if (aborted !== undefined) reject(aborted.reason);
        else if (isTrue()) resolve();
        else return;
        this.#checks.delete(check);
        stopListening();
      };
      const stopListening = onAbort(signal, check);
      this.#checks.add(check);
      check();
    });
  }

  #notify(): void {
    for (const check of this.#checks) check();
  }
}

/** A bigint, because a restore of a backup raises the revisions so far that it exceeds 2^53. */
function positionOf(revision: number, index: number): bigint {
  return BigInt(revision) * BigInt(BATCH_MESSAGES) + BigInt(index);
}

/** Returns the greatest position of a revision. */
function endOf(revision: number): bigint {
  return positionOf(revision, BATCH_MESSAGES - 1);
}

function linesOf(batch = ''): string[] {
  return batch.split('\n');
}

/** Returns the steps that write the first `count` entries of a queue, as many as fit. */
function stepsOf(
  id: string,
  queue: readonly Waiting[],
  lease: Lease,
): { count: number; steps: Action<string>[] } {
  const steps: Action<string>[] = [];
  let [value, count, total] = [id, 0, 0];
  for (const { line, bytes, target } of queue) {
    total += bytes;
    if (total > BATCH_BYTES || count === BATCH_MESSAGES || steps.length === BATCH_KEYS) break;
    if (target === null) value += `\n${line}`;
    else steps.push({ set: target.key, value: line, ttlMs: target.ttlMs, previous: false });
    count += 1;
  }
  steps.push({ set: MESSAGES, value, lease, previous: false });
  return { count, steps };
}

/** Throws unless it has yielded all messages from a position through the revision `last`. */
async function* replay(
  keys: OrderedNamespace<string>,
  from: bigint,
  last: number,
  signal: AbortSignal,
): AsyncGenerator<[string, bigint]> {
  const after = Number(from / BigInt(BATCH_MESSAGES)) - 1;
  for await (const { changes } of await keys.watch({ key: MESSAGES }, { after, signal })) {
    for (const { value, version } of changes) {
      for (const [index, line] of linesOf(value).slice(1).entries()) {
        const position = positionOf(version, index);
        if (position >= from) yield [line, position];
      }
      if (version >= last) return;
    }
  }
  throw KvsError.ofCode(
    Code.Unavailable,
    'the messages that a reconnecting Socket.IO client missed could not be read in time',
  );
}
