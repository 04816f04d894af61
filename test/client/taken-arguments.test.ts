// A call stores what its arguments were when it was made, or refuses them.
import { afterEach, expect, jest, test } from '@jest/globals';

import { answerAt, type OrderedRequest } from '../../src/core/common/ordered.js';
import { Code } from '../../src/core/common/codes.js';
import { Result } from '../../src/core/common/operation.js';
import { HashedStore } from '../../src/client/store/hashed-store.js';
import { hashedWith, offline, orderedWith } from './offline.js';

afterEach(() => void jest.restoreAllMocks());

/** Returns a client, and the values that it has sent. */
function recording() {
  const sent: (Uint8Array | null | undefined)[] = [];
  const kvs = hashedWith(async (_kind, _key, value) => {
    sent.push(value);
    return {};
  });
  return { kvs, sent };
}

function ordered() {
  const requests: OrderedRequest[] = [];
  const config = orderedWith(async (request) => {
    requests.push(request);
    return { ...answerAt(1, { succeeded: true }), hasMore: false };
  });
  return { config, requests };
}

test('a Buffer can be refilled before its writes are sent', async () => {
  const [{ kvs, sent }, { config, requests }] = [recording(), ordered()];
  const value = Buffer.from([1]);
  const calls = [
    kvs.set('a', value),
    config.setr([{ key: 'b', value }]),
    config.transact({ if: [{ key: 'c', value }], do: [{ set: 'c', value }] }),
  ];
  value.fill(2);
  await Promise.all(calls);
  const first = Buffer.from([1]);
  expect(sent).toEqual([first]);
  expect(requests).toMatchObject([
    { success: [{ value: first }] },
    { conditions: [{ value: first }], success: [{ value: first }] },
  ]);
});

test('options can be changed before a call has used them', async () => {
  const lives: unknown[] = [];
  const { kvs } = offline();
  jest.spyOn(HashedStore.prototype, 'ask').mockImplementation(async (_, __, value, parts, read) => {
    if (value !== null) lives.push(parts.ttlMs);
    return read(Result.of({ code: Code.Ok }));
  });
  const options = { ttlMs: 0 };
  const calls = [1000, 2000].map((ttlMs) => {
    options.ttlMs = ttlMs;
    return kvs.update(`${ttlMs}`, () => 'v', options);
  });
  await Promise.all(calls);
  expect(lives).toEqual([1000, 2000]);
});

class Point {
  readonly #x = 1;
  get x(): number {
    return this.#x;
  }
}

test.each<[string, unknown]>([
  ['a Map', new Map([['a', 1]])],
  ['a Set in an object', { roles: new Set(['admin']) }],
  ['an Error with a code', [Object.assign(new Error('lost'), { code: 'E' })]],
  ['a promise', { user: Promise.resolve(1) }],
  ['a RegExp', /a/],
  ['an object with only getters', { point: new Point() }],
  ['an object with only inherited fields', Object.create({ a: 1 })],
  ['an ArrayBuffer', new ArrayBuffer(4)],
  ['URLSearchParams', new URLSearchParams('a=1')],
  ['NaN', { sum: Number.NaN }],
  ['Infinity', [Infinity]],
  ['an invalid Date', new Date(Number.NaN)],
  ['a Map that toJSON returns', { toJSON: () => ({ all: new Map() }) }],
])('a JSON handle refuses %s', async (_, value) => {
  const json = offline().kvs.json<unknown>();
  for (const call of [json.set('a', value), json.setr([{ key: 'a', value }])]) {
    await expect(call).rejects.toMatchObject({ code: 'INVALID' });
  }
});

test('a JSON handle stores what JSON can express', async () => {
  class Cart {
    readonly items = [];
  }
  const roles = Object.assign(new Set(['a']), { toJSON: () => ['a'] });
  const others = [new Date(0), Buffer.from('a'), new URL('kvs://a'), Object.create(null), null];
  const value = { cart: new Cart(), roles, others, empty: {}, absent: undefined };
  const { kvs, sent } = recording();
  await kvs.json().set('a', value);
  expect(sent).toEqual([Buffer.from(JSON.stringify(value))]);
});

test.each([
  {},
  { prefix: '' },
  { prefix: Buffer.alloc(0) },
  { start: '', end: '' },
  { start: 'a', end: '' },
  { start: Buffer.alloc(0), end: 'b' },
  { all: false },
])('neither clear nor deleteAll takes %j for a range without a bound', async (given) => {
  const [{ config, requests }, range] = [ordered(), given as { prefix: string }];
  await expect(config.clear(range)).rejects.toMatchObject({ code: 'INVALID' });
  const deleting = config.transact({ do: [{ deleteAll: range }] });
  await expect(deleting).rejects.toMatchObject({ code: 'INVALID' });
  expect(requests).toEqual([]);
});

test('deleteAll deletes all keys if the program says so', async () => {
  const { config, requests } = ordered();
  await config.transact({ do: [{ deleteAll: { all: true } }] });
  const step = { type: 'delete', range: { start: '', end: '' } };
  expect(requests).toMatchObject([{ success: [step] }]);
});
