import {
  type Space,
  answerAt,
  isInFuture,
  isUnsorted,
  type KeyRange,
  onlyKeyOf,
  type OrderedRequest,
  type Revision,
  type StepResult,
} from '../common/ordered.js';
import { Code } from '../common/codes.js';
import { RunsResult } from '../common/kept-run.js';
import type { Operation } from '../common/operation.js';
import { LATE_SCAN, restOf } from '../records/scan-pages.js';
import type { HostWith } from '../protocol/server-context.js';
import type { HistoryTrimmer } from './history-trimmer.js';
import type { OrderedLog } from './ordered-log.js';
import { mostOf, Page, PageBudget } from './page.js';
import type { Outcome, Readings, Sources } from './readings.js';
import { readableFrom, type ReadReach, seenBy, type SpaceState } from './rows.js';
import { type Base, KeyState, NO_CURSOR, type Reading, select } from './select.js';
import type { SpaceWriter } from './space-writer.js';
import { Gate } from '../common/operation-kinds.js';

type Read = Extract<OrderedRequest, { type: 'read' }>;

/** Times that a read takes keys into memory. After that it is carried out without that. */
const MOST_LOADS = 8;
/** A sorted read waits for loads only if its range has fewer keys than one turn may pass. */
const MOST_SORTED_KEYS = 4096;

/** Reads of ranges, as the newest committed transaction or a former one left them (O1). */
export class RangeReads {
  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: HostWith<'requests' | 'integrity'>,
    readonly readings: Readings,
    private readonly sources: Sources & {
      readonly history: Pick<HistoryTrimmer, 'hold' | 'heldIn'>;
    },
  ) {}

  /** `loads`: times that this read has taken keys into memory. */
  read(request: number, operation: Operation, space: Space, asked: Read, loads = 0): void {
    const { range, options } = asked;
    const { newest, former } = this.sources;
    const state = this.spaces.rows.stateOf(space, true);
    const revision = options.revision === 0 ? state.revision : options.revision;
    if (!this.admitsRevision(request, operation, space, revision)) return;
    if (options.holdsHistory === true) this.hold(space, Math.max(revision, state.trimmed));
    const key = onlyKeyOf(range);
    const isHidden = state.rangeTombstone !== null && key === null && options.after === undefined;
    if (isHidden && this.sources.counts.isEmpty(space, revision, range)) {
      const result = { versions: [], count: 0 };
      this.answer(request, space, { asked, revision, result, hasMore: false });
      return;
    }
    const isPlain = isUnsorted(options) && !options.countOnly;
    const isInMemory = revision === state.revision && loads < MOST_LOADS && newest.mayLoad(space);
    if (!isPlain || (key === null && (!isInMemory || options.isReverse))) {
      this.search(request, operation, space, asked, { revision, loads });
      return;
    }
    const runs =
      key !== null || options.keysOnly ? null : newest.runs(space, range, mostOf(options.limit));
    const page = new Page(options);
    if (key !== null) {
      const version = former.at(space, key, revision, undefined, options.keysOnly);
      if (version !== undefined) page.take(version);
    } else if (runs === null) {
      const missing = newest.read(space, range, (one) => page.take(one));
      if (missing !== null) {
        newest.load(space, missing, (isLoaded) => {
          this.read(request, operation, space, asked, isLoaded ? loads + 1 : MOST_LOADS);
        });
        return;
      }
    }
    const { versions } = page;
    const result =
      runs === null ? { versions, count: versions.length } : new RunsResult(runs.parts);
    const { hasMore } = runs ?? page;
    if (!hasMore || options.withTotal !== true) {
      this.answer(request, space, { asked, revision, result, hasMore });
      return;
    }
    this.inPages(
      request,
      operation,
      { space, revision },
      (base) => new KeyState(base).count(range),
      (count) => {
        this.answer(request, space, {
          asked,
          revision,
          result: { versions: result.versions, count },
          hasMore,
        });
      },
    );
  }

  /** Reads a range that is sorted, filtered or counted, or that is not in memory. */
  private search(
    request: number,
    operation: Operation,
    space: Space,
    asked: Read,
    { revision, loads }: { readonly revision: Revision; readonly loads: number },
  ): void {
    const { range, options } = asked;
    const begin = (base: Base) => select(new KeyState(base), range, options, new PageBudget());
    const onRead = (found: StepResult | null): void => {
      if (found === null) this.host.requests.refuse(request, this.log.id, Code.Invalid, NO_CURSOR);
      else {
        const { hasMore = false, ...result } = found;
        this.answer(request, space, { asked, revision, result, hasMore });
      }
    };
    // Each lock and election reads its few keys in the order of their creation.
    const isNewest = revision === this.spaces.rows.stateOf(space, true).revision;
    const isSorted = options.sortBy !== undefined && !options.countOnly;
    const found = isNewest && isSorted ? this.readings.atOnce(space, true, begin) : undefined;
    const again = (count: number): void => this.read(request, operation, space, asked, count);
    if (found !== undefined) onRead(found);
    else if (!(isNewest && isSorted && this.awaitsLoad(space, range, loads, again))) {
      this.inPages(request, operation, { space, revision }, begin, onRead);
    }
  }

  /**
   * Takes missing keys of a sorted range into memory, and then calls `again` with the new number of
   * loads. Returns false if the store must be read instead. The contenders of a lock share a load;
   * otherwise each of them would read all keys of the queue from the store.
   */
  awaitsLoad(
    space: Space,
    range: KeyRange,
    loads: number,
    again: (loads: number) => void,
  ): boolean {
    const { newest } = this.sources;
    if (loads >= MOST_LOADS || !newest.mayLoad(space)) return false;
    let keys = 0;
    const missing = newest.read(space, range, () => (keys += 1) < MOST_SORTED_KEYS);
    if (missing === null) return false;
    newest.load(space, missing, (isLoaded) => again(isLoaded ? loads + 1 : MOST_LOADS));
    return true;
  }

  private inPages<T>(
    request: number,
    operation: Operation,
    at: { readonly space: Space; readonly revision: Revision },
    begin: (base: Base) => Reading<T>,
    onRead: (value: T) => void,
  ): void {
    const untilMs = this.host.now + operation.timeoutMs;
    const run = { ...at, untilMs, ...reachOf(operation) };
    this.readings.inPages(run, begin, (outcome) => {
      if (outcome.type !== 'read') this.onFailed(request, operation, at.space, outcome);
      else if (this.log.mayAnswer(request)) onRead(outcome.value);
      else this.host.requests.route(request, operation);
    });
  }

  private answer(
    request: number,
    space: Space,
    page: { asked: Read; revision: Revision; result: StepResult; hasMore: boolean },
  ): void {
    const { asked, revision, result, hasMore } = page;
    const { after, sortBy, filter, isReverse, withTotal } = asked.options;
    const isListed = hasMore && sortBy === undefined && filter === undefined && !isReverse;
    if (isListed && (withTotal === true || after !== undefined)) {
      const range = after === undefined ? asked.range : restOf(asked.range, after, false);
      this.sources.counts.onListed(space, revision, range, result.versions);
    }
    const answer = answerAt(revision, { results: [result] });
    const newest =
      asked.options.revision === 0 ? 0 : this.spaces.rows.stateOf(space, true).revision;
    this.spaces.answer(request, space, newest > revision ? { ...answer, newest } : answer, hasMore);
  }

  /** See `HistoryTrimmer.hold`. */
  hold(space: Space, revision: Revision): void {
    this.sources.history.hold(space, revision);
  }

  /** Refuses a request whose reading has not finished, or routes it again. */
  onFailed(request: number, operation: Operation, space: Space, outcome: Outcome<unknown>): void {
    const { host, log } = this;
    if (outcome.type === 'damaged')
      host.integrity.onDamaged(outcome.damage, request, operation, log.id);
    else if (outcome.type === 'late')
      host.requests.refuse(request, log.id, Code.Unavailable, LATE_SCAN);
    else if (
      outcome.type !== 'unreadable' ||
      this.admitsRevision(request, operation, space, outcome.revision)
    ) {
      host.requests.route(request, operation);
    }
  }

  /** Returns false if the request waits, or was refused because of its revision. */
  admitsRevision(request: number, operation: Operation, space: Space, wanted: Revision): boolean {
    if (!this.log.passes(Gate.Lease, request, operation)) return false;
    const state = this.spaces.rows.stateOf(space, true);
    // Only a hold from before the compaction reaches behind it.
    const { isForNames = false, holdsHistory: holds } = reachOf(operation);
    const holdsHistory = holds === true && wanted >= this.sources.history.heldIn(space);
    const oldest = readableFrom(seenBy(state, { isForNames, holdsHistory }), wanted);
    if (wanted <= state.revision && wanted === oldest) return true;
    const { code, detail, version } = refusalAt(wanted, state);
    this.host.requests.refuse(request, this.log.id, code, detail, version);
    return false;
  }
}

/** Counts need the history from the compacted revision on. */
function reachOf({ ordered }: Operation): ReadReach {
  if (ordered?.type !== 'read') return {};
  const {
    namesOnly = false,
    holdsHistory = false,
    keysOnly,
    countOnly,
    withTotal,
  } = ordered.options;
  return countOnly || withTotal === true ? {} : { isForNames: namesOnly && keysOnly, holdsHistory };
}

/** Returns the refusal of a read at a revision that is compacted, or later than the state. */
export function refusalAt(
  wanted: Revision,
  state: SpaceState,
): { readonly code: Code; readonly detail: string; readonly version: Revision } {
  const { revision: newest } = state;
  if (wanted > newest) {
    return { code: Code.FutureRevision, detail: isInFuture(wanted, newest), version: newest };
  }
  const version = readableFrom(state, wanted);
  const detail =
    `revision ${wanted} is no longer in the namespace's history (compacted); the next ` +
    `revision that can be read is ${version}`;
  return { code: Code.Compacted, detail, version };
}
