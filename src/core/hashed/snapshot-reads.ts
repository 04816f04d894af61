import type { HostWith } from '../protocol/server-context.js';
import type { Key } from '../common/ids.js';
import { type Draft, Operation, Result, sizeOf, type StoredRecord } from '../common/operation.js';
import { OperationKind } from '../common/operation-kinds.js';
import { Code } from '../common/codes.js';
import { LIMITS } from '../common/limits.js';
import { Shares } from '../common/shares.js';
import { Turns } from '../common/turns.js';
import { logFor, NO_LOG } from '../view/log-layout.js';

/** A `getr` of keys in several buckets, under way. */
interface Reading {
  readonly request: number;
  readonly operation: Operation;
  /** Keys, grouped by log. */
  readonly groups: readonly (readonly Key[])[];
  /** The only group whose primary is another server, or -1. */
  readonly remote: number;
  readonly deadlineMs: number;
  /** Number of complete collects, and of those that were begun or dropped. */
  collects: number;
  attempt: number;
  /** The last complete collect without its values, or null. */
  before: readonly Result[] | null;
  /** The current collect, by group. Null where an answer is missing. */
  readonly gathered: (Result | null)[];
  /** Bytes of the keys and values in the current collect. */
  bytes: number;
  /** What is counted for its user: those bytes, or the most that it can have if `isReserved`. */
  heldBytes: number;
  isReserved: boolean;
}

const NO_BYTES = new Uint8Array(0);
const NOT_READ = Result.of({ code: Code.Ok });
/** Writes of the keys are delayed for this time after a disturbed collect, ms. It doubles. */
const HOLD_MS = { least: 10, most: 160 } as const;

/**
 * Reads of keys in several buckets at one instant (D3). All parts are collected until two collects
 * in a row agree: then no key changed from the end of the first to the start of the second, so that
 * any moment between them is the instant (double collect: Afek et al. 1993, "Atomic snapshots of
 * shared memory", §3). A key has changed if its version has; for absent keys the highest stamp of
 * `AbsentKeys` is compared. Each part waits for commits that lock one of its keys.
 *
 * If only one group is remote, it is first read only once, between two collects of the others. If
 * those agree, that read is the instant.
 *
 * A small request can collect 3 MiB, so the values count for its user (R2). When that share is
 * full, a read drops its values, and waits until it can reserve the most that it may need.
 *
 * Parts are operations with request numbers below 0, which exist only inside this server.
 */
export class SnapshotReads {
  private readonly readings = new Set<Reading>();
  private readonly waiting = new Turns<Reading>(({ operation }) => operation.identity);
  private readonly shares: Shares;
  private isResuming = false;

  constructor(private readonly host: HostWith<'requests'>) {
    this.shares = Shares.of('collected', host.settings.bounds);
  }

  /** Starts a read. Returns false if all keys are in one log, whose primary can answer alone. */
  start(request: number, operation: Operation): boolean {
    const { view, self } = this.host;
    const byLog = Map.groupBy(operation.reads?.keys ?? [], (key) => logFor(key, view));
    if (byLog.size < 2) return false;
    const groups = Array.from(byLog.values());
    const isRemote = Array.from(byLog.keys(), (log) => view.logs.get(log)?.replicas[0] !== self);
    const remote = isRemote.filter(Boolean).length === 1 ? isRemote.indexOf(true) : -1;
    const deadlineMs = this.host.now + operation.timeoutMs;
    const gathered = groups.map(() => null);
    const begun = {
      collects: 0,
      attempt: 0,
      before: null,
      gathered,
      bytes: 0,
      heldBytes: 0,
      isReserved: false,
    };
    const reading = { request, operation, groups, remote, deadlineMs, ...begun };
    this.readings.add(reading);
    this.collect(reading);
    return true;
  }

  /** Handles the answer to a part of the current collect. */
  private onAnswer(reading: Reading, place: number, result: Result): void {
    if (result.code !== Code.Ok) {
      this.end(reading, result);
      return;
    }
    reading.bytes += sizeOf(result.records);
    // What is too large for an answer is only compared.
    reading.gathered[place] = reading.bytes > LIMITS.getrBytes ? withoutValues(result) : result;
    if (!isWhole(reading.gathered)) {
      if (reading.isReserved || reading.before === null) return;
      if (!this.shares.hasCapacity(reading.operation.identity)) this.postpone(reading);
      else this.hold(reading, Math.min(reading.bytes, LIMITS.getrBytes));
    } else if (this.undisturbed(reading)) this.finish(reading);
    else {
      reading.before = reading.gathered.map(withoutValues);
      reading.collects += 1;
      if (reading.isReserved || this.shares.hasCapacity(reading.operation.identity))
        this.collect(reading);
      else this.postpone(reading);
      this.resume();
    }
  }

  private hold(reading: Reading, bytes: number): void {
    this.shares.add(reading.operation.identity, bytes - reading.heldBytes);
    reading.heldBytes = bytes;
  }

  /** Drops the current collect. Later answers to it are ignored. */
  private clear(reading: Reading): void {
    reading.attempt += 1;
    reading.bytes = 0;
    reading.gathered.fill(null);
    if (!reading.isReserved) this.hold(reading, 0);
  }

  private postpone(reading: Reading): void {
    this.clear(reading);
    this.waiting.add(reading);
  }

  /** Continues the postponed reads for which there is room. */
  private resume(): void {
    if (this.isResuming || this.waiting.isEmpty) return;
    this.isResuming = true;
    const hasRoom = (user: string): boolean => this.shares.hasCapacity(user);
    for (let next; (next = this.waiting.take(hasRoom)) !== undefined;) {
      next.isReserved = true;
      this.hold(next, LIMITS.getrBytes);
      this.collect(next);
    }
    this.isResuming = false;
  }

  /** Refuses overdue reads. */
  tick(): void {
    for (const reading of this.readings) {
      if (this.host.now < reading.deadlineMs) continue;
      const why =
        'the multi-key read (getr) timed out: a server that holds some of the keys did not ' +
        'answer, or the keys changed too often to be read at one instant';
      this.remove(reading);
      this.host.requests.refuse(reading.request, NO_LOG, Code.Unavailable, why);
    }
    this.resume();
  }

  /** True when no key changed between the last two collects. */
  private undisturbed({ before, gathered, groups, remote, collects }: Reading): boolean {
    return groups.every((keys, place) => {
      if (place === remote && collects === 1) return true;
      const [first, second] = [before?.[place], gathered[place]];
      return first !== undefined && second && agree(first, second, keys);
    });
  }

  private collect(reading: Reading): void {
    this.clear(reading);
    const { groups, remote, collects } = reading;
    const others = Array.from(groups.keys()).filter((place) => place !== remote);
    if (remote < 0 || collects > 1) this.ask(reading, groups.keys());
    else if (collects === 1) this.ask(reading, [remote], () => this.ask(reading, others));
    else {
      reading.gathered[remote] = NOT_READ;
      this.ask(reading, others);
    }
  }

  /** Reads groups for the current collect. Calls `next` after each answer that does not end it. */
  private ask(reading: Reading, places: Iterable<number>, next?: () => void): void {
    const { operation, groups, deadlineMs, collects, attempt } = reading;
    // Writes are delayed from the third collect on, after the first two did not agree.
    const holdMs = collects < 2 ? 0 : Math.min(HOLD_MS.most, HOLD_MS.least * 2 ** (collects - 2));
    for (const place of places) {
      // Parts that are answered at once may have finished this collect, or the reading.
      if (reading.attempt !== attempt) return;
      const request = this.host.requests.expectResult((result) => {
        if (reading.attempt === attempt) this.onAnswer(reading, place, result);
        if (reading.attempt === attempt) next?.();
      });
      const part = partOf(
        operation,
        groups[place]!,
        holdMs,
        Math.max(1, deadlineMs - this.host.now),
      );
      // The first collect is only compared.
      part.keysOnly = collects === 0;
      this.host.requests.route(request, part);
    }
  }

  private finish(reading: Reading): void {
    const { host } = this;
    const results = reading.gathered as readonly Result[];
    const records = results.flatMap((result) => result.records);
    if (reading.bytes > LIMITS.getrBytes) {
      this.remove(reading);
      host.requests.refuse(reading.request, NO_LOG, Code.TooLarge, TOO_MUCH);
      this.resume();
      return;
    }
    const result = Result.page(host, results[0]?.bucket ?? 0, records);
    result.participants = results.length;
    this.end(reading, result);
  }

  private end(reading: Reading, result: Result): void {
    this.remove(reading);
    this.host.requests.answer(reading.request, result);
    this.resume();
  }

  private remove(reading: Reading): void {
    this.readings.delete(reading);
    this.waiting.delete(reading);
    reading.isReserved = false;
    this.clear(reading);
  }
}

/** Why records of this size cannot be answered together. */
export const TOO_MUCH =
  'the values have more than 3 MiB together, the limit of a multi-key read (getr); read fewer ' +
  'keys at once';

/** The part has no bucket epoch, because that of the client belongs to one bucket only. */
function partOf(
  { hops, context, identity, ticket, isQueued }: Operation,
  keys: readonly Key[],
  holdMs: number,
  timeoutMs: number,
): Draft<Operation> {
  const { GetR } = OperationKind;
  const reads = { keys, holdMs };
  const operation = Operation.draft(GetR, keys[0] ?? '');
  operation.timeoutMs = timeoutMs;
  operation.hops = hops;
  operation.reads = reads;
  operation.context = context;
  operation.identity = identity;
  operation.ticket = ticket;
  operation.isQueued = isQueued;
  return operation;
}

function isWhole(gathered: readonly (Result | null)[]): gathered is readonly Result[] {
  return gathered.every((result) => result !== null);
}

/** True when none of `keys` changed between two answers of their log. */
function agree(first: Result, second: Result, keys: readonly Key[]): boolean {
  const versions = new Map(first.records.map(({ key, version }) => [key, version]));
  const same =
    first.records.length === second.records.length &&
    second.records.every(({ key, version }) => versions.get(key) === version);
  if (!same || first.records.length === keys.length) return same;
  // An absent key may have been written and deleted in between.
  return first.deletes === second.deletes && first.ballot === second.ballot;
}

function withoutValues(part: Result): Result {
  return partResult(part.records.map(withoutValue), part, part);
}

export function withoutValue({ key, version }: StoredRecord): StoredRecord {
  return { key, value: NO_BYTES, version };
}

/** Makes the answer to a part: existing records, and a stamp to detect changes of absent keys. */
export function partResult(
  records: readonly StoredRecord[],
  stamp: { readonly deletes: number; readonly ballot: number },
  from: Pick<Result, 'epoch' | 'bucket' | 'server'>,
): Result {
  const result = Result.draft(Code.Ok);
  result.found = true;
  result.epoch = from.epoch;
  result.bucket = from.bucket;
  result.server = from.server;
  result.records = records;
  result.participants = 1;
  result.deletes = stamp.deletes;
  result.ballot = stamp.ballot;
  return result;
}
