import type { Key } from '../common/ids.js';
import { KeptVersion } from '../common/kept-version.js';
import { LIMITS } from '../common/limits.js';
import { type Operation, sizeOf } from '../common/operation.js';
import {
  answerAt,
  type Change,
  type KeyVersion,
  type OrderedRequest,
  type Revision,
} from '../common/ordered.js';
import { type ChangedRow, recordsIn } from '../protocol/history-block.js';
import { STAMP_BYTES } from '../protocol/stored-value.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { OrderedLog } from './ordered-log.js';
import type { FormerVersions } from './former-versions.js';
import type { NamedRow, RangeReader } from './range-reader.js';
import {
  APART,
  blockRow,
  firstIn,
  keyOfNewest,
  type Place,
  Row,
  type Space,
  unpackVersion,
} from './rows.js';
import type { SpaceWriter } from './space-writer.js';
import { changeIn, countedBytes, type Watcher, Watchers } from './watchers.js';

/** Blocks of the history that are read at once for one watcher. */
const BLOCKS_AT_ONCE = 8;

/** Memory for replaced versions, and that of one beside keys and values, in bytes. */
const REPLACED_BYTES = 8 * 1024 * 1024;
const VERSION_BYTES = 600;

type Rows = readonly NamedRow[] | null;

/** The transactions of the ordered namespaces of a log, for their watchers (W1). */
export class ChangeFeed {
  private readonly watchers = new Watchers();
  /** What the versions replaced that were sent lately, so that their watchers share it. */
  private readonly replaced = new Map<KeyVersion, KeptVersion>();
  private replacedBytes = 0;

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: ReplicationContext,
    private readonly reader: RangeReader,
    private readonly former: FormerVersions,
  ) {}

  get isWatched(): boolean {
    return this.watchers.any;
  }

  /** Call when a transaction is committed. */
  onCommitted(prefix: Key, { revision, versions, block = 0 }: Change): void {
    if (!this.watchers.follows(prefix)) return;
    const change = { revision, block, versions: versions.map((one) => new KeptVersion(one)) };
    this.watchers.onCommitted(prefix, change, (watcher, own) => {
      const { request, space, operation } = watcher;
      // Another primary may have continued from here.
      if (!this.log.holdsLease) {
        this.host.route(request, operation);
        return;
      }
      try {
        const changes = [this.shownTo(watcher, own)];
        this.spaces.answer(request, space, answerAt(own.revision, { changes }));
      } catch (error) {
        this.host.noteDamage(error);
        this.host.onDamaged(request, operation, this.log.id);
      }
    });
  }

  /** Reports progress to watchers that have waited long enough. */
  tick(): void {
    for (const watcher of this.watchers.takeDue(this.host.now)) {
      const { request, operation, space, after } = watcher;
      if (!this.log.holdsLease) this.host.route(request, operation);
      else this.spaces.answer(request, space, answerAt(after));
    }
  }

  end(): void {
    for (const { request, operation } of this.watchers.end()) this.host.route(request, operation);
  }

  /** Answers with the next changes after a revision, or waits for them. */
  watch(
    request: number,
    operation: Operation,
    space: Space,
    { range, after, waitMs, previous }: Extract<OrderedRequest, { type: 'changes' }>,
  ): void {
    const { revision } = this.spaces.rows.stateOf(space, true);
    const untilMs = this.host.now + waitMs;
    const watcher = { request, operation, space, range, after, untilMs, wantsPrevious: previous };
    const noted = after === revision ? [] : this.watchers.noted(watcher);
    if (noted?.length === 0) {
      watcher.after = revision;
      this.watchers.add(watcher);
      return;
    }
    const [first = after + 1] = noted ?? [];
    const changes = noted?.map((one) => this.watchers.at(space.prefix, one));
    if (changes?.every((change) => change !== undefined)) this.tell(watcher, changes, revision);
    else this.search({ ...watcher, after: first - 1 }, revision);
  }

  /** Looks for changes of the watched keys in all transactions after the watcher's position. */
  private search(watcher: Watcher, newest: Revision): void {
    const recent = this.watchers.since(watcher.space.prefix, watcher.after, newest);
    if (recent === null) this.catchUp(watcher, newest);
    else this.tell(watcher, recent, newest);
  }

  /** Reads transactions that are not in memory any more. */
  private catchUp(watcher: Watcher, newest: Revision): void {
    const { space, after } = watcher;
    // The last block that begins with the next transaction, or before it.
    this.reader.page(
      space,
      blockRow(after + 2),
      (found) => {
        const { name = '' } = found?.[0] ?? {};
        const isBlock = name.startsWith(Row.block);
        if (found === null || !isBlock) this.readOn(watcher, newest, found);
        else {
          const from = blockRow(firstIn(name) - 1);
          const read = (rows: Rows): void => this.readOn(watcher, newest, rows);
          this.reader.page(space, from, read, BLOCKS_AT_ONCE);
        }
      },
      1,
      true,
    );
  }

  /** Goes on with the transactions after the watcher's position in these blocks. */
  private readOn(watcher: Watcher, newest: Revision, rows: Rows): void {
    const { request, operation, space, after } = watcher;
    if (rows === null) {
      this.host.onDamaged(request, operation, this.log.id);
      return;
    }
    const { revision, compacted } = this.spaces.rows.stateOf(space, true);
    if (compacted > after || !this.log.holdsLease) {
      this.host.route(request, operation);
      return;
    }
    const changes: Change[] = [];
    let upTo = after;
    let bytes = 0;
    for (const { block, changed } of recordsAfter(after, rows)) {
      if (bytes > LIMITS.getrBytes) break;
      upTo += 1;
      const change = this.changeOf(space, { revision: upTo, block }, changed);
      bytes += sizeOf(change.versions);
      changes.push(change);
    }
    if (changes.length === 0) {
      // The next transaction is missing, and searching again would not find it.
      this.host.guarded(() => this.former.onMissing(space, after + 1));
      this.host.onDamaged(request, operation, this.log.id);
      return;
    }
    this.watchers.extend(space.prefix, changes, revision);
    this.tell(watcher, changes, Math.min(newest, upTo));
  }

  private changeOf(space: Space, place: Place, changed: readonly ChangedRow[]): Change {
    const versions = changed.flatMap(({ name, row }): KeyVersion[] | KeyVersion => {
      const [key, bytes] = [keyOfNewest(name), row.subarray(STAMP_BYTES)];
      const version = unpackVersion(key, bytes);
      return version.value === APART ? (this.former.versionIn(space, key, bytes) ?? []) : version;
    });
    return { ...place, versions: versions.map((one) => new KeptVersion(one)) };
  }

  /**
   * Adds the versions that the transaction replaced, if the watcher wants them. The end of a lease
   * may delete more than an answer can have; the client reads the rest itself.
   */
  private shownTo({ space, wantsPrevious }: Watcher, change: Change): Change {
    if (!wantsPrevious) return change;
    const previous: KeyVersion[] = [];
    let bytes = sizeOf(change.versions);
    const { revision, block = 0 } = change;
    for (const newer of change.versions) {
      const version = this.replacedBy(space, { revision, block }, newer);
      if (version === undefined) continue;
      bytes += sizeOf([version]);
      previous.push(bytes > LIMITS.getrBytes ? { ...version, value: null } : version);
    }
    return { ...change, previous };
  }

  private replacedBy(space: Space, place: Place, newer: KeyVersion): KeyVersion | undefined {
    const known = this.replaced.get(newer);
    if (known !== undefined) return known;
    const found = this.former.replacedBy(space, place, newer.key);
    if (found === undefined) return undefined;
    if (this.replacedBytes > REPLACED_BYTES) {
      this.replaced.clear();
      this.replacedBytes = 0;
    }
    // A copy, because the value may be a part of a block of the history.
    const kept = new KeptVersion({ ...found, value: found.value && new Uint8Array(found.value) });
    this.replaced.set(newer, kept);
    this.replacedBytes += VERSION_BYTES + sizeOf([newer, kept]);
    return kept;
  }

  /**
   * Answers with the changes of the watched keys, or waits for the first one. A large answer ends
   * early, but never within a transaction.
   */
  private tell(watcher: Watcher, changes: Iterable<Change>, newest: Revision): void {
    const { request, space, range } = watcher;
    const own: Change[] = [];
    let upTo = newest;
    let bytes = 0;
    for (const change of changes) {
      const found = change.revision <= newest ? changeIn(change, range) : null;
      if (found === null) continue;
      const part = this.shownTo(watcher, found);
      bytes += countedBytes(part.versions) + sizeOf(part.previous ?? []);
      if (own.length > 0 && bytes > LIMITS.getrBytes) {
        upTo = change.revision - 1;
        break;
      }
      own.push(part);
    }
    const { revision } = this.spaces.rows.stateOf(space, true);
    if (own.length > 0) {
      if (upTo === revision) this.watchers.answered(watcher, upTo);
      this.spaces.answer(request, space, answerAt(upTo, { changes: own }));
    } else if (upTo === revision) this.watchers.add({ ...watcher, after: upTo });
    else if (this.host.now >= watcher.untilMs) this.spaces.answer(request, space, answerAt(upTo));
    else this.search({ ...watcher, after: upTo }, revision);
  }
}

interface Recorded {
  readonly block: Revision;
  readonly changed: readonly ChangedRow[];
}

/** Yields the transactions after a revision from blocks of the history, up to the first gap. */
function* recordsAfter(after: Revision, blocks: readonly NamedRow[]): Generator<Recorded> {
  let next = after + 1;
  for (const { name, bytes } of blocks) {
    if (!name.startsWith(Row.block)) return;
    const block = firstIn(name);
    if (block > next) return;
    for (const changed of recordsIn(bytes, next - block)) {
      next += 1;
      yield { block, changed };
    }
  }
}
