import {
  type Space,
  answerAt,
  FIRST_REVISION,
  isInFuture,
  type KeyVersion,
  onlyKeyOf,
  type OrderedRequest,
  type Revision,
} from '../common/ordered.js';
import { Code } from '../common/codes.js';
import { RunsResult } from '../common/kept-run.js';
import type { Operation } from '../common/operation.js';
import { LATE_SCAN } from '../records/scan-pages.js';
import type { ReplicationContext } from '../replication/replication-context.js';
import type { FormerVersions } from './former-versions.js';
import type { NewestReader } from './newest-reader.js';
import type { OrderedLog } from './ordered-log.js';
import { Page } from './page.js';
import type { RangeReader } from './range-reader.js';
import type { SpaceWriter } from './space-writer.js';

type Read = Extract<OrderedRequest, { type: 'read' }>;

/** Times that a read takes keys into memory. After that it is carried out without that. */
const MOST_LOADS = 8;

/** Reads of ranges, as the newest committed transaction or a former one left them (O1). */
export class RangeReads {
  constructor(
    private readonly spaces: SpaceWriter,
    private readonly log: OrderedLog,
    private readonly host: ReplicationContext,
    private readonly reader: RangeReader,
    private readonly newest: NewestReader,
    private readonly former: FormerVersions,
  ) {}

  /** `loads`: times that this read has taken keys into memory. */
  read(request: number, operation: Operation, space: Space, asked: Read, loads = 0): void {
    const { range, options } = asked;
    const state = this.spaces.rows.stateOf(space, true);
    const revision = options.revision === 0 ? state.revision : options.revision;
    if (!this.isReadable(request, operation, space, revision)) return;
    const key = onlyKeyOf(range);
    // A new namespace is not taken into memory, because a restore adds keys without transactions.
    const isNewest = revision === state.revision && revision > FIRST_REVISION;
    const page = new Page(options);
    if (key !== null) {
      const version = this.former.at(space, key, revision);
      if (version !== undefined) page.take(version);
    } else if (isNewest && !options.countOnly && !options.isReverse && loads < MOST_LOADS) {
      const runs = options.keysOnly ? null : this.newest.runs(space, range, options.limit);
      if (runs !== null) {
        const results = [new RunsResult(runs.parts)];
        this.spaces.answer(request, space, answerAt(revision, { results }), runs.hasMore);
        return;
      }
      const missing = this.newest.read(space, range, (one) => page.take(one));
      if (missing !== null) {
        this.newest.load(space, missing, (isLoaded) => {
          this.read(request, operation, space, asked, isLoaded ? loads + 1 : MOST_LOADS);
        });
        return;
      }
    } else {
      this.search(request, operation, space, asked, revision);
      return;
    }
    this.spaces.answer(
      request,
      space,
      answerAt(revision, { results: [page.result] }),
      page.hasMore,
    );
  }

  /** Reads the versions of a range from the store. */
  private search(
    request: number,
    operation: Operation,
    space: Space,
    { range, options }: Read,
    revision: Revision,
  ): void {
    const page = new Page(options);
    const endMs = this.host.now + operation.timeoutMs;
    const visit = (version: KeyVersion): boolean => this.host.now < endMs && page.take(version);
    const onRead = (isWhole: boolean): void => {
      if (this.host.now >= endMs) {
        this.host.refuse(request, this.log.id, Code.Unavailable, LATE_SCAN);
        return;
      }
      if (!isWhole) {
        this.host.onDamaged(request, operation, this.log.id);
        return;
      }
      const { compacted } = this.spaces.rows.stateOf(space, true);
      // Versions may have been removed while they were read.
      if (compacted > revision || !this.log.mayAnswer(request)) this.host.route(request, operation);
      else {
        const answer = answerAt(revision, { results: [page.result] });
        this.spaces.answer(request, space, answer, page.hasMore);
      }
    };
    const needed = { ...range, isBare: options.countOnly || options.keysOnly };
    this.reader.read(space, needed, revision, visit, onRead, options.isReverse);
  }

  /** Returns false if the request waits, or was refused because of its revision. */
  isReadable(request: number, operation: Operation, space: Space, wanted: Revision): boolean {
    if (this.log.unleased(request, operation)) return false;
    const { revision, compacted } = this.spaces.rows.stateOf(space, true);
    if (wanted <= revision && wanted >= compacted) return true;
    this.refuse(request, wanted, compacted, revision);
    return false;
  }

  refuse(request: number, revision: Revision, compacted: Revision, newest: Revision): void {
    const { host, log } = this;
    if (revision > newest) {
      host.refuse(request, log.id, Code.FutureRevision, isInFuture(revision, newest), newest);
    } else {
      const why = `revision ${revision} was removed; the oldest one that is left is ${compacted}`;
      host.refuse(request, log.id, Code.Compacted, why, compacted);
    }
  }
}
