import { Buffer } from 'node:buffer';

import { BLOCK_BYTES } from '../../../../src/core/records/history-block.js';
import { COPIED_BYTES } from '../../../../src/core/ordered/rows.js';
import { LARGE_BYTES } from '../../../../src/storage/engine/value-entries.js';
import type { Prng } from '../../../../src/tools/checkers/prng.js';
import { deleteOp, putOp, rangeOp } from '../../../../src/tools/harness/etcd-requests.js';
import {
  Compare,
  type DeepPartial,
  type RangeRequest,
  type RequestOp,
  type TxnRequest,
} from '../../../../src/wire/gen/etcd/rpc.js';
import { bytes } from '../support.js';
import type { Pair } from './pair.js';

const HIGHEST = Number.MAX_SAFE_INTEGER;
const LEASES = ['1', '2', '3', '-5', '9223372036854775807'];
const NONE = bytes('');
const OPEN_END = bytes('\0');
/** Values in the rows of their keys, in rows of their own, in value files, and beyond a block. */
const VALUE_SIZES = [COPIED_BYTES, LARGE_BYTES, BLOCK_BYTES].flatMap((size) => {
  return [size - 100, size - 1, size, size + 1];
});
const FILTERS = ['minModRevision', 'maxModRevision', 'minCreateRevision', 'maxCreateRevision'];

/** Draws requests of all kinds with all options, valid or not. */
export class RandomRequests {
  /** True if the puts of the present transaction may keep a value or a lease. */
  private mayKeep = true;

  constructor(
    private readonly pair: Pair,
    private readonly random: Prng,
    private readonly key: () => Buffer,
    private readonly limits: readonly number[],
  ) {}

  /** Sends one request to both systems. */
  async next(): Promise<unknown> {
    const { pair, random } = this;
    if (this.oneIn(25)) await this.watch();
    // etcd panics if a put keeps the value of a key that its transaction has deleted.
    this.mayKeep = this.oneIn(3);
    const draw = random.whole(0, 199);
    if (draw < 50) return pair.range(this.read());
    if (draw < 100) return pair.put(this.put());
    if (draw < 108) return pair.delete(this.delete());
    if (draw < 182) return pair.txn([], this.transaction(0));
    if (draw < 191) return pair.grant(this.lease(), random.pick([1000, 9e9, 9e9 + 1]));
    if (draw < 193) return pair.revoke(random.pick([...LEASES, '0']));
    if (draw < 197) return pair.timeToLive(random.pick([...LEASES, '0']), this.oneIn(2));
    return draw < 199 ? pair.leases() : pair.compact(this.past());
  }

  /** Has no negative revision, which etcd refuses in a transaction: see docs/etcd.md. */
  read(): DeepPartial<RangeRequest> {
    const { random } = this;
    return {
      ...this.range(),
      limit: this.oneIn(3) ? random.pick([...this.limits, -1, HIGHEST]) : 0,
      revision: this.oneIn(4) ? Math.max(0, this.past()) : 0,
      ...(this.oneIn(3) && { sortOrder: random.whole(0, 2), sortTarget: random.whole(0, 4) }),
      keysOnly: this.oneIn(6),
      countOnly: this.oneIn(8),
      serializable: this.oneIn(8),
      ...(this.oneIn(5) && { [random.pick(FILTERS)]: this.past() }),
    };
  }

  private async watch(): Promise<void> {
    const { pair, random } = this;
    const wanted = random.pick([0, 0, this.past(), pair.revision + 3]);
    // etcd 3.5.16 drops a delete at the compacted revision, and takes no negative start.
    const isUsable = wanted > 0 && wanted !== pair.compacted && wanted < HIGHEST;
    await pair.watch({
      ...this.range(),
      startRevision: isUsable ? wanted : 0,
      prevKv: this.oneIn(2),
      fragment: this.oneIn(4),
      filters: random.pick([[], [], [0], [1]]),
    });
  }

  private transaction(depth: number): TxnRequest {
    const step = (): RequestOp => {
      const draw = this.random.whole(0, 3);
      if (draw === 0) return putOp(this.put());
      if (draw === 1 && !this.mayKeep) return deleteOp(this.delete());
      if (draw !== 2 || depth === 3) return rangeOp(this.read());
      return { request: { $case: 'requestTxn', value: this.transaction(depth + 1) } };
    };
    const compare = this.upTo(2, () => this.comparison());
    return { compare, success: this.upTo(4, step), failure: this.upTo(2, step) };
  }

  private comparison(): Compare {
    const { random } = this;
    const operands: Compare['targetUnion'][] = [
      { $case: 'version', value: random.whole(-1, 3) },
      { $case: 'createRevision', value: random.pick([0, this.past()]) },
      { $case: 'modRevision', value: random.pick([0, this.past()]) },
      { $case: 'value', value: this.value() },
      { $case: 'lease', value: random.pick(['0', this.lease()]) },
    ];
    const target = random.whole(0, 4);
    return Compare.create({
      ...(this.oneIn(3) ? this.range() : { key: this.keyOrNone() }),
      target,
      result: random.whole(0, 3),
      targetUnion: operands[this.oneIn(30) ? random.whole(0, 5) : target],
    });
  }

  private put() {
    const ignoreValue = this.mayKeep && this.oneIn(7);
    return {
      key: this.keyOrNone(),
      value: ignoreValue && !this.oneIn(10) ? NONE : this.value(),
      lease: this.oneIn(8) ? this.lease() : '0',
      prevKv: this.oneIn(3),
      ignoreValue,
      ignoreLease: this.mayKeep && this.oneIn(8),
    };
  }

  private delete() {
    return { ...(this.oneIn(3) ? this.range() : { key: this.keyOrNone() }), prevKv: this.oneIn(2) };
  }

  private range(): { key: Buffer; rangeEnd: Buffer } {
    const rangeEnd = this.random.pick([NONE, this.key(), this.key(), OPEN_END]);
    return { key: this.keyOrNone(), rangeEnd };
  }

  private keyOrNone(): Buffer {
    return this.oneIn(300) ? NONE : this.key();
  }

  private value(): Buffer {
    const { random } = this;
    if (this.oneIn(4)) return Buffer.alloc(random.pick(VALUE_SIZES), random.whole(0, 255));
    return bytes(random.pick(['', '1', '2', '\xff', `v${random.whole(0, 999)}`]));
  }

  private lease(): string {
    return this.random.pick(LEASES);
  }

  private past(): number {
    const { revision, compacted } = this.pair;
    if (!this.oneIn(20)) return Math.max(compacted, revision - this.random.whole(0, 40));
    return this.random.pick([-1, 1, compacted - 1, compacted, revision + 1, HIGHEST]);
  }

  private upTo<T>(most: number, make: () => T): T[] {
    return Array.from({ length: this.random.whole(0, most) }, make);
  }

  private oneIn(times: number): boolean {
    return this.random.chance(1 / times);
  }
}
