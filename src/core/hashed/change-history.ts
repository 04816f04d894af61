import { Code, CODES } from '../common/codes.js';
import {
  ballotEpoch,
  type BucketId,
  type LogId,
  type Ordinal,
  type Sequence,
} from '../common/ids.js';
import { Operation, type Result } from '../common/operation.js';
import { OperationKind } from '../common/operation-kinds.js';
import type { Change, Follow } from '../common/ordered.js';
import { Turns } from '../common/turns.js';
import { Cohort, type Lagging } from '../watches/cohort.js';
import { pageOf } from '../watches/watchers.js';
import { type Entry, EntryKind } from '../protocol/entry.js';
import type { LogPlace } from '../replication/lineage.js';
import type { Environment, HostWith } from '../protocol/server-context.js';
import type { ReplicaState } from '../replication/replica-state.js';
import { NO_LOG } from '../view/log-layout.js';
import { storedRange } from '../view/namespace.js';
import { isUp, stageOf } from '../view/view.js';
import { intentFor, shown, versionsIn } from './entry-changes.js';
import { followed } from './log-feed.js';

/** Bytes of a log that are read at once. */
const READ_BYTES = 1024 * 1024;
/** Reads that are under way on one server. Others wait, so that memory stays bounded. */
const READS_AT_ONCE = 8;
/** Time for the answer of another server, ms. */
const ANSWER_MS = 1000;
/** Time in which a server that is down may return with the changes that a watcher needs, ms. */
const RETURN_MS = 30_000;

interface Found {
  readonly changes: readonly Change[];
  readonly upTo: Sequence;
}

/** Changes that a request needs from this server's disk. */
interface Wanted extends Lagging {
  readonly user: string;
  readonly log: LogId;
  readonly bucket: BucketId;
  readonly done: (found: Found | null) => void;
}

/** A request whose changes other servers may have. */
interface Search {
  readonly request: number;
  readonly operation: Operation;
  readonly follow: Follow;
  readonly place: LogPlace;
  readonly asked: Set<Ordinal>;
  /** Servers that did not answer, although they may have them. */
  readonly silent: Ordinal[];
}

/**
 * Reads changes for watchers from logs on disks (W1). A primary may lack what was logged before its
 * copy was made. Then it asks the other servers, because a server keeps the log of buckets that it
 * gave up for a while.
 */
export class ChangeHistory {
  private reads = 0;
  private readonly waiting = new Turns<Wanted>(({ user }) => user);
  /** When a search first missed each server that is down. */
  private readonly missed = new Map<Ordinal, { incarnation: number; sinceMs: number }>();

  constructor(
    private readonly host: HostWith<'requests'>,
    /** Returns the log if it is held here. */
    private readonly heldLog: (log: LogId) => ReplicaState | undefined,
  ) {}

  search(request: number, operation: Operation, place: LogPlace): void {
    const follow = operation.ordered;
    if (follow?.type !== 'follow') return;
    this.read(operation, { ...follow, log: place.log, after: place.after }, (found) => {
      if (found !== null) {
        this.answer(request, place, { ...found, changes: changesFor(follow, found) });
        return;
      }
      const asked = new Set([this.host.self]);
      this.askNext({ request, operation, follow, place, asked, silent: [] });
    });
  }

  /** Answers a primary that searches a log. */
  serve(request: number, operation: Operation, follow: Follow): void {
    const { host } = this;
    const { bucket } = operation;
    const { log, server, after } = follow;
    if (server !== host.self) {
      // The link to that server broke.
      host.requests.refuse(request, NO_LOG, Code.Unavailable, `server ${server} did not answer`);
      return;
    }
    this.read(operation, follow, (found) => {
      const { commitPoint = 0, last = 0 } = this.heldLog(log) ?? {};
      if (found !== null) {
        const changes = changesFor(follow, found);
        host.requests.answer(request, followed(host, [bucket], found.upTo, changes));
      } else if (commitPoint <= after && after < last) {
        const why = 'the changes that the watch needs are not yet committed on this server';
        host.requests.refuse(request, NO_LOG, Code.Unavailable, why);
      } else
        host.requests.refuse(
          request,
          NO_LOG,
          Code.Compacted,
          'this server does not have the changes that the watch needs to resume',
        );
    });
  }

  private askNext(search: Search): void {
    const { host } = this;
    const { request, operation, follow, place, silent } = search;
    const server = this.nextServer(search);
    if (server === undefined) {
      const awaited = silent.find((one) => isUp(host.view, one)) ?? this.awaitedServer();
      if (awaited === undefined) {
        const why = 'no running server still has the changes that the watch needs to resume';
        host.requests.refuse(request, NO_LOG, Code.Compacted, why);
      } else {
        const why = `server ${awaited}, which may have the changes for the watch, did not answer`;
        host.requests.refuse(request, NO_LOG, Code.Unavailable, why);
      }
      return;
    }
    search.asked.add(server);
    const part = host.requests.expectResult((result) => this.onAnswer(search, server, result));
    const { log, after } = place;
    const asked = { ...follow, log, after, server };
    host.outbox.forward(server, part, partOf(operation, asked, host));
  }

  /** Chooses by the present view, because a server may return during the search. */
  private nextServer({ operation, asked }: Search): Ordinal | undefined {
    const { view } = this.host;
    const servers = [...(view.rows[operation.bucket]?.replicas ?? []), ...view.members.keys()];
    return servers.find((one) => !asked.has(one) && isUp(view, one));
  }

  /** Returns a server that is down and may only be restarting. */
  private awaitedServer(): Ordinal | undefined {
    const { view, now } = this.host;
    let awaited: Ordinal | undefined;
    for (const { ordinal, incarnation } of view.members.values()) {
      if (stageOf(view.members.get(ordinal)) !== 'down') {
        this.missed.delete(ordinal);
        continue;
      }
      const known = this.missed.get(ordinal);
      const sinceMs = known?.incarnation === incarnation ? known.sinceMs : now;
      this.missed.set(ordinal, { incarnation, sinceMs });
      if (now - sinceMs < RETURN_MS) awaited = ordinal;
    }
    return awaited;
  }

  private onAnswer(search: Search, server: Ordinal, { code, ordered }: Result): void {
    if (code === Code.Ok && ordered !== null) {
      const { changes, revision: upTo } = ordered;
      this.answer(search.request, search.place, { changes, upTo });
      return;
    }
    if (CODES[code].retryable) search.silent.push(server);
    this.askNext(search);
  }

  private answer(request: number, { last, buckets }: LogPlace, { changes, upTo }: Found): void {
    this.host.requests.answer(request, followed(this.host, buckets, Math.min(upTo, last), changes));
  }

  /** Reads committed changes from this server's disk; null if it does not have them. */
  private read(
    { identity: user, bucket, key }: Operation,
    { log, after, range }: Follow,
    done: (found: Found | null) => void,
  ): void {
    this.waiting.add({ user, log, after, bucket, range: storedRange(key, range), done });
    this.begin();
  }

  /** Reads for the oldest request of the next user, and for all others that the read passes. */
  private begin(): void {
    const first = this.reads < READS_AT_ONCE ? this.waiting.take() : undefined;
    if (first === undefined) return;
    this.reads += 1;
    const { log, after, bucket } = first;
    const cohort = new Cohort<Wanted>(after);
    const end = (): void => {
      this.reads -= 1;
      for (const [one, changes] of cohort.served()) {
        if (one !== first && !this.waiting.delete(one)) continue;
        one.done(pageOf(changes, one.range, cohort.upTo));
      }
      if (cohort.upTo === after) first.done(null);
      this.begin();
    };
    this.entriesFrom(log, after + 1, READ_BYTES, (entries) => {
      cohort.join(first);
      for (const one of this.waiting)
        if (one.log === log && one.bucket === bucket) cohort.join(one);
      const { founded = 0 } = this.host.view.rows[bucket] ?? {};
      // Entries that were given up with a lost replica set are no part of the history (D6).
      if (entries.some(({ ballot }) => ballotEpoch(ballot) < founded)) end();
      else this.convert({ log, entries, at: 0, cohort }, new Map(), end);
    });
  }

  /** Passes on committed entries; none if they are not kept here. */
  private entriesFrom(
    log: LogId,
    from: Sequence,
    bytes: number,
    done: (entries: readonly Entry[]) => void,
  ): void {
    const { host } = this;
    const read = (isFormer: boolean, last: Sequence, otherwise: () => void): void => {
      const token = host.expect((completion) => {
        const found = completion.type === 'logRead' ? (completion.entries ?? []) : [];
        const entries = found.filter(({ sequence }) => sequence <= last);
        if (entries.length === 0) otherwise();
        else done(entries);
      });
      host.outbox.readLog(token, log, from, bytes, isFormer);
    };
    const readFormer = (): void => read(true, Infinity, () => done([]));
    const held = this.heldLog(log);
    if (held === undefined) readFormer();
    else read(false, held.commitPoint, readFormer);
  }

  /** Converts entries from `at` on. Reads the intents of transactions that began before. */
  private convert(reading: Reading, intents: Map<Sequence, Entry>, done: () => void): void {
    const { log, entries, cohort } = reading;
    for (; reading.at < entries.length && !cohort.isFull; reading.at += 1) {
      const entry = entries[reading.at]!;
      if (entry.kind === EntryKind.Intent) intents.set(entry.sequence, entry);
      const begun = intentFor(entry);
      const intent = intents.get(begun) ?? null;
      if (begun !== 0 && intent === null) {
        this.entriesFrom(log, begun, 1, ([found]) => {
          if (found?.kind !== EntryKind.Intent) done();
          else this.convert(reading, intents.set(begun, found), done);
        });
        return;
      }
      intents.delete(begun);
      cohort.add({ revision: entry.sequence, versions: versionsIn(entry, intent) });
    }
    done();
  }
}

function changesFor({ previous }: Follow, { changes }: Found): Change[] {
  return changes.map((change) => shown(change, previous));
}

/** Entries that are being converted. */
interface Reading {
  readonly log: LogId;
  readonly entries: readonly Entry[];
  /** Index of the next entry. */
  at: number;
  readonly cohort: Cohort<Wanted>;
}

function partOf(
  { key, client, bucket, context, identity }: Operation,
  follow: Follow,
  { view }: Environment,
): Operation {
  const { epoch = 0 } = view.rows[bucket] ?? {};
  return Operation.of({
    kind: OperationKind.Follow,
    key,
    client,
    bucket,
    bucketEpoch: epoch,
    timeoutMs: ANSWER_MS,
    context,
    identity,
    ordered: follow,
  });
}
