// Watches of ordered namespaces: how they end, go on after failures, and begin with a snapshot.
import { expect, test } from '@jest/globals';

import type { OrderedNamespace } from '../../../src/client/index.js';
import { internals } from '../../../src/client/internal.js';
import { Lock } from '../../../src/client/ordered/lock.js';
import { TokenScope } from '../../../src/client/token-scope.js';
import { Code } from '../../../src/core/common/codes.js';
import {
  answerAt,
  type KeyVersion,
  type OrderedRequest,
} from '../../../src/core/common/ordered.js';
import { KvsError } from '../../../src/runtime/kvs-error.js';
import { type AskOrdered, CONFIG_SCOPE, orderedWith } from '../offline.js';

type Answer = Awaited<ReturnType<AskOrdered>>;

function version(key: string, modified: number): KeyVersion {
  return { key, value: Buffer.from('v'), created: modified, modified, writes: 1, lease: 0 };
}

/** A namespace that gives these answers in turn, then none. */
function answering(...answers: readonly (Answer | KvsError)[]): {
  readonly space: OrderedNamespace;
  readonly requests: OrderedRequest[];
} {
  const requests: OrderedRequest[] = [];
  const ask: AskOrdered = (request) => {
    const answer = answers[requests.length];
    requests.push(request);
    if (answer === undefined) return new Promise(() => undefined);
    return answer instanceof KvsError ? Promise.reject(answer) : Promise.resolve(answer);
  };
  const space = orderedWith(ask);
  return { space, requests };
}

function changed(revision: number, key: string): Answer {
  const changes = [{ revision, versions: [version(key, revision)] }];
  return { ...answerAt(revision, { changes }), hasMore: false };
}

function page(revision: number, hasMore: boolean, ...keys: string[]): Answer {
  const versions = keys.map((key) => version(key, 1));
  const results = [{ versions, count: versions.length }];
  return { ...answerAt(revision, { results }), hasMore };
}

const away = KvsError.ofCode(Code.Unavailable, 'away');

test('the signal ends a watch at once, while the server still waits for a change', async () => {
  const { space, requests } = answering();
  const end = new AbortController();
  const next = (await space.watch({}, { after: 5, signal: end.signal })).next();
  await Promise.resolve();
  expect(requests).toMatchObject([{ type: 'changes', after: 5 }]);
  end.abort();
  expect(await next).toEqual({ done: true, value: undefined });
});

test('a watch continues after the last change when servers fail', async () => {
  const { space, requests } = answering(changed(6, 'a'), away, changed(7, 'b'));
  const revisions: number[] = [];
  for await (const { revision } of await internals(space).detailed.watch({}, { after: 5 })) {
    revisions.push(revision);
    if (revision === 7) break;
  }
  expect(revisions).toEqual([6, 7]);
  expect(requests.map((request) => 'after' in request && request.after)).toEqual([5, 6, 6]);
});

test('a snapshot is of one revision, also across failures, and counts when it is whole', async () => {
  const answers = [page(9, true, 'a'), away, page(9, false, 'b'), changed(10, 'c')];
  const { space, requests } = answering(...answers);
  const seen: [number, string][] = [];
  for await (const { revision, changes } of await internals(space).detailed.watch(
    {},
    { snapshot: true },
  )) {
    seen.push([revision, changes.map(({ key }) => key.toString()).join()]);
    if (revision === 10) break;
  }
  expect(seen).toEqual([
    [0, 'a'],
    [0, 'b'],
    [9, ''],
    [10, 'c'],
  ]);
  const later = { type: 'read', range: { start: 'a\0' }, options: { revision: 9 } };
  expect(requests.slice(1)).toMatchObject([later, later, { type: 'changes', after: 9 }]);
});

test('a watch without a revision needs permission for its own keys only', async () => {
  const { space, requests } = answering(page(3, false), changed(4, 'svc/a'));
  await (await space.watch({ prefix: 'svc/' })).next();
  expect(requests).toMatchObject([
    { type: 'read', range: { start: 'svc/', end: 'svc0' } },
    { type: 'changes', after: 3 },
  ]);
});

test('a replaced value that was too large for the answer is read from the history', async () => {
  const before = version('big', 3);
  const versions = [{ ...version('big', 9), value: null }, version('new', 9)];
  const changes = [{ revision: 9, versions, previous: [{ ...before, value: null }] }];
  const deleted = { ...answerAt(9, { changes }), hasMore: false };
  const { space, requests } = answering(deleted, away, page(8, false, 'big'));
  const { value } = await (await space.watch({}, { after: 8, previous: true })).next();
  expect(value?.changes).toMatchObject([
    { key: 'big', deleted: true, previous: { value: Buffer.from('v') } },
    { key: 'new' },
  ]);
  expect(value?.changes[1]).not.toHaveProperty('previous');
  expect(requests.at(-1)).toMatchObject({ type: 'read', options: { revision: 8 } });
});

test.each<object>([
  { exists: true },
  { prefix: 'a' },
  { key: 'a', prefix: 'a', exists: true },
  { key: 'a', writes: {} },
  { key: 'a', writes: { less: undefined } },
  { key: 'a', value: { less: 1 } },
])('the condition %j is refused', async (condition) => {
  const outcome = answering().space.transact({ if: [condition], do: [] });
  await expect(outcome).rejects.toMatchObject({ code: 'INVALID' });
});

test('the error for a duration without its unit names the option', async () => {
  const lock = answering().space.lock('n', { ttl: 1000 } as object);
  await expect(lock).rejects.toMatchObject({ hint: expect.stringContaining('`ttlMs`') });
});

test('progress has a token, and the server is asked for it at the stated interval', async () => {
  const { space, requests } = answering({ ...answerAt(8), hasMore: false });
  const { value } = await (
    await space.watch({ key: 'a' }, { from: `${CONFIG_SCOPE}5`, progressMs: 70 })
  ).next();
  expect(value).toEqual({ changes: [], token: `${CONFIG_SCOPE}8` });
  expect(requests).toMatchObject([{ after: 5, waitMs: 70, range: { start: 'a', end: 'a\0' } }]);
});

test.each([
  ['other:0:5', 'another cluster'],
  ['test:1:5', 'another namespace'],
  [CONFIG_SCOPE, 'other keys'],
  ['', 'not a watch token'],
])('the token "%s" is refused', async (from, why) => {
  await expect(answering().space.watch({}, { from })).rejects.toThrow(why);
});

test.each([
  ['now', false, [page(9, false, 'a')], ['9']],
  ['a snapshot', true, [page(9, true, 'a'), page(9, false, 'b')], ['a', 'b', '9']],
  ['the snapshot of a new namespace', true, [page(0, false)], ['0']],
])('a watch from %s has a token before the first change', async (_, snapshot, pages, first) => {
  const { space } = answering(...pages, changed(10, 'c'));
  const watch = await space.watch({}, { snapshot });
  const seen = snapshot ? [] : [watch.token];
  for await (const { changes, token } of watch) {
    if (seen.push(changes.map(({ key }) => key).join() + token) > first.length) break;
  }
  expect(seen.map((one) => one.replace(CONFIG_SCOPE, ''))).toEqual([...first, 'c10']);
});

test('a watch of the empty key is refused, as in hashed namespaces', async () => {
  const { space } = answering(changed(1, 'a'));
  const next = space.watch({ key: '' }, { after: 0 });
  await expect(next).rejects.toMatchObject({ code: 'INVALID' });
});

test.each([
  ['WRONG_NAMESPACE', new TokenScope('test', 1)],
  ['WRONG_CLUSTER', new TokenScope('other', 0)],
])('a write under a foreign lock fails with %s, and sends nothing', async (code, scope) => {
  const sent: unknown[] = [];
  const send = (request: unknown) => {
    sent.push(request);
    return Promise.reject(away);
  };
  const space = orderedWith(send);
  const under = Object.create(Lock.prototype, { scope: { value: scope } }) as Lock;
  for (const write of [
    () => space.set('a', '1', { under }),
    () => space.delete('a', { under }),
    () => space.add('a', 1, { under }),
    () => space.transact({ do: [] }, { under }),
  ]) {
    const hint = expect.stringContaining("namespace('config').lock(");
    await expect(write()).rejects.toMatchObject({ code, outcome: 'not-done', hint });
  }
  expect(sent).toEqual([]);
});

test('observe reports a free lock in a namespace without any transaction', async () => {
  const { space } = answering(page(0, false), changed(1, 'lock/a/1'));
  expect((await space.observe('a').next()).value).toBeNull();
});

const GONE = KvsError.ofCode(Code.Compacted, 'gone');

test('observe begins again when its history is gone', async () => {
  const { space } = answering(page(1, false, 'lock/a/1'), GONE, page(9, false));
  const holders = space.observe('a');
  expect((await holders.next()).value).toMatchObject({ token: 1 });
  expect((await holders.next()).value).toBeNull();
});

test('toArray begins again when the revision of its first page is gone', async () => {
  const { space } = answering(page(1, true, 'a'), GONE, page(9, false, 'b'));
  const scan = space.scan();
  expect((await scan.toArray()).map(({ key }) => key.toString())).toEqual(['b']);
  expect(scan.revision).toBe(9);
});
