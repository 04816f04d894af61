// Adds at the primary: on what they count, what they refuse, and what a retry is told.
import { describe, expect, test } from '@jest/globals';

import { fromDecimal, toDecimal } from '../../../src/core/common/decimal.js';
import { Code } from '../../../src/core/common/codes.js';
import {
  ConditionKind,
  type Operation,
  readdressed,
  type Result,
} from '../../../src/core/common/operation.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { keyIn, Mode } from '../../../src/core/view/namespace.js';
import { type Cluster, text, threeServers } from '../cluster.js';
import { write } from '../transactions/two-logs.js';
import { rowOf, viewOf } from '../views.js';

const MOST = Number.MAX_SAFE_INTEGER;

function notNegative(operation: Operation): Operation {
  return Object.assign(operation, { condition: ConditionKind.IfNotNegative });
}

test('adds that are under way count on each other, on sets and on commits', () => {
  const cluster = threeServers();
  const requests = [
    cluster.add('n', 5),
    cluster.add('n', -7),
    cluster.set('n', '40'),
    cluster.add('n', 2),
    cluster.delete('n'),
    cluster.add('n', 1),
    cluster.setr([{ ...write('n'), value: toDecimal(100) }]),
    cluster.add('n', 1),
  ].map((operation) => cluster.submit(1, operation));
  expect(cluster.results.size).toBe(0);
  cluster.settle();
  const sums = requests.map((request) => text(cluster.results.get(request)));
  expect(sums).toEqual(['5', '-2', null, '42', null, '1', null, '101']);
  expect(text(cluster.run(1, cluster.get('n')))).toBe('101');
});

describe('an add is refused, and changes nothing', () => {
  test.each(['', 'x', '1.5', ' 1', '01', '+1', '-0', '1e3', `${MOST + 1}`, '9'.repeat(40)])(
    'if the value is "%s"',
    (value) => {
      const cluster = threeServers();
      const { version } = cluster.run(1, cluster.set('n', value))!;
      const refusal = cluster.run(1, cluster.add('n', 1));
      expect(refusal).toMatchObject({ code: Code.CannotAdd, version });
      expect(refusal?.detail).toContain('not a whole number');
      expect(cluster.run(1, cluster.get('n'))).toMatchObject({ version });
    },
  );

  test('if the sum is not exact', () => {
    const cluster = threeServers();
    for (const sign of [1, -1]) {
      const key = `n${sign}`;
      expect(text(cluster.run(1, cluster.add(key, sign * MOST)))).toBe(String(sign * MOST));
      expect(cluster.run(1, cluster.add(key, sign))).toMatchObject({ code: Code.CannotAdd });
      expect(text(cluster.run(1, cluster.add(key, -sign * MOST)))).toBe('0');
    }
  });

  test('only once the value that it was judged by is committed', () => {
    const cluster = threeServers();
    cluster.lost = ({ message }) => message.type === 'prepareAck';
    cluster.submit(1, cluster.set('n', 'x'));
    const request = cluster.submit(1, cluster.add('n', 1));
    cluster.settle();
    expect(cluster.results.has(request)).toBe(false);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(cluster.results.get(request)).toMatchObject({ code: Code.CannotAdd });
  });

  test('if it must not be negative, also while the adds before it are under way', () => {
    const cluster = threeServers();
    cluster.submit(1, cluster.add('n', 2));
    const requests = [1, 2, 3].map(() => cluster.submit(1, notNegative(cluster.add('n', -1))));
    cluster.settle();
    const codes = requests.map((request) => cluster.results.get(request)?.code);
    expect(codes).toEqual([Code.Ok, Code.Ok, Code.ConditionNotMet]);
    expect(text(cluster.run(1, cluster.get('n')))).toBe('0');
    expect(cluster.run(1, notNegative(cluster.set('n', '1')))?.code).toBe(Code.Invalid);
  });

  test('if its own number is none', () => {
    const cluster = threeServers();
    expect(cluster.run(1, cluster.add('n', 'x'))).toMatchObject({ code: Code.Invalid });
  });
});

test.each([3, -3])('a retry gets the first answer, also from the next primary (%d)', (amount) => {
  const cluster = threeServers();
  const first = cluster.run(1, cluster.add('n', amount, 1000));
  expect(text(first)).toBe(String(amount));
  cluster.run(1, cluster.add('n', 10));
  const retry = (at: number): Result | undefined => cluster.run(at, cluster.add('n', amount, 1000));
  expect(retry(1)).toEqual(first);
  cluster.restart(2, 2);
  cluster.adopt(viewOf(2, rowOf(2, [2, 3]), [2, 3]), [2, 3]);
  cluster.pass(3000);
  expect(retry(2)).toMatchObject({ code: Code.Ok, value: first!.value, version: first!.version });
  expect(text(cluster.run(2, cluster.get('n')))).toBe(String(amount + 10));
});

describe('in a namespace', () => {
  const key = keyIn(1, 'alice');

  function withNamespace(mode: Mode = Mode.Strong): Cluster {
    const cluster = threeServers();
    const namespace = { number: 1, name: 'limits', mode, ttlMs: 0, replicas: 0, pool: 0 };
    const namespaces = new Map([[1, { ...namespace, deleted: false }]]);
    cluster.adopt({ ...viewOf(2, rowOf(1, [1, 2, 3]), [1, 2, 3]), namespaces });
    cluster.pass(300);
    return cluster;
  }

  function named(operation: Operation, ttlMs = 0): Operation {
    const context = { ...NO_CONTEXT, epoch: 2 };
    return Object.assign(readdressed(operation, 0, operation.timeoutMs, 0), { context, ttlMs });
  }

  test('the first add decides when the value expires, and the next one begins again', () => {
    const cluster = withNamespace();
    const add = (): string | null => text(cluster.run(1, named(cluster.add(key, 1), 1000)));
    expect(add()).toBe('1');
    cluster.pass(600);
    expect(add()).toBe('2');
    cluster.pass(300);
    expect(add()).toBe('3');
    // No sweep has deleted the value when its time is over.
    cluster.now += 100;
    expect(add()).toBe('1');
    cluster.pass(900);
    expect(add()).toBe('2');
    cluster.pass(1500);
    expect(cluster.node(1).store.get(0, key)).toBeUndefined();
  });

  test('an add that is refused because the value has expired deletes that value', () => {
    const cluster = withNamespace();
    cluster.run(1, named(cluster.add(key, 5), 1000));
    cluster.pass(900);
    cluster.now += 100;
    const refusal = cluster.run(1, notNegative(named(cluster.add(key, -1))));
    expect(refusal).toMatchObject({ code: Code.ConditionNotMet });
    expect(cluster.node(1).store.get(0, key)).toBeUndefined();
  });

  test('a value that never expires still does not after an add', () => {
    const cluster = withNamespace();
    cluster.run(1, named(cluster.set(key, '5')));
    expect(text(cluster.run(1, named(cluster.add(key, 1), 1000)))).toBe('6');
    cluster.pass(5000);
    expect(text(cluster.run(1, named(cluster.get(key))))).toBe('6');
  });

  test('that is causal, an add is refused', () => {
    const cluster = withNamespace(Mode.Causal);
    expect(cluster.run(1, named(cluster.add(key, 1)))).toMatchObject({ code: Code.Invalid });
  });
});

test('numbers are read as they are written', () => {
  for (const number of [0, 7, -7, MOST, -MOST]) expect(fromDecimal(toDecimal(number))).toBe(number);
  expect(fromDecimal(null)).toBeNull();
});
