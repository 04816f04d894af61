import { describe, expect, test } from '@jest/globals';

import { ConditionKind, Operation, Result } from '../../../src/core/common/operation.js';
import { Code } from '../../../src/core/common/codes.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { AbsentKeys } from '../../../src/core/hashed/absent-keys.js';
import { SnapshotReads } from '../../../src/core/hashed/snapshot-reads.js';
import { write } from '../transactions/two-logs.js';
import { Cluster } from '../cluster.js';
import { viewOfTwo } from '../views.js';

const keys = Array.from({ length: 12 }, (_, index) => `key-${index}`);

/** Three servers, two buckets with different primaries; all keys are written once. */
function two(): Cluster {
  const cluster = new Cluster([1, 2, 3]);
  cluster.adopt(viewOfTwo());
  cluster.pass(300);
  writeAll(cluster, 'old');
  return cluster;
}

function writeAll(cluster: Cluster, text: string): void {
  const value = new TextEncoder().encode(text);
  const condition = ConditionKind.None;
  const writes = keys.map((key) => ({ key, value, condition, ifVersion: 0 }));
  expect(cluster.run(1, cluster.setr(writes))?.code).toBe(Code.Ok);
  cluster.pass(300);
}

function texts(result: Result | undefined): string[] {
  return (result?.records ?? []).map(({ value }) => new TextDecoder().decode(value));
}

describe('getr', () => {
  test('answers from any server; what is absent is left out', () => {
    const cluster = two();
    for (const server of [1, 2, 3]) {
      const result = cluster.run(server, cluster.getr([...keys, 'absent']));
      expect(result).toMatchObject({ code: Code.Ok, participants: 2 });
      expect(result?.records.map(({ key }) => key).toSorted()).toEqual(keys.toSorted());
    }
  });

  test('a commit between its parts is seen whole', () => {
    const cluster = two();
    // Bucket 0 has the new values, and bucket 1 has not received the decision.
    cluster.lost = ({ message }) => message.type === 'decide';
    const value = new TextEncoder().encode('new');
    const condition = ConditionKind.None;
    const writes = keys.map((key) => ({ key, value, condition, ifVersion: 0 }));
    cluster.run(1, cluster.setr(writes));
    const read = cluster.submit(3, cluster.getr(keys));
    cluster.settle();
    expect(cluster.results.get(read)).toBeUndefined();
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(new Set(texts(cluster.results.get(read)))).toEqual(new Set(['new']));
  });

  test('a part without an answer is refused at its deadline', () => {
    const cluster = two();
    cluster.lost = ({ message }) => message.type === 'decide';
    const value = new TextEncoder().encode('new');
    const condition = ConditionKind.None;
    cluster.run(1, cluster.setr(keys.map((key) => ({ key, value, condition, ifVersion: 0 }))));
    const read = cluster.submit(1, cluster.getr(keys));
    cluster.pass(6000);
    expect(cluster.results.get(read)?.code).toBe(Code.Unavailable);
    expect(cluster.run(2, cluster.getr(keys.slice(0, 0)))?.code).toBe(Code.Invalid);
    expect(cluster.run(2, cluster.getr(['a', 'a']))?.code).toBe(Code.Invalid);
  });
});

describe('a getr whose server has one of two keys', () => {
  /** Answers each part with the versions of that moment. `between` runs after each answer. */
  function read(between: (step: number, versions: { a: number; b: number }) => void) {
    const [versions, asked, parts] = [{ a: 1, b: 1 }, [] as string[], [] as (() => void)[]];
    let done: (result: Result) => void;
    let answer = Result.of({ code: Code.Unavailable });
    const requests = {
      expectResult: (next: typeof done) => void (done = next),
      route: (_: number, { key }: Operation) => {
        const next = done;
        const record = () => ({ key, value: new Uint8Array(0), version: versions[key as 'a'] });
        asked.push(key);
        parts.push(() => next(Result.of({ code: Code.Ok, records: [record()] })));
      },
      answer: (_: number, result: Result) => (answer = result),
    };
    const host = { now: 0, self: 1, view: viewOfTwo(), settings: { bounds: {} }, requests };
    const reads = { keys: ['b', 'a'], holdMs: 0 };
    const getr = Operation.of({ kind: OperationKind.GetR, key: 'b', reads, timeoutMs: 1000 });
    new SnapshotReads(host as never).start(1, getr);
    // The part that was sent last is answered first.
    for (let step = 0; parts.length > 0; step += 1) {
      parts.pop()!();
      between(step, versions);
    }
    return { asked, versions: answer.records.map(({ version }) => version) };
  }

  test('asks the other server once', () => {
    expect(read(() => undefined)).toEqual({ asked: ['a', 'b', 'a'], versions: [1, 1] });
  });

  test.each(Array.from({ length: 32 }, (_, steps) => steps))(
    'sees one instant, whenever both keys are written (%d)',
    (steps) => {
      const { versions } = read((step, now) => {
        if ((steps >> step) & 1) now.a = now.b = step + 2;
      });
      expect(versions).toEqual([expect.any(Number), versions[0]]);
    },
  );
});

describe('the stamp of the absent key b', () => {
  const gone = (key: string) => ({ ...write(key), value: null });
  const stampIn = (cluster: Cluster): number => cluster.run(2, cluster.getr(['b']))!.deletes;

  test('stays while other keys are written and deleted', () => {
    const cluster = two();
    const before = stampIn(cluster);
    for (const key of keys) cluster.run(1, cluster.delete(key));
    writeAll(cluster, 'new');
    cluster.run(1, cluster.setr(keys.map(gone)));
    cluster.pass(300);
    expect(stampIn(cluster)).toBe(before);
  });

  test.each([[[]], [['b']], [['a', 'b']], [['b', 'a']]])(
    'rises if it is set and deleted again, alone or by a setr of %j',
    (deleted: string[]) => {
      const cluster = two();
      const before = stampIn(cluster);
      cluster.run(2, cluster.set('b', 'x'));
      cluster.run(2, deleted.length > 0 ? cluster.setr(deleted.map(gone)) : cluster.delete('b'));
      cluster.pass(300);
      expect(stampIn(cluster)).toBeGreaterThan(before);
    },
  );

  test.each([0, 1500, 5000])('rises after %d other keys, in bounded memory', (count) => {
    const absent = new AbsentKeys(7, 1);
    const before = absent.stampOf('b');
    for (let at = 0; at < count; at += 1) absent.stampOf(`other-${at}`);
    absent.onCommitted([gone('b')]);
    expect(absent.stampOf('b')).toBeGreaterThan(before);
    expect(absent['newer'].size + absent['older'].size).toBeLessThan(2200);
  });
});
