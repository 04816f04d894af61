// Different requests with one client id and number end no server, and are never mixed (R1, D3).
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { Operation } from '../../../src/core/common/operation.js';
import { EntryKind } from '../../../src/core/protocol/entry.js';
import { DEDUP_LIMITS, REUSED } from '../../../src/core/protocol/request-results.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { toBytes } from '../../../src/tools/checkers/history.js';
import { type Cluster, entriesIn, text } from '../cluster.js';
import { answerOf, asked, ordered, put, transaction } from '../ordered/namespace.js';
import { LOG, viewOfTwo } from '../views.js';
import { WRITE_RESULT } from '../write-result.js';
import { two, write } from './two-logs.js';

const NUMBER = 1000;
/** Further keys in the logs of `a` and of `b`. */
const [A2, B2] = [0, 1].map((bucket) => {
  return [...'cdefghij'].find((key) => bucketOf(key, viewOfTwo()) === bucket)!;
}) as [string, string];

function setr(cluster: Cluster, value: string, ...keys: string[]): Operation {
  const writes = keys.map((key) => ({ ...write(key), value: toBytes(value) }));
  return Operation.of({ ...cluster.setr(writes), clientSequence: NUMBER });
}

/** Returns the values when all transactions have ended. No key may be locked then. */
function atRest(cluster: Cluster, ...keys: string[]): (string | null)[] {
  cluster.lost = () => false;
  cluster.pass(2000);
  const results = keys.map((key) => cluster.run(3, cluster.get(key)));
  expect(results.map((result) => result?.code)).toEqual(keys.map(() => Code.Ok));
  return results.map(text);
}

/** Returns a cluster in which a transaction on `a` and `b` waits for its vote. */
function voting(): Cluster {
  const cluster = two();
  cluster.lost = ({ message }) => message.type === 'vote' || message.type === 'decisionQuery';
  cluster.submit(1, setr(cluster, 'first', 'a', 'b'));
  cluster.settle();
  return cluster;
}

/** Returns a cluster in which only the intent for `b` is left of that transaction. */
function abandoned(): Cluster {
  const cluster = voting();
  cluster.restart(1, 2);
  cluster.register();
  cluster.pass(2000);
  cluster.lost = ({ message }) => message.type === 'decisionQuery';
  return cluster;
}

describe('a transaction whose number another request has, too', () => {
  test('is independent of one with another coordinator', () => {
    const cluster = voting();
    cluster.submit(2, setr(cluster, 'second', B2, A2));
    cluster.settle();
    const [a, b, a2, b2] = atRest(cluster, 'a', 'b', A2, B2);
    expect([a, b, a2]).toEqual(['first', 'first', b2]);
  });

  test('is not decided by a commit within one log', () => {
    const cluster = voting();
    expect(cluster.run(1, setr(cluster, 'second', A2))?.code).toBe(Code.Ok);
    expect(atRest(cluster, 'a', 'b', A2)).toEqual(['first', 'first', 'second']);
  });

  test('does not count the intent of the other one after a failover', () => {
    const cluster = abandoned();
    expect(cluster.run(1, setr(cluster, 'second', 'a', 'b'))).toBeUndefined();
    expect(atRest(cluster, 'a', 'b')).toEqual(['second', 'second']);
  });

  test('does not take the result of a set for its decision', () => {
    const cluster = abandoned();
    expect(cluster.run(1, cluster.set(A2, 'second', NUMBER))?.code).toBe(Code.Ok);
    expect(atRest(cluster, 'a', 'b')).toEqual([null, null]);
  });

  test('is aborted at once by a participant that has the other result', () => {
    const cluster = two();
    cluster.run(2, cluster.set(B2, 'first', NUMBER));
    expect(cluster.run(1, setr(cluster, 'second', 'a', 'b'))?.detail).toBe(REUSED);
  });

  test('does not take the sum of an add for a revision', () => {
    const cluster = ordered();
    const request = asked(transaction([put('k', 'v')]), NUMBER);
    const add = Operation.of({ ...cluster.add('sum', 2 ** 40, NUMBER), client: request.client });
    expect(cluster.run(1, add)?.code).toBe(Code.Ok);
    expect(answerOf(cluster, 1, request)).toMatchObject({ code: Code.Invalid, detail: REUSED });
  });
});

describe('the bounds of a server for retries', () => {
  test('a secondary drops results of all its logs, and takes none of them for new (D4)', () => {
    const cluster = two();
    const tables = Array.from(cluster.node(3).machine.held().values(), ({ state }) => state.dedup);
    const { serverResults } = DEDUP_LIMITS;
    Object.assign(DEDUP_LIMITS, { serverResults: 100 });
    const adds = Array.from({ length: 120 }, (_, at) => cluster.add(at % 2 ? 'a' : 'b', 1));
    try {
      for (const add of adds) cluster.run(3, add);
      cluster.pass(1000);
    } finally {
      Object.assign(DEDUP_LIMITS, { serverResults });
    }
    const kept = tables.flatMap((table) => table.rows()).flatMap(({ results }) => results);
    expect(kept.length).toBeLessThanOrEqual(100);
    const codes = adds.map((add) => cluster.run(3, add)?.code);
    expect([codes[0], codes.at(-1)]).toEqual([Code.AlreadyResolved, Code.Ok]);
    expect(atRest(cluster, 'a', 'b')).toEqual(['60', '60']);
  });

  test('an abort below the floor of one replica reaches the others (D3)', () => {
    const cluster = abandoned();
    const { client } = cluster.get('a');
    const own = cluster.node(1).machine.held().get(LOG)!.state.dedup;
    own.record(client, NUMBER + 1, NUMBER + 1, 0, WRITE_RESULT);
    expect(atRest(cluster, 'a', 'b')).toEqual([null, null]);
    expect(own.lookup(client, NUMBER)).toBe('resolved');
    expect(entriesIn(cluster.node(3).log, LOG).map(({ kind }) => kind)).toContain(
      EntryKind.Decision,
    );
  });

  test('the logs of a server divide its client ids', () => {
    const cluster = two();
    const { serverClients } = DEDUP_LIMITS;
    Object.assign(DEDUP_LIMITS, { serverClients: 6 });
    const codes = [...'abcda'].map((client) => {
      return cluster.run(1, Operation.of({ ...cluster.set('a', 'v'), client }))?.code;
    });
    Object.assign(DEDUP_LIMITS, { serverClients });
    expect(codes).toEqual([Code.Ok, Code.Ok, Code.Ok, Code.Overloaded, Code.Ok]);
  });
});
