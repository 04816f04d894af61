// The state of a log whose buckets come from logs that have ended.
import { describe, expect, test } from '@jest/globals';

import { bucketInPool } from '../../../src/core/view/key-location.js';
import { DEDUP_LIMITS, type DedupVerdict } from '../../../src/core/protocol/request-results.js';
import { Entry, EntryKind } from '../../../src/core/protocol/entry.js';
import { ReplicaState } from '../../../src/core/replication/replica-state.js';
import { successorOf } from '../../../src/core/replication/successors.js';
import { MapStore } from '../cluster.js';

const KEYS = { bucketCount: 4, policy: 'ring' };

/** A key of each bucket. */
const NAMES = [0, 1, 2, 3].map((bucket) => {
  for (let at = 0; ; at += 1) if (bucketInPool(`key${at}`, KEYS) === bucket) return `key${at}`;
});

interface Write {
  readonly bucket: number;
  readonly number: number;
  readonly client?: string;
  readonly resolvedBelow?: number;
  readonly atMs?: number;
}

/** A log in which these writes, and its end, are committed. */
function logOf(id: number, buckets: readonly number[], writes: readonly Write[], ballot = 1) {
  const state = new ReplicaState(id, buckets, KEYS);
  const append = (kind: EntryKind, write: Partial<Write>, key: string): void => {
    const { client = '', number = 0, resolvedBelow = 0, atMs = state.clockMs } = write;
    const [sequence, version] = [state.last + 1, state.version + 1];
    const value = kind === EntryKind.Set ? new Uint8Array(1) : null;
    state.append(
      Entry.of({
        kind,
        sequence,
        ballot,
        version,
        atMs,
        client,
        clientSequence: number,
        resolvedBelow,
        key,
        value,
      }),
    );
  };
  for (const write of writes) {
    append(EntryKind.Set, { client: 'client', ...write }, NAMES[write.bucket]!);
  }
  append(EntryKind.End, {}, '');
  state.commitAll(new MapStore());
  state.clock.set(state.clockMs, 0);
  return state;
}

function successor(buckets: readonly number[], former: readonly ReplicaState[], now = 0) {
  return successorOf(99, buckets, former, KEYS, now);
}

function verdict({ dedup }: ReplicaState, number: number, client = 'client'): DedupVerdict {
  return dedup.lookup(client, number);
}

describe('a log that follows others', () => {
  test('continues from the highest sequence, ballot and version, with nothing prepared', () => {
    const long = logOf(
      1,
      [0],
      [1, 2, 3, 4].map((number) => ({ bucket: 0, number })),
      2,
    );
    const short = logOf(2, [1], [{ bucket: 1, number: 5 }], 7);
    const state = successor([0, 1], [long, short]);
    expect(state).toMatchObject({ id: 99, buckets: [0, 1], last: 5, commitPoint: 5, version: 5 });
    expect(state).toMatchObject({ newestBallot: 7, ended: false, empty: false, inDoubt: false });
  });

  test('was compared with others, and is exact, only if all former ones were', () => {
    const [first, second] = [logOf(1, [0], []), logOf(2, [1], [])];
    first.verified = true;
    first.promised = 20;
    expect(successor([0, 1], [first, second])).toMatchObject({ verified: false, promised: 19 });
    second.verified = true;
    expect(successor([0, 1], [first, second])).toMatchObject({ verified: true, exact: true });
    second.exact = false;
    expect(successor([0, 1], [first, second]).exact).toBe(false);
  });
});

describe('retries (D4)', () => {
  test('are recognised by the log that has the bucket now, through any number of changes', () => {
    const writes = [0, 1, 2, 3].map((bucket) => ({ bucket, number: 10 + bucket }));
    let parts = [logOf(1, [0, 1, 2, 3], writes)];
    const changes = [
      [
        [0, 1],
        [2, 3],
      ],
      [[0, 1, 2, 3]],
      [[0, 2], [1], [3]],
      [
        [1, 3],
        [0, 2],
      ],
    ];
    for (const groups of changes) {
      parts = groups.map((buckets) => {
        const former = parts.filter((part) => part.buckets.some((one) => buckets.includes(one)));
        return successor(buckets, former);
      });
      for (const part of parts) {
        for (const { bucket, number } of writes) {
          const isHere = part.buckets.includes(bucket);
          expect(verdict(part, number)).toEqual(
            isHere ? expect.objectContaining({ bucket }) : 'new',
          );
        }
      }
    }
  });

  test('of settled requests are refused, whichever log had them', () => {
    const settled = logOf(
      1,
      [0],
      [
        { bucket: 0, number: 3 },
        { bucket: 0, number: 8, resolvedBelow: 6 },
      ],
    );
    const other = logOf(
      2,
      [1],
      [
        { bucket: 1, number: 4 },
        { bucket: 1, number: 7 },
      ],
    );
    const joined = successor([0, 1], [settled, other]);
    // The client has the results of all requests below 6.
    expect([3, 4, 5].map((number) => verdict(joined, number))).toEqual(Array(3).fill('resolved'));
    expect([7, 8].map((number) => typeof verdict(joined, number))).toEqual(['object', 'object']);
    expect(verdict(joined, 9)).toBe('new');
    // The floor goes on in a log that has no result of the client.
    const part = successor([1], [successor([0, 1], [settled, logOf(2, [1], [])])]);
    expect([5, 6].map((number) => verdict(part, number))).toEqual(['resolved', 'new']);
  });

  test('by clients of other buckets take no space', () => {
    const whole = logOf(
      1,
      [0, 1],
      [
        { bucket: 0, number: 1, client: 'one' },
        { bucket: 1, number: 1, client: 'two' },
      ],
    );
    const clients = successor([1], [whole])
      .dedup.rows()
      .map(({ client }) => client);
    expect(clients).toEqual(['two']);
  });

  test('by a client of two logs are counted once, on every replica', () => {
    const { unresolved, results } = DEDUP_LIMITS;
    const write = (bucket: number) => ({ bucket, number: 1 });
    const joined = successor([0, 1], [logOf(1, [0], [write(0)]), logOf(2, [1], [write(1)])]);
    // A replica that came by a snapshot drops the same results when there are too many.
    const copy = new ReplicaState(99, [0, 1], KEYS);
    copy.load(joined.meta());
    const { dedup } = joined;
    const result = dedup.lookup('client', 1);
    if (typeof result === 'string') throw new Error('the result is lost');
    const clients = results / unresolved;
    for (let client = 0; client < clients; client += 1) {
      for (let number = 1; number <= unresolved; number += 1) {
        for (const state of [joined, copy]) {
          state.dedup.record(`client ${client}`, number, 0, 0, result);
        }
      }
    }
    expect(copy.dedup.rows()).toEqual(dedup.rows());
  });
});

describe('the clock', () => {
  test('continues from the earliest of the former ones, so that no value ends early', () => {
    const early = logOf(1, [0], [{ bucket: 0, number: 1, atMs: 5000 }]);
    const late = logOf(2, [1], [{ bucket: 1, number: 2, atMs: 9000 }]);
    const state = successor([0, 1], [early, late], 300);
    expect(state.clockMs).toBe(5000);
    expect(state.clock.at(300)).toBe(5300);
    expect(state.clock.at(1300)).toBe(6300);
  });

  test('leaves the age of results as it was', () => {
    const early = logOf(1, [0], [{ bucket: 0, number: 1, client: 'one', atMs: 5000 }]);
    const late = logOf(
      2,
      [1],
      [
        { bucket: 1, number: 1, client: 'two', atMs: 8000 },
        { bucket: 1, number: 1, client: 'three', atMs: 9000 },
      ],
    );
    const rows = successor([0, 1], [early, late]).dedup.rows();
    const ages = new Map(rows.map(({ client, atMs }) => [client, 5000 - atMs]));
    expect(ages).toEqual(
      new Map([
        ['one', 0],
        ['two', 1000],
        ['three', 0],
      ]),
    );
  });
});
