import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, type Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { only } from '../../../src/core/common/ordered.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { FIRST_ORDERED, keyIn } from '../../../src/core/view/namespace.js';
import { type Cluster, text } from '../cluster.js';
import { answerOf, asked, PREFIX, put, transaction } from '../ordered/namespace.js';
import { spread, value, write } from './two-logs.js';

/** Numbers of requests that no `setr` has. */
let numbers = 1000;

/** Returns the revision that created the key of the lock. */
function take(cluster: Cluster): number {
  const taken = answerOf(cluster, 1, asked(transaction([put('lock', 'holder')]), (numbers += 1)));
  return taken?.ordered?.revision ?? 0;
}

function lose(cluster: Cluster): void {
  const step = { type: 'delete', range: only('lock') } as const;
  expect(answerOf(cluster, 1, asked(transaction([step]), (numbers += 1)))?.code).toBe(Code.Ok);
}

function under(cluster: Cluster, token: number, keys: readonly string[]): Operation {
  const lock = { key: `${PREFIX}lock`, value: null, condition: ConditionKind.IfHeld };
  const writes = [{ ...lock, ifVersion: token }, ...keys.map((key) => write(key))];
  return Object.assign(cluster.setr(writes), { context: { ...NO_CONTEXT, epoch: 1 } });
}

describe('a write under a lock', () => {
  test('takes effect while the lock is held, and never after that (L1)', () => {
    const { cluster, near, far } = spread();
    const first = take(cluster);
    for (const keys of [[near], [far], [near, far]]) {
      expect(answerOf(cluster, 3, under(cluster, first, keys))?.code).toBe(Code.Ok);
    }
    lose(cluster);
    const second = take(cluster);
    const before = cluster.run(1, cluster.get(far))?.version;
    for (const keys of [[near], [far], [near, far]]) {
      const late = under(cluster, first, keys);
      expect(answerOf(cluster, 3, late)?.code).toBe(Code.LockLost);
    }
    expect(cluster.run(1, cluster.get(far))?.version).toBe(before);
    expect(answerOf(cluster, 3, under(cluster, second, [far]))?.code).toBe(Code.Ok);
  });

  test('is refused if the lock is lost while other logs vote', () => {
    const { cluster, far } = spread();
    const token = take(cluster);
    cluster.lost = ({ message }) => message.type === 'vote';
    const request = cluster.submit(1, under(cluster, token, [far]));
    cluster.pass(100);
    lose(cluster);
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(cluster.results.get(request)?.code).toBe(Code.LockLost);
    expect(text(cluster.run(1, cluster.get(far)))).toBeNull();
  });

  test.each([false, true])(
    'is not lost when the log of the lock has a new primary before others know; both: %s',
    (isBoth) => {
      const { cluster, near, far } = spread();
      const token = take(cluster);
      cluster.lost = ({ message }) => message.type === 'decide';
      const keys = isBoth ? [near, far] : [far];
      const written = Object.assign(under(cluster, token, keys), { clientSequence: 2000 });
      expect(cluster.run(1, written)?.code).toBe(Code.Ok);
      // The client has its answer, so its next write says so.
      const next = Object.assign(cluster.set(near, 'y', 2001), { resolvedBelow: 2001 });
      expect(cluster.run(1, next)?.code).toBe(Code.Ok);
      const { view } = cluster.node(1).machine;
      for (const server of [1, 2, 3]) cluster.restart(server, 2);
      cluster.lost = () => false;
      cluster.adopt({ ...view, epoch: 2 });
      cluster.pass(5000);
      expect(text(cluster.run(3, cluster.get(far)))).toBe('x');
    },
  );

  test.each(['ConfirmedGet', 'GetR', 'Add', 'Count', 'SetR'] as const)(
    'a %s that names a lock does not reach the records of an ordered namespace',
    (kind) => {
      const { cluster } = spread();
      const token = take(cluster);
      const key = `${PREFIX}lock`;
      const [lock] = under(cluster, token, []).writes!;
      const changes = { ConfirmedGet: [lock!], GetR: [lock!], Add: [lock!], Count: [lock!] };
      const writes =
        kind === 'SetR' ? [{ ...lock!, condition: ConditionKind.None }] : changes[kind];
      const crafted = Object.assign(cluster.setr(writes), {
        kind: OperationKind[kind],
        key,
        value: kind === 'Add' ? value : null,
        reads: kind === 'GetR' ? { keys: [key], holdMs: 0 } : null,
        ordered: { type: 'leases', after: 0 },
        context: { ...NO_CONTEXT, epoch: 1 },
      });
      expect(cluster.run(1, crafted)?.code).toBe(Code.Invalid);
      expect(answerOf(cluster, 1, under(cluster, token, ['a']))?.code).toBe(Code.Ok);
    },
  );

  test('a set does not carry out a request to the whole namespace', () => {
    const { cluster } = spread();
    const token = take(cluster);
    const context = { ...NO_CONTEXT, epoch: 1 };
    const set = Object.assign(cluster.set(`${PREFIX}own`, 'x', 3000), { context });
    const step = { type: 'delete', range: only('lock') } as const;
    const crafted = Object.assign(set, { ordered: transaction([step]) });
    expect(cluster.run(1, crafted)?.code).toBe(Code.Invalid);
    expect(answerOf(cluster, 1, under(cluster, token, ['a']))?.code).toBe(Code.Ok);
  });

  test('is refused if it has a key of an ordered namespace, as is any such setr', () => {
    const { cluster, near } = spread();
    const token = take(cluster);
    for (const key of [`${PREFIX}a`, keyIn(FIRST_ORDERED + 1, 'a')]) {
      const locked = under(cluster, token, [near, key]);
      const free = Object.assign(cluster.setr([write(near), write(key)]), {
        context: locked.context,
      });
      for (const operation of [locked, free]) {
        const detail = expect.stringContaining('only locks of the same namespace');
        expect(cluster.run(1, operation)).toMatchObject({ code: Code.Invalid, detail });
      }
    }
    expect(text(cluster.run(1, cluster.get(near)))).toBeNull();
  });

  test('names one lock, first, and something to write', () => {
    const { cluster, near } = spread();
    const [lock, change] = under(cluster, 1, [near]).writes!;
    const context = { ...NO_CONTEXT, epoch: 1 };
    const codeOf = (writes: Parameters<Cluster['setr']>[0]) =>
      cluster.run(1, Object.assign(cluster.setr(writes), { context }))?.code;
    expect(codeOf([lock!])).toBe(Code.Invalid);
    expect(codeOf([change!, lock!])).toBe(Code.Invalid);
    expect(codeOf([{ ...lock!, key: 'lock' }, change!])).toBe(Code.Invalid);
    expect(codeOf([{ ...lock!, value }, change!])).toBe(Code.Invalid);
  });
});
