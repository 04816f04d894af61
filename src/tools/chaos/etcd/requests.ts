import { int64Of } from '../../../core/common/int64.js';
import {
  type Branches,
  type Comparison,
  Field,
  type KeyRange,
  type LeaseId,
  only,
  type OrderedRequest,
  type ReadOptions,
  Relation,
  type Revision,
  type Step,
} from '../../../core/common/ordered.js';
import { toBytes } from '../../checkers/history.js';
import type { OrderedHistory } from '../../checkers/ordered.js';
import type { Prng } from '../../checkers/prng.js';

/** Keys are `GROUP/NUMBER`. Only those of the first groups get leases. */
const LEASED = ['a', 'b', 'c'];
/** Only these are deleted without a put, so that the checker can tell that from a lease's end. */
const PLAIN = ['d', 'e'];
const GROUPS = [...LEASED, ...PLAIN];
const KEYS_EACH = 4;
export const ALL_KEYS: KeyRange = { start: '', end: '' };
/** Reads and watches begin at most this number of revisions in the past. */
const PAST = 300;
/** Requests use one of this number of the newest leases. */
const LEASES = 6;
const TTL_MS = 2000;

/** Draws requests that `OrderedHistory` can judge, and that etcd's API can express. */
export class RandomRequests {
  private serial = 0;

  constructor(
    private readonly random: Prng,
    private readonly history: OrderedHistory,
  ) {}

  /** `watched`: all transactions up to this one are known, so they may be compacted. */
  next(watched: Revision): OrderedRequest {
    const { random } = this;
    const draw = random.whole(0, 199);
    if (draw < 60) return { type: 'read', range: this.range(), options: this.options() };
    if (draw < 110) return alone(this.put(random.pick(GROUPS), random.chance(0.5)));
    if (draw < 120) return alone(this.delete(random.pick(PLAIN)));
    if (draw < 185) return { type: 'transact', ...this.branches(GROUPS) };
    if (draw < 186)
      return { type: 'compact', revision: Math.max(1, watched - random.whole(0, PAST)) };
    const lease = this.lease();
    if (draw < 188 || lease === 0) {
      return { type: 'grant', lease: int64Of(2n ** 62n + BigInt(++this.serial)), ttlMs: TTL_MS };
    }
    if (draw < 189) return { type: 'revoke', lease };
    return draw < 195
      ? { type: 'renew', leases: [lease] }
      : { type: 'timeToLive', lease, withKeys: true };
  }

  range(): KeyRange {
    const { random } = this;
    const group = random.pick(GROUPS);
    return random.pick([ALL_KEYS, rangeOf(group), only(this.key(group))]);
  }

  /** Returns a revision that a client has seen. */
  past(): Revision {
    return Math.max(1, this.history.seen - this.random.whole(0, PAST));
  }

  /** Each write of a branch has a group of its own, because etcd refuses overlapping ones. */
  private branches(groups: readonly string[]): Branches {
    const { random } = this;
    const branch = (): Step[] => {
      const left = [...groups];
      const take = (): string => left.splice(random.whole(0, left.length - 1), 1)[0]!;
      const steps: Step[] = [this.put(take(), false)];
      if (random.chance(0.3)) steps.unshift(this.delete(take()));
      if (groups === GROUPS && random.chance(0.3)) {
        steps.push({ type: 'transact', ...this.branches(left) });
      }
      const read = { type: 'read', range: this.range(), options: this.options() } as const;
      return random.chance(0.2) ? [read] : steps.toSpliced(random.whole(0, steps.length), 0, read);
    };
    const conditions = Array.from({ length: random.whole(0, 2) }, () => this.condition());
    return { conditions, success: branch(), failure: branch() };
  }

  private condition(): Comparison {
    const { random } = this;
    const field = random.pick(Object.values(Field));
    const revision = Math.max(0, this.history.seen - random.whole(0, 20));
    const number = field === Field.Writes ? random.whole(0, 3) : revision;
    return {
      range: this.range(),
      field,
      relation: random.pick(Object.values(Relation)),
      number: field === Field.Lease ? this.lease() : number,
      value: toBytes(String(this.serial - random.whole(0, 20))),
    };
  }

  private options(): ReadOptions {
    const { random } = this;
    const filter = { minCreated: 0, maxCreated: 0, minModified: this.past(), maxModified: 0 };
    const sortBy = random.pick([Field.Value, Field.Created, Field.Modified, Field.Writes]);
    return {
      revision: random.chance(0.2) ? this.past() : 0,
      limit: random.pick([0, 0, 1, 3]),
      isReverse: random.chance(0.2),
      keysOnly: random.chance(0.1),
      countOnly: random.chance(0.1),
      withTotal: true,
      ...(random.chance(0.2) && { sortBy }),
      ...(random.chance(0.1) && { filter }),
    };
  }

  private put(group: string, countOnly: boolean): Step {
    const lease = LEASED.includes(group) && this.random.chance(0.2) ? this.lease() : 0;
    const value = toBytes(String(++this.serial));
    return { type: 'put', key: this.key(group), value, lease, countOnly };
  }

  private delete(group: string): Step {
    return { type: 'delete', range: rangeOf(group), countOnly: this.random.chance(0.5) };
  }

  private key(group: string): string {
    return `${group}/${this.random.whole(1, KEYS_EACH)}`;
  }

  private lease(): LeaseId {
    return this.history.leases.granted.at(-this.random.whole(1, LEASES)) ?? 0;
  }
}

function alone(step: Step): OrderedRequest {
  return { type: 'transact', conditions: [], success: [step], failure: [] };
}

function rangeOf(group: string): KeyRange {
  return { start: `${group}/`, end: `${group}0` };
}
