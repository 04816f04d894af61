import { assert } from '../common/assert.js';
import { CachedMap } from '../common/cache-budget.js';
import { Code } from '../common/codes.js';
import type { Key } from '../common/ids.js';
import { KeptVersion } from '../common/kept-version.js';
import { LIMITS } from '../common/limits.js';
import { type Operation, sizeOf } from '../common/operation.js';
import {
  answerAt,
  type Change,
  FIRST_REVISION,
  type KeyVersion,
  type OrderedRequest,
  type Revision,
  type Space,
} from '../common/ordered.js';
import type { LogHostWith } from '../replication/replication-context.js';
import type { OrderedLog } from './ordered-log.js';
import type { FormerVersions } from './former-versions.js';
import { LaggingWatchers } from './lagging-watchers.js';
import type { RangeReader } from './range-reader.js';
import { beyondGaps, type BlockPosition, readableFrom, watchableAfter } from './rows.js';
import type { SpaceWriter } from './space-writer.js';
import { bytesOfChange, changeIn, type Watcher, Watchers } from '../watches/watchers.js';

type ChangesRequest = Extract<OrderedRequest, { type: 'changes' }>;

/** Estimated memory of a cached previous version, excluding its keys and values, bytes. */
const VERSION_BYTES = 600;
/**
 * Sent in place of a key's previous version that the history no longer has, or that does not fit
 * into the answer.
 */
const UNKNOWN = { value: null, created: 0, modified: 0, writes: 0, lease: 0 } as const;

/** Serves the committed transactions of a log's ordered namespaces to their watchers (W1). */
export class ChangeFeed {
  private readonly watchers: Watchers;
  private readonly lagging: LaggingWatchers;
  /**
   * Maps each recently sent version of a key to the version that it replaced, so that this is
   * looked up only once for all watchers.
   */
  private readonly replaced: CachedMap<KeyVersion, KeptVersion>;

  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: LogHostWith<'requests' | 'integrity' | 'caches'>,
    reader: RangeReader,
    private readonly former: FormerVersions,
  ) {
    this.watchers = new Watchers(host.requests.slices, host.caches);
    this.replaced = new CachedMap(host.caches);
    this.lagging = new LaggingWatchers(spaces, log, host, reader, former, (...found) => {
      this.tell(...found);
    });
  }

  get isWatched(): boolean {
    return this.watchers.any;
  }

  /** Call when a transaction is committed. */
  onCommitted(prefix: Key, { revision, versions, block = 0, deleted }: Change): void {
    if (!this.watchers.follows(prefix)) return;
    const listed = { revision, block, versions: versions.map((one) => new KeptVersion(one)) };
    const change = deleted === undefined ? listed : { ...listed, deleted };
    this.watchers.onCommitted(prefix, change, (watcher, own) => {
      const { request, space, operation } = watcher;
      // The answer needs the primary's lease, because a newer primary may have committed further
      // changes.
      if (!this.log.mayAnswer(request)) {
        this.host.requests.route(request, operation);
        return;
      }
      try {
        const changes = [this.shownTo(watcher, own)];
        this.spaces.answer(request, space, answerAt(own.revision, { changes }));
      } catch (error) {
        const { integrity } = this.host;
        integrity.onDamaged(integrity.note(error), request, operation, this.log.id);
      }
    });
  }

  /** Answers the long polls whose wait has expired, with their position and no changes. */
  tick(): void {
    const { now } = this.host;
    for (const watcher of [...this.watchers.takeDue(now), ...this.lagging.takeDue(now)]) {
      const { request, operation, space, after } = watcher;
      if (!this.log.mayAnswer(request)) this.host.requests.route(request, operation);
      else this.spaces.answer(request, space, answerAt(this.spaces.rows.atMost(space, after)));
    }
  }

  /**
   * Call when the namespace was deleted. Its waiting watch requests go back to the router, which
   * refuses them.
   */
  forget(prefix: Key): void {
    const { slices } = this.host.requests;
    for (const { request, operation } of this.watchers.forget(prefix))
      slices.route(request, operation);
  }

  end(): void {
    this.replaced.clear();
    const all = [...this.watchers.end(), ...this.lagging.end()];
    for (const { request, operation } of all) this.host.requests.slices.route(request, operation);
  }

  /**
   * Returns the revision after which the watch starts, normally the watcher's position. If the
   * history from there is already deleted (compacted), skips the deleted revisions that are known
   * not to have changed the watched keys, so that the watch need not fail.
   */
  private startOf(space: Space, { range, after }: ChangesRequest): Revision {
    const { compacted } = this.spaces.rows.stateOf(space, true);
    const noted = after < compacted ? this.watchers.noted({ space, range, after }) : null;
    return noted === null ? after : Math.min(compacted, (noted[0] ?? Infinity) - 1);
  }

  /** Answers with the next changes after a revision, or waits for them. */
  watch(request: number, operation: Operation, space: Space, asked: ChangesRequest): void {
    const state = this.spaces.rows.stateOf(space, true);
    const { revision, gaps } = state;
    const start = this.startOf(space, asked);
    // After a restore from a backup, the revision jumps ahead, over the numbers that writes after
    // the backup may have used. A watcher positioned in such a gap has seen writes that no longer
    // exist.
    const isLost = gaps.some(({ after, end }) => start > after && start < end - 1);
    if (isLost || start < watchableAfter(state)) {
      const oldest = readableFrom(state, start);
      const why =
        `the watch needs the changes of revision ${start + 1}, which are no longer in the ` +
        `history (compacted); a new watch can start after revision ${oldest}`;
      this.host.requests.refuse(request, this.log.id, Code.Compacted, why, oldest);
      return;
    }
    const { range, waitMs, previous: wantsPrevious, within } = asked;
    const after = Math.max(start, FIRST_REVISION);
    const untilMs = this.host.now + waitMs;
    const watcher = { request, operation, space, range, after, untilMs, wantsPrevious, within };
    const noted = after >= revision ? [] : this.watchers.noted(watcher);
    if (noted?.length === 0) {
      watcher.after = Math.max(after, revision);
      this.wait(watcher, revision);
      return;
    }
    const [first = after + 1] = noted ?? [];
    const changes = noted?.map((one) => this.watchers.at(space.prefix, one));
    if (changes?.every((change) => change !== undefined)) this.tell(watcher, changes, revision);
    else this.search({ ...watcher, after: first - 1 }, revision);
  }

  /**
   * Parks a watcher that is up to date. If its long poll has already expired, answers with the
   * newest revision and no changes instead.
   */
  private wait(watcher: Watcher, newest: Revision): void {
    if (this.host.now < watcher.untilMs) this.watchers.add(watcher, newest);
    else this.spaces.answer(watcher.request, watcher.space, answerAt(newest));
  }

  /** Looks for changes of the watched keys in all transactions after the watcher's position. */
  private search(watcher: Watcher, newest: Revision): void {
    const last = beyondGaps(this.spaces.rows.stateOf(watcher.space, true), watcher.after);
    if (last > watcher.after) {
      this.tell(watcher, [], last);
      return;
    }
    const recent = this.watchers.since(watcher.space.prefix, watcher.after, newest);
    if (recent === null) this.lagging.add(watcher);
    else this.tell(watcher, recent, newest);
  }

  /**
   * Adds the keys' previous versions to a change, if the watcher asked for them. Values that do not
   * fit into the answer are omitted, and the client reads them itself. That can happen when a lease
   * with many keys expires.
   */
  private shownTo({ space, wantsPrevious }: Watcher, change: Change): Change {
    if (!wantsPrevious) return change;
    const { revision, block = 0 } = change;
    if (revision <= this.spaces.rows.stateOf(space, true).compacted) {
      // The history no longer has the previous values, so each key that had one gets a placeholder.
      // Even a key created in this revision may have had one, because a transaction can delete a
      // key and create it again.
      const replacing = change.versions.filter(({ key, created }) => {
        return created !== revision || this.former.existedBefore(space, { revision, block }, key);
      });
      return { ...change, previous: replacing.map(({ key }) => ({ ...UNKNOWN, key })) };
    }
    const previous: KeyVersion[] = [];
    let bytes = sizeOf(change.versions);
    for (const newer of change.versions) {
      const { key } = newer;
      if (bytes > LIMITS.getrBytes) {
        const isReplacing = this.former.existedBefore(space, { revision, block }, key);
        if (isReplacing) previous.push({ ...UNKNOWN, key });
        continue;
      }
      const version = this.replacedBy(space, { revision, block }, newer);
      if (version === undefined) continue;
      bytes += sizeOf([version]);
      previous.push(bytes > LIMITS.getrBytes ? { ...version, value: null } : version);
    }
    return { ...change, previous };
  }

  private replacedBy(
    space: Space,
    place: BlockPosition,
    newer: KeyVersion,
  ): KeyVersion | undefined {
    const known = this.replaced.get(newer);
    if (known !== undefined) return known;
    const found = this.former.replacedBy(space, place, newer.key);
    if (found === undefined) return undefined;
    // Caches a copy, because the value may be a slice of a larger history block, which it would
    // keep in memory.
    const kept = new KeptVersion({ ...found, value: found.value && new Uint8Array(found.value) });
    this.replaced.add(newer, kept, VERSION_BYTES + sizeOf([newer, kept]));
    return kept;
  }

  /**
   * Answers with the changes of the watched keys, or waits for the first one. A large answer is
   * truncated, but never within a transaction.
   */
  private tell(watcher: Watcher, changes: Iterable<Change>, newest: Revision): void {
    const { request, space, range, within } = watcher;
    const own: Change[] = [];
    let upTo = newest;
    let bytes = 0;
    let passed = watcher.after;
    for (const change of changes) {
      assert(change.revision > passed, 'a watcher receives each transaction once, in order');
      passed = change.revision;
      const found = change.revision <= newest ? changeIn(change, range, within) : null;
      if (found === null) continue;
      const part = this.shownTo(watcher, found);
      bytes += bytesOfChange(part) + sizeOf(part.previous ?? []);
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
    } else if (upTo === revision) this.wait({ ...watcher, after: upTo }, revision);
    else if (this.host.now >= watcher.untilMs) this.spaces.answer(request, space, answerAt(upTo));
    else this.search({ ...watcher, after: upTo }, revision);
  }
}
