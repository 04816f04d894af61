import type { Change, KeyVersion, Revision, Space } from '../common/ordered.js';
import { KeptVersion } from '../common/kept-version.js';
import { Turns } from '../common/turns.js';
import { Damage, NO_DAMAGE } from '../protocol/integrity.js';
import { DamagedBucket } from '../protocol/outbox.js';
import { type Recorded, transactionsIn } from '../records/history-block.js';
import { STAMP_BYTES } from '../records/stored-value.js';
import type { HostWith } from '../protocol/server-context.js';
import { Cohort } from '../watches/cohort.js';
import type { FormerVersions } from './former-versions.js';
import type { OrderedLog } from './ordered-log.js';
import type { NamedRow, RangeReader } from './range-reader.js';
import {
  APART,
  beyondGaps,
  blockRow,
  firstIn,
  keyOfNewest,
  Row,
  unpackVersion,
  valueRow,
  watchableAfter,
} from './rows.js';
import type { SpaceWriter } from './space-writer.js';
import type { Watcher } from '../watches/watchers.js';
import type { NeededRow } from '../protocol/outbox.js';

/** Blocks of the history that are read in one turn of the event loop. */
const BLOCKS_AT_ONCE = 8;
/** A request waits this long for its read, beyond the time that it would wait for a change, ms. */
const PATIENCE_MS = 500;
/** A read continues for this part of that time, so that a long search takes few requests, ms. */
const SEARCH_MS = 100;

type Rows = readonly NamedRow[] | Damage;

/** Receives all changes of the watcher's keys up to a revision. */
type OnFound = (watcher: Watcher, changes: readonly Change[], upTo: Revision) => void;

/** A read of the history. It begins at the position of `first`. */
interface Read {
  readonly first: Watcher;
  readonly cohort: Cohort<Watcher>;
}

/**
 * Watchers of ordered namespaces that need transactions from the store (W1). One read is under way
 * at a time, for the oldest watcher of the next user and for all others that it passes.
 */
export class LaggingWatchers {
  private readonly waiting = new Turns<Watcher>(({ operation }) => operation.identity);
  private read: Read | null = null;

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: HostWith<'requests' | 'integrity'>,
    private readonly reader: RangeReader,
    private readonly former: FormerVersions,
    private readonly onFound: OnFound,
  ) {}

  add(watcher: Watcher): void {
    this.waiting.add(watcher);
    this.begin();
  }

  /** Removes and returns the watchers that have waited too long for reads of other watchers. */
  takeDue(now: number): Watcher[] {
    const due = Array.from(this.waiting).filter((watcher) => {
      return watcher.untilMs + PATIENCE_MS <= now && watcher !== this.read?.first;
    });
    for (const watcher of due) this.waiting.delete(watcher);
    return due;
  }

  /** Removes and returns all watchers. */
  end(): Watcher[] {
    const all = Array.from(this.waiting);
    this.waiting.clear();
    this.read = null;
    return all;
  }

  /** If true, the read stops, because `takeDue` would discard what it has found for a watcher. */
  private get isAnyDue(): boolean {
    const { now } = this.host;
    return Array.from(this.waiting).some(({ untilMs }) => untilMs + SEARCH_MS <= now);
  }

  private begin(): void {
    const first = this.read === null ? this.waiting.next() : undefined;
    if (first === undefined) return;
    this.read = { first, cohort: new Cohort(first.after) };
    this.readNext(this.read);
  }

  private readNext(read: Read): void {
    // The read is shared, so it does not wait behind the other reads of the first watcher's user.
    const space = { ...read.first.space, user: '' };
    const onLast = (found: Rows): void => {
      const name = found instanceof Damage ? '' : (found[0]?.name ?? '');
      if (!name.startsWith(Row.block)) this.onBlocks(read, found);
      else {
        const from = blockRow(firstIn(name) - 1);
        const onPage = (rows: Rows): void => this.onBlocks(read, rows);
        onPage.cold = (rows: readonly NamedRow[]) => this.coldValues(read, rows);
        this.reader.page(space, from, onPage, BLOCKS_AT_ONCE);
      }
    };
    // The last block that begins with the next transaction, or before it.
    this.reader.page(space, blockRow(read.cohort.upTo + 2), onLast, 1, true);
  }

  /** Returns the cold large values that the changes in the blocks have written or replaced. */
  private coldValues({ first, cohort }: Read, blocks: readonly NamedRow[]): NeededRow[] {
    const changes = Array.from(recordsAfter(cohort.upTo, blocks)).flatMap(({ changed }) => changed);
    return this.spaces.rows.coldIn(changes, ({ name, row, former }) => {
      const key = keyOfNewest(name);
      this.former.versionIn(first.space, key, row.subarray(STAMP_BYTES));
      if (first.wantsPrevious && former.length > 0) this.former.versionIn(first.space, key, former);
    });
  }

  private onBlocks(read: Read, rows: Rows): void {
    if (this.read !== read) return;
    const { first, cohort } = read;
    if (rows instanceof Damage) return this.finish(read, rows);
    let damage: Damage | null = null;
    try {
      if (this.isReadable(first, cohort.upTo)) {
        const before = cohort.upTo;
        this.passOn(read, rows);
        // If the next transaction is missing, searching again would not find it.
        if (cohort.upTo <= before) {
          this.former.onMissing(first.space, before + 1);
          damage = NO_DAMAGE;
        } else if (!cohort.isFull && rows[BLOCKS_AT_ONCE - 1]?.name.startsWith(Row.block)) {
          const state = this.spaces.rows.stateOf(first.space, true);
          const hasNext =
            cohort.upTo < state.revision && beyondGaps(state, cohort.upTo) === cohort.upTo;
          if (hasNext && !this.isAnyDue) return this.readNext(read);
        }
      }
    } catch (error) {
      damage = this.host.integrity.note(error);
    }
    this.finish(read, damage);
  }

  private passOn({ first, cohort }: Read, blocks: readonly NamedRow[]): void {
    const { space } = first;
    cohort.join(first);
    for (const one of this.waiting) if (one.space.prefix === space.prefix) cohort.join(one);
    for (const { block, changed, deleted } of recordsAfter(cohort.upTo, blocks)) {
      const versions = changed.map(({ name, row }) =>
        unpackVersion(keyOfNewest(name), row, STAMP_BYTES),
      );
      const change = { revision: cohort.upTo + 1, block, versions, ...(deleted && { deleted }) };
      const completed = new Map<KeyVersion, KeyVersion | undefined>();
      cohort.add(change, (stored, { wantsPrevious }) => {
        if (completed.has(stored)) return completed.get(stored);
        const version = this.withValue(space, stored);
        completed.set(stored, version);
        const bytes = version?.value?.length ?? 0;
        // Replaced values fill an answer, too, and what does not fit would be read again.
        cohort.spend((stored.value === APART ? bytes : 0) + (wantsPrevious ? 2 * bytes : 0));
        return version;
      });
      if (cohort.isFull) return;
    }
  }

  /** Reads a large value. A lost one stays `APART`, and fails only the watchers of its key. */
  private withValue(space: Space, stored: KeyVersion): KeyVersion | undefined {
    const { rows } = this.spaces;
    const name = stored.value === APART ? valueRow(stored.key, stored.modified) : null;
    if (name === null || rows.isLost(space, name)) return new KeptVersion(stored);
    const value = rows.committed(space, name);
    return value === null ? undefined : new KeptVersion({ ...stored, value });
  }

  /** Answers the watchers that the read has advanced. `damage`: null unless it has failed. */
  private finish({ first, cohort }: Read, damage: Damage | null): void {
    const { host, waiting } = this;
    for (const [watcher, changes] of cohort.served()) {
      if (!waiting.delete(watcher)) continue;
      const { request, operation } = watcher;
      const met = host.integrity.guarded(() => {
        if (this.isReadable(watcher, watcher.after)) this.deliver(watcher, changes, cohort.upTo);
        else host.requests.route(request, operation);
      });
      if (met instanceof Damage) host.integrity.onDamaged(met, request, operation, this.log.id);
    }
    if (waiting.delete(first)) {
      if (damage === null) host.requests.route(first.request, first.operation);
      else host.integrity.onDamaged(damage, first.request, first.operation, this.log.id);
    }
    this.read = null;
    this.begin();
  }

  /** Passes on the changes before the first one with a lost value. Throws if there is none. */
  private deliver(watcher: Watcher, changes: readonly Change[], upTo: Revision): void {
    const { space } = watcher;
    for (const [at, { revision, versions }] of changes.entries()) {
      const lost = versions.find(({ value }) => value === APART);
      if (lost === undefined) continue;
      const key = space.prefix + valueRow(lost.key, revision);
      if (at === 0)
        throw new DamagedBucket(
          space.bucket,
          'a value that a watch must deliver is missing from the history',
          key,
        );
      this.onFound(watcher, changes.slice(0, at), revision - 1);
      return;
    }
    this.onFound(watcher, changes, upTo);
  }

  /** False if the transactions after a revision were removed, or another primary may have more. */
  private isReadable({ request, space }: Watcher, after: Revision): boolean {
    const state = this.spaces.rows.stateOf(space, true);
    return this.log.mayAnswer(request) && watchableAfter(state) <= after;
  }
}

interface InBlock extends Recorded {
  readonly block: Revision;
}

/** Yields the transactions after a revision from blocks of the history, up to the first gap. */
function* recordsAfter(after: Revision, blocks: readonly NamedRow[]): Generator<InBlock> {
  let next = after + 1;
  for (const { name, bytes } of blocks) {
    if (!name.startsWith(Row.block)) return;
    const block = firstIn(name);
    if (block > next) return;
    for (const recorded of transactionsIn(bytes, next - block)) {
      next += 1;
      yield { block, ...recorded };
    }
  }
}
