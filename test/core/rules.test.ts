// Small rules that the machines of the core are made of.
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

import { describe, expect, test } from '@jest/globals';

import { DEDUP_AGE_MS, RequestResults } from '../../src/core/protocol/request-results.js';
import { Entry, EntryKind } from '../../src/core/protocol/entry.js';
import { ballotEpoch, makeBallot, MAX_INCARNATION } from '../../src/core/common/ids.js';
import { PrimaryLease } from '../../src/core/replication/primary-lease.js';
import { FailureDetector } from '../../src/core/view-leader/failures/failure-detector.js';
import { afterUncertainty, Operation, Result } from '../../src/core/common/operation.js';
import { PreparedEntries } from '../../src/core/replication/prepared-entries.js';
import { Code, CODES } from '../../src/core/common/codes.js';
import {
  tidied,
  withAdmitted,
  withoutDown,
  withTarget,
} from '../../src/core/view/replica-set-changes.js';
import { rowOf } from './views.js';
import { WRITE_RESULT } from './write-result.js';

describe('refusals', () => {
  test('every code has a name, a gRPC status, an exit code and, unless it is Ok, a hint', () => {
    const rows = Object.entries(CODES);
    expect(rows).toHaveLength(Object.keys(Code).length);
    for (const [code, { name, grpcStatus, exitCode, hint }] of rows) {
      const well = Number(code) === Code.Ok;
      expect(name).toMatch(/^[A-Z_]+$/);
      expect(grpcStatus === 0).toBe(well);
      expect(exitCode === 0).toBe(well);
      expect(hint === '').toBe(well);
    }
    expect(new Set(rows.map(([, { name }]) => name)).size).toBe(rows.length);
  });

  test('only what has no effect or is protected by its number may be sent again', () => {
    for (const { name, retryable, noEffect } of Object.values(CODES)) {
      expect(retryable && !noEffect ? name : 'OUTCOME_UNKNOWN').toBe('OUTCOME_UNKNOWN');
    }
  });

  test('after an attempt of unknown outcome a refused write is unknown, a read is not (D4)', () => {
    const operation = (kind: 1 | 2): Operation => Operation.of({ kind, key: 'k' });
    for (const code of Object.values(Code)) {
      const result = Result.of({ code, detail: 'why' });
      expect(afterUncertainty(operation(1), result)).toBe(result);
      const told = afterUncertainty(operation(2), result).code;
      expect(told).toBe(CODES[code].noEffect ? Code.OutcomeUnknown : code);
    }
  });
});

describe('ballots', () => {
  test('order by bucket epoch, then by incarnation', () => {
    expect(makeBallot(2, 1)).toBeGreaterThan(makeBallot(1, MAX_INCARNATION));
    expect(makeBallot(2, 2)).toBeGreaterThan(makeBallot(2, 1));
    expect(ballotEpoch(makeBallot(7, MAX_INCARNATION))).toBe(7);
    expect(Number.isSafeInteger(makeBallot(2 ** 32, MAX_INCARNATION))).toBe(true);
  });
});

describe('the table of retries (D4)', () => {
  test('keeps the first result of a number, and drops what the client has settled', () => {
    const table = new RequestResults();
    table.record('c', 1, 0, 0, WRITE_RESULT);
    table.record('c', 1, 0, 0, { ...WRITE_RESULT, version: 9 });
    expect(table.lookup('c', 1)).toEqual(WRITE_RESULT);
    table.record('c', 2, 2, 0, WRITE_RESULT);
    expect(table.lookup('c', 1)).toBe('resolved');
    expect(table.lookup('c', 3)).toBe('new');
    expect(table.lookup('other', 1)).toBe('new');
  });

  test('distinguishes a number that was given up from a new one, above all that it ever had, too', () => {
    const table = new RequestResults();
    table.record('c', 5, 0, 0, WRITE_RESULT);
    table.record('c', 3, 0, 0, WRITE_RESULT);
    table.record('c', 3, 9, 0, WRITE_RESULT);
    expect(table.lookup('c', 3)).toEqual(WRITE_RESULT);
    expect(table.lookup('c', 5)).toBe('resolved');
    expect(table.lookup('c', 8)).toBe('resolved');
    expect(table.lookup('c', 9)).toBe('new');
  });

  test('forgets clients that were silent for long, and only those', () => {
    const table = new RequestResults();
    table.record('silent', 1, 0, 0, WRITE_RESULT);
    table.record('late', 1, 0, DEDUP_AGE_MS, WRITE_RESULT);
    table.record('busy', 1, 1, DEDUP_AGE_MS + 10_000, WRITE_RESULT);
    expect(table.rows().map(({ client }) => client)).toEqual(['late', 'busy']);
  });

  test('survives a snapshot', () => {
    const table = new RequestResults();
    table.record('c', 3, 2, 5, WRITE_RESULT);
    const copy = new RequestResults();
    copy.load(table.rows());
    expect(copy.rows()).toEqual(table.rows());
    expect(copy.lookup('c', 1)).toBe('resolved');
  });
});

describe('the lease', () => {
  test('counts from when the answered beacon was sent (D1)', () => {
    const lease = new PrimaryLease(-Infinity);
    lease.sent(1000);
    expect(lease.holds(2, 1000, 700)).toBe(false);
    // The answer came late; that does not make the lease longer.
    lease.answer(2, 1, 1000, 1);
    expect(lease.holds(2, 1699, 700)).toBe(true);
    expect(lease.holds(2, 1700, 700)).toBe(false);
    expect(lease.holds(3, 1100, 700)).toBe(false);
  });

  test('does not count answers to beacons of a former incarnation', () => {
    const lease = new PrimaryLease(-Infinity);
    lease.answer(2, 1, 5000, 1);
    expect(lease.holds(2, 5001, 700)).toBe(false);
  });

  test('an answer from a newer view counts only when that view is adopted here, too', () => {
    const lease = new PrimaryLease(-Infinity);
    lease.sent(1000);
    lease.answer(2, 5, 1000, 4);
    expect(lease.holds(2, 1001, 700)).toBe(false);
    lease.adopted(5);
    expect(lease.holds(2, 1001, 700)).toBe(true);
  });

  test('a new primary waits for the grace after the last beacon it received (V2)', () => {
    const lease = new PrimaryLease(-Infinity);
    lease.beacon(1, 3, 1000);
    const wait = lease.waits([1, 2], 4, 1200, 800);
    expect(wait.over(lease, 1799)).toBe(false);
    expect(wait.over(lease, 1800)).toBe(true);
    // The former primary shows that it has stepped down.
    lease.beacon(1, 3, 2000);
    const shorter = lease.waits([1], 5, 2000, 800);
    lease.beacon(1, 5, 2001);
    expect(shorter.over(lease, 2001)).toBe(true);
  });

  test('after a restart the grace counts from the start: beacons may have been answered before', () => {
    const lease = new PrimaryLease(1000);
    expect(lease.waits([1], 2, 1001, 800).over(lease, 1799)).toBe(false);
  });
});

describe('the failure detector', () => {
  const settings = { downAfterMs: 1000, replaceAfterMs: 30_000, startupGraceMs: 10_000 };
  const none = { dead: new Set<number>(), lost: new Set<number>(), leaving: new Set<number>() };

  test('silence makes a server down, then replaced; a word makes it neither', () => {
    const detector = new FailureDetector(settings);
    for (const server of [1, 2, 3]) detector.heard(server, 0);
    for (const server of [1, 2]) detector.heard(server, 900);
    expect(detector.look([1, 2, 3], [], none, 999).down).toEqual([]);
    expect(detector.look([1, 2, 3], [], none, 1000).down).toEqual([3]);
    detector.markDown(3, 1000);
    for (const server of [1, 2]) detector.heard(server, 30_900);
    expect(detector.look([1, 2], [3], none, 30_999).replaced).toEqual([]);
    expect(detector.look([1, 2], [3], none, 31_000).replaced).toEqual([3]);
    detector.heard(3, 31_001);
    expect(detector.look([1, 2], [3], none, 31_002).replaced).toEqual([]);
  });

  test('after a start of the view leader no server is down before the grace is over', () => {
    const detector = new FailureDetector(settings);
    for (const server of [1, 2, 3]) detector.expect(server, false, 0);
    expect(detector.look([1, 2, 3], [], none, 9999)).toEqual({
      down: [],
      replaced: [],
      massFailure: null,
    });
    for (const server of [1, 2]) detector.heard(server, 9999);
    expect(detector.look([1, 2, 3], [], none, 10_000).down).toEqual([3]);
  });

  test('after a start in a large cluster, no server is down while others still register', () => {
    const detector = new FailureDetector(settings);
    const all = Array.from({ length: 1000 }, (_, at) => at + 1);
    for (const server of all) detector.expect(server, false, 0);
    const downAt = (now: number, registered: number) => {
      for (const server of all.slice(0, registered)) detector.heard(server, now);
      return detector.look(all, [], none, now).down;
    };
    expect([downAt(9000, 700), downAt(12_000, 900), downAt(15_000, 999)]).toEqual([[], [], []]);
    expect(downAt(20_000, 999)).toEqual([1000]);
  });

  test('unread input of the view leader excuses silence, unless a peer misses the server', () => {
    const detector = new FailureDetector(settings);
    const downAt = (now: number, backlogMs: number, isMissed = false) => {
      for (const server of [1, 2]) detector.heard(server, now);
      const evidence = { holders: () => null, isMissed: () => isMissed, isHeldBack: () => false };
      return detector.look([1, 2, 3], [], none, now, { ...evidence, backlogMs }).down;
    };
    detector.heard(3, 0);
    expect([downAt(3000, 2500), downAt(3000, 2500, true), downAt(3000, 0)]).toEqual([[], [3], [3]]);
    expect(downAt(11_000, 11_000)).toEqual([3]);
  });

  test('the last of one or two is taken out alone, but not the half that is left (V6)', () => {
    const detector = new FailureDetector(settings);
    for (const server of [1, 2, 3, 4]) detector.heard(server, 0);
    detector.heard(4, 5000);
    const { down, massFailure } = detector.look([1, 2, 3, 4], [], none, 5000);
    expect(down).toEqual([]);
    expect(massFailure).toMatchObject({ silent: 3, all: 4 });
  });

  test('servers that say goodbye go at once, also all together', () => {
    const detector = new FailureDetector(settings);
    for (const server of [1, 2, 3]) detector.heard(server, 0);
    const leaving = new Set([1, 2, 3]);
    const findings = detector.look([1, 2, 3], [], { ...none, leaving }, 500);
    expect(findings).toEqual({ down: [1, 2, 3], replaced: [], massFailure: null });
    // The others are still silent.
    const one = detector.look([1, 2, 3], [], { ...none, leaving: new Set([1]) }, 5000);
    expect(one.down).toEqual([1]);
    expect(one.massFailure).toMatchObject({ silent: 2, all: 3 });
  });
});

describe('rows of the bucket table', () => {
  const up =
    (...servers: number[]) =>
    (server: number): boolean =>
      servers.includes(server);

  test('lose servers that are down, but never the last copies (D6)', () => {
    const row = rowOf(5, [1, 2, 3]);
    expect(withoutDown(row, up(2, 3))).toMatchObject({ replicas: [2, 3], target: [1, 2, 3] });
    expect(withoutDown(row, up())).toBeNull();
    expect(withoutDown(row, up(1, 2, 3))).toBeNull();
  });

  test('keep a former holder until its successor is in', () => {
    const row = rowOf(5, [1, 2, 3], [4, 2, 3]);
    const admitted = withAdmitted(row, 4, 2, up(1, 2, 3, 4), () => ({ zone: '', machine: '' }));
    expect(admitted).toMatchObject({ replicas: [4, 2, 3], sets: true });
    const two = withAdmitted(rowOf(5, [1, 2, 3], [4, 5, 3]), 4, 2, up(1, 2, 3, 4, 5), () => ({
      zone: '',
      machine: '',
    }));
    expect(two.replicas).toHaveLength(3);
    expect(two.replicas).toEqual(expect.arrayContaining([4, 3, 1]));
    expect(two.replicas[0]).toBe(4);
  });

  test('a lost learner changes the epoch, a new one does not', () => {
    const row = rowOf(5, [1, 2], [1, 3]);
    expect(withTarget(row, [1, 4])?.sets).toBe(true);
    expect(withTarget(row, [1, 3, 4])?.sets).toBe(false);
    expect(withTarget(row, [1, 3])).toBeNull();
  });

  test('are tidied when everything wanted is there', () => {
    expect(tidied(rowOf(5, [1, 2, 3], [2, 3]), up(2, 3))).toMatchObject({ replicas: [2, 3] });
    expect(tidied(rowOf(5, [1, 2, 3], [2, 3, 4]), up(2, 3, 4))).toBeNull();
    expect(tidied(rowOf(5, [1, 2], [2, 1]), up(1))).toBeNull();
  });

  test('a floor rises with what a bucket once had, up to the wish', () => {
    const row = rowOf(5, [1], [1, 2, 3], 1);
    expect(withAdmitted(row, 2, 2, up(1, 2), () => ({ zone: '', machine: '' })).floor).toBe(2);
    expect(
      withAdmitted({ ...row, floor: 2 }, 2, 1, up(1, 2), () => ({ zone: '', machine: '' })).floor,
    ).toBe(2);
  });
});

describe('the prepared list', () => {
  test('holds contiguous entries, and says so when asked for others', () => {
    const list = new PreparedEntries(5);
    const made = (sequence: number): Entry =>
      Entry.of({ kind: EntryKind.Set, sequence, ballot: 1, version: 1, key: 'k' });
    list.append(made(6));
    list.append(made(7));
    expect(() => list.append(made(9))).toThrow('a log has no gaps');
    expect(list.range(6, 7)).toHaveLength(2);
    expect(list.shift().sequence).toBe(6);
    expect([list.base, list.last]).toEqual([6, 7]);
    list.cutAfter(6);
    expect(list.last).toBe(6);
    expect(() => list.shift()).toThrow('only logged entries are committed');
  });

  test('lets go of what is committed while more follows', async () => {
    const list = new PreparedEntries(0);
    const committed: WeakRef<Entry>[] = [];
    for (let sequence = 1; sequence <= 10; sequence += 1) {
      list.append(Entry.of({ kind: EntryKind.Set, sequence, ballot: 1, version: 1, key: 'k' }));
    }
    for (let count = 0; count < 9; count += 1) committed.push(new WeakRef(list.shift()));
    // A weak reference holds on until the turn that made it is over.
    await new Promise(setImmediate);
    collectGarbage();
    expect(committed.filter((entry) => entry.deref() !== undefined)).toHaveLength(0);
    expect(list.range(10, 10)).toHaveLength(1);
  });
});

/** Now, and all of it. */
function collectGarbage(): void {
  setFlagsFromString('--expose-gc');
  (runInNewContext('gc') as () => void)();
}
