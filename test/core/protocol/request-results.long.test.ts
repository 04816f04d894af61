// What is remembered of requests is bounded, and nothing that was dropped is taken for new (D4, U3).
import { describe, expect, test } from '@jest/globals';

import {
  DEDUP_AGE_MS,
  DEDUP_LIMITS,
  RequestResults,
} from '../../../src/core/protocol/request-results.js';
import { Code } from '../../../src/core/common/codes.js';
import { tagOf } from '../../../src/core/common/shares.js';
import { Cluster, text } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';
import { WRITE_RESULT } from '../write-result.js';

const { unresolved, perClient, results } = DEDUP_LIMITS;

/** Results in the table, of all clients. */
function sizeOf(table: RequestResults): number {
  return table.rows().reduce((sum, row) => sum + row.results.length, 0);
}

describe('the results that are kept for retries', () => {
  test('of a client that settles nothing are its newest ones', () => {
    const table = new RequestResults();
    for (let number = 1; number <= 1e5; number += 1) {
      table.record('x'.repeat(16), number, 0, 1000, WRITE_RESULT);
    }
    expect(table.rows()[0]?.results).toHaveLength(unresolved);
    expect(table.lookup('x'.repeat(16), 1e5)).toEqual(WRITE_RESULT);
    expect(table.lookup('x'.repeat(16), 1e5 - unresolved)).toBe('resolved');
    expect(table.lookup('x'.repeat(16), 1)).toBe('resolved');
    expect(table.lookup('x'.repeat(16), 1e5 + 1)).toBe('new');
  });

  test('a request that waits long does not make its client lose the results of others', () => {
    const table = new RequestResults();
    for (let number = 2; number <= perClient; number += 1)
      table.record('c', number, 1, 0, WRITE_RESULT);
    expect(table.lookup('c', 1)).toBe('new');
    expect(table.lookup('c', 2)).toEqual(WRITE_RESULT);
  });

  test('are bounded together, and clients with few of them keep theirs', () => {
    const table = new RequestResults();
    for (let number = 1; number <= 5; number += 1)
      table.record('small', number, 0, 0, WRITE_RESULT);
    for (let client = 0; client < (2 * results) / unresolved; client += 1) {
      for (let number = 1; number <= unresolved; number += 1) {
        table.record(`client ${client}`, number, 0, 0, WRITE_RESULT);
      }
    }
    expect(sizeOf(table)).toBeLessThanOrEqual(results);
    expect(table.lookup('small', 1)).toEqual(WRITE_RESULT);
    expect(table.lookup('client 0', 1)).toBe('resolved');
  });

  test('are the same on a replica that came from a snapshot', () => {
    const first = new RequestResults();
    const second = new RequestResults();
    let number = 0;
    const write = (tables: readonly RequestResults[], count: number): void => {
      for (const end = number + count; number < end; number += 1) {
        const client = `client ${number % 3}`;
        for (const table of tables) table.record(client, number, 0, number * 40, WRITE_RESULT);
      }
    };
    write([first], 20_000);
    second.load(first.rows());
    write([first, second], 20_000);
    expect(second.rows()).toEqual(first.rows());
  });

  test('of a user stay when another user fills the table with many clients', () => {
    const table = new RequestResults();
    const honest = `${tagOf('ann')}1`;
    for (let number = 1; number <= 1000; number += 1) {
      table.record(honest, number, 0, 0, WRITE_RESULT);
    }
    for (let at = 0; at < results; at += 1) {
      table.record(`${tagOf('eve')}${at % 10_000}`, at + 1, 0, 0, WRITE_RESULT);
    }
    expect(sizeOf(table)).toBeLessThan(results);
    expect(table.lookup(honest, 1)).toEqual(WRITE_RESULT);
  });

  test('of silent clients are dropped, which frees the share of their user', () => {
    const table = new RequestResults();
    const eve = tagOf('eve');
    for (const client of ['a', 'b']) table.record(eve + client, 1, 0, 0, WRITE_RESULT);
    expect(table.owners.heldBy(eve)).toBe(2);
    table.record('new', 1, 0, DEDUP_AGE_MS + 20_000, WRITE_RESULT);
    expect(table.rows().map(({ client }) => client)).toEqual(['new']);
    expect(table.owners.heldBy(eve)).toBe(0);
  });
});

test('a retry whose result was dropped is refused, and changes nothing', () => {
  const cluster = new Cluster([1]);
  cluster.adopt(viewOf(1, rowOf(1, [1]), [1]));
  cluster.pass(1000);
  expect(cluster.run(1, cluster.set('k', 'first', 1))?.code).toBe(Code.Ok);
  for (let number = 2; number <= unresolved + 1; number += 1) {
    cluster.submit(1, cluster.set('k', `value ${number}`, number));
  }
  cluster.settle();
  const retry = cluster.run(1, cluster.set('k', 'first', 1));
  expect(retry?.code).toBe(Code.AlreadyResolved);
  expect(retry?.detail).toMatch(/not kept any more.*may have taken effect/);
  expect(text(cluster.run(1, cluster.get('k')))).toBe(`value ${unresolved + 1}`);
});
