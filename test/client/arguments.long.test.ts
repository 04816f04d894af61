// Every public method refuses every kind of wrong argument before it does anything else. Methods and
// parameters are read from the types, so that a new one cannot be forgotten.
import { fileURLToPath } from 'node:url';

import { afterEach, describe, expect, jest, test } from '@jest/globals';

import * as library from '../../src/client/index.js';
import type { OrderedStore } from '../../src/client/ordered/ordered-store.js';
import { LeaderCommands } from '../../src/client/cluster/leader-commands.js';
import { Router } from '../../src/client/router.js';
import { ViewSource } from '../../src/client/view-source.js';
import {
  type Method,
  type Parameter,
  type ParameterType,
  publicMethods,
} from '../support/public-api.js';
import { offline, orderedWith } from './offline.js';
import { FakeQueue } from './ordered/fake-queue.js';

const at = (path: string): string => fileURLToPath(new URL(`../../src/${path}`, import.meta.url));
const methods = publicMethods(at('client/index.ts'), at('tsconfig.json'))
  .filter(({ owner }) => owner !== 'Scan' && owner !== 'Watch')
  .map((method): [string, Method] => [nameOf(method), method]);

/** Methods that send nothing. */
const LOCAL = /\.(close|unref|abandon|on|off|namespace|json|text|bytes|session)$/;
/** Methods that may be listeners, which get the arguments of an event. */
const LISTENERS = /\.(unref|abandon)$/;

function nameOf({ owner, name }: Method): string {
  return owner === null ? name : `${owner}.${name}`;
}

interface Samples {
  readonly right: unknown;
  readonly wrong: readonly unknown[];
}

const NUMBER = { right: 1, wrong: [null, '1', 1n, true, NaN, Infinity, -1, 0.5, 2 ** 53] };
const FLAG = { right: true, wrong: [null, 'yes', 0, 1, {}] };
const KIND = { right: 'causal', wrong: [null, 'strong', 0, true] };
const BYTES = {
  right: 'k',
  wrong: [null, 5, true, ['k'], {}, new Uint16Array([1, 300]), new ArrayBuffer(1), 'half \ud83d'],
};
const NO_LEASE = [null, '1', 1.5, Number.NaN, 2 ** 53, 2n ** 63n, true];
/** By type. A parameter of another type needs a row here. */
const SAMPLES: Readonly<Record<string, Samples>> = {
  Bytes: BYTES,
  'string | Uint8Array<ArrayBufferLike>': BYTES,
  'IfBytes<V, Bytes> | NonNullable<V>': BYTES,
  string: { right: 'carts', wrong: [null, 5, true, ['carts'], Buffer.from('carts')] },
  'string | readonly string[]': { right: 'a:1', wrong: [null, 5, '', [], {}] },
  number: NUMBER,
  boolean: FLAG,
  true: FLAG,
  false: { ...FLAG, right: false },
  'boolean | TlsOptions': { right: false, wrong: [null, 'yes', 1, []] },
  NamespaceKind: KIND,
  '"ordered"': { ...KIND, right: 'ordered' },
  '"causal"': KIND,
  E: { right: 'close', wrong: [null, 5, 'error'] },
  'number | Bounds<number>': { right: { less: 1 }, wrong: [...NUMBER.wrong, {}] },
  LeaseId: { right: -(2n ** 63n), wrong: [...NO_LEASE, 0, 0n] },
  'Lease | LeaseId': { right: 2n ** 62n, wrong: [...NO_LEASE, { id: 1 }] },
  'Bounds<LeaseId> | LeaseId': { right: { less: -1 }, wrong: [...NO_LEASE, {}] },
  AbortSignal: { right: undefined, wrong: [null, true, {}, new AbortController()] },
  Lock: { right: undefined, wrong: [null, 'reports', {}] },
  'Action<V>': {
    right: { set: 'k', value: 'v' },
    wrong: [null, 'k', 5, {}, ['k'], { value: 'v' }],
  },
};
const FUNCTION = { right: () => 'v', wrong: [null, 'work', {}] };
/** The value of a condition, or its bounds. */
const COMPARED = { right: { not: 'k' }, wrong: [null, 5, {}, ['k']] };
const NO_ARRAY = [null, 'k', 5, {}, new Set(['k'])];
const NO_OBJECT = [null, 'k', 5, true, [], new Map(), Promise.resolve({}), () => undefined];
/** Objects that need more than the fields that are not optional. */
const OBJECTS: Readonly<Record<string, object>> = {
  ConnectOptions: { timeoutMs: 1 },
  'SetrStep<V, unknown>': { key: 'k', value: 'v' },
  'SetrStep<V, WithLease>': { key: 'k', value: 'v' },
  'Condition<V>': { key: 'k', exists: true },
  'Range | { readonly all: true; }': { prefix: 'k' },
};

/** The steps of a `setr` that have these fields. */
const ADD = { key: 'k', add: 1 };
const STEPS: Readonly<Record<string, object>> = {
  add: ADD,
  ttlIfNewMs: ADD,
  ifNotNegative: ADD,
  check: { key: 'k', ifAbsent: true },
};

function samplesOf({ text }: ParameterType): Samples {
  const other = text.includes('=>')
    ? FUNCTION
    : text.includes('Bounds<Input')
      ? COMPARED
      : undefined;
  const samples = SAMPLES[text] ?? other;
  if (samples !== undefined) return samples;
  throw new Error(`the type ${text} is new: add right and wrong values to SAMPLES in this test`);
}

function rightFor(type: ParameterType): unknown {
  const { text, element, fields } = type;
  if (element !== null) return [rightFor(element)];
  if (fields === null || text in SAMPLES) return samplesOf(type).right;
  const needed = fields.filter(({ isOptional }) => !isOptional);
  return OBJECTS[text] ?? Object.fromEntries(needed.map((one) => [one.name, rightFor(one.type)]));
}

function rightArguments({ parameters }: Method): unknown[] {
  // An empty token begins a new session.
  const special: Record<string, string> = { token: '', url: 'kvs://127.0.0.1:1' };
  return parameters.map(({ name, type }: Parameter) => special[name] ?? rightFor(type));
}

/** Wrong values, and where in them the wrong part is. */
function wrongFor(type: ParameterType, isOptional: boolean): (readonly [string, unknown])[] {
  const { element, fields } = type;
  const itself = (values: readonly unknown[]): (readonly [string, unknown])[] =>
    [...values, ...(isOptional ? [] : [undefined])].map((value) => ['', value] as const);
  if (element !== null) {
    const elements = wrongFor(element, false);
    const within = elements.map(([path, value]) => {
      return [`[1]${path}`, [rightFor(element), value]] as const;
    });
    return [...itself(NO_ARRAY), ...within];
  }
  if (fields === null || type.text in SAMPLES) return itself(samplesOf(type).wrong);
  const right = rightFor(type) as object;
  const within = fields.flatMap((field) =>
    wrongFor(field.type, field.isOptional).map(([path, value]) => {
      const others = (type.text.startsWith('SetrStep') && STEPS[field.name]) || right;
      return [`.${field.name}${path}`, { ...others, [field.name]: value }] as const;
    }),
  );
  return [...itself(NO_OBJECT), ...within, ['.misspelt', { ...right, misspelt: 1 }]];
}

/** What the methods are called on, by interface. */
type Subjects = Readonly<Record<string, object>>;

afterEach(() => void jest.restoreAllMocks());

/** A client that knows a view with two namespaces, and whose servers are away. */
async function subjects(): Promise<Subjects & { readonly KvsClient: library.KvsClient }> {
  const client = offline();
  const { kvs, stores } = client;
  const ordered = orderedWith(new FakeQueue(0).answer, client);
  const [lease, lock] = [await ordered.lease(60_000), await ordered.lock('reports')];
  // The lock would begin to watch its key.
  const store = stores.known('config') as Partial<OrderedStore>;
  store.changes = () => new Promise(() => undefined);
  delete store.ask;
  const causal = kvs.namespace('carts', { kind: 'causal' });
  const { admin } = kvs;
  return {
    KvsClient: kvs,
    Namespace: kvs.namespace('config'),
    OrderedNamespace: ordered,
    CausalKeys: causal.session(),
    CausalNamespace: causal,
    CausalSession: causal.session(),
    Lease: lease,
    Lock: lock,
    Admin: admin,
    NamespaceAdmin: admin.namespaces,
    ServerAdmin: admin.servers,
    UserAdmin: admin.users,
    TokenAdmin: admin.tokens,
    ShardAdmin: admin.shards,
    RebalanceAdmin: admin.rebalance,
    SettingsAdmin: admin.settings,
  };
}

/** Fails each call that gets beyond the checks. */
function cutOff(): void {
  for (const { prototype } of [ViewSource, LeaderCommands, Router]) {
    for (const name of Object.getOwnPropertyNames(prototype)) {
      const { value } = Object.getOwnPropertyDescriptor(prototype, name) ?? {};
      if (
        typeof value !== 'function' ||
        name === 'constructor' ||
        ['close', 'fail', 'unref'].includes(name)
      )
        continue;
      const functions = prototype as unknown as Record<string, () => never>;
      jest.spyOn(functions, name).mockImplementation(() => {
        throw new Error(`${name} was called`);
      });
    }
  }
}

/** What a call fails with; a promise must reject where one is returned, and not throw. */
async function failureOf(method: Method, on: Subjects, args: readonly unknown[]): Promise<unknown> {
  const { owner, name, returns } = method;
  const subject = owner === null ? library : on[owner];
  if (subject === undefined) throw new Error(`${owner} is new: add one to subjects() in this test`);
  let returned: unknown;
  try {
    returned = (subject as Record<string, (...some: unknown[]) => unknown>)[name]?.(...args);
  } catch (error) {
    return /^(Promise|AsyncGenerator|Scan)</.test(returns) ? `throws ${String(error)}` : error;
  }
  try {
    await (/^(AsyncGenerator|Scan)</.test(returns)
      ? (returned as AsyncGenerator).next()
      : returned);
  } catch (error) {
    return error;
  }
  return 'no failure';
}

function isWithoutKind(options: unknown): boolean {
  return (
    options === undefined || (JSON.stringify(options) === '{}' && Object.hasOwn(options!, 'kind'))
  );
}

function lacksOne(path: string, writes: unknown): boolean {
  const [, field] = /^\[1\]\.(value|delete|check)$/.exec(path) ?? [];
  return field !== undefined && (writes as Record<string, unknown>[])[1]?.[field] === undefined;
}

describe('wrong arguments are refused first: see `check` in src/client/arguments.ts', () => {
  test.each(methods)('%s', async (_, method) => {
    const on = await subjects();
    cutOff();
    const rights = rightArguments(method);
    const odd: unknown[] = [];
    for (const [index, { name, type, isOptional }] of method.parameters.entries()) {
      for (const [path, value] of wrongFor(type, isOptional)) {
        // What is added may be negative.
        if (name === 'amount' && value === -1) continue;
        if (path === '[1].add' && (value as { add: unknown }[])[1]!.add === -1) continue;
        // Null removes the time to live.
        if (method.name === 'expire' && name === 'ttlMs' && value === null) continue;
        // A scan takes null as its first cursor.
        if (path === '.cursor' && (value as { cursor: unknown }).cursor === null) continue;
        // Anything but an array is the key of the other form of `update`.
        if (method.name === 'update' && index === 0 && path === '') {
          if (Array.isArray(value) === (name === 'key')) continue;
        }
        // These types include undefined, and text is the URL in the other form of `connect`.
        if (value === undefined && (name === 'url' || method.name === 'scan')) continue;
        if (method.name === 'connect' && index === 0 && value === 'k') continue;
        // A step has a value, `delete` or `check`, which a test below checks.
        if (method.name === 'setr' && lacksOne(path, value)) continue;
        // Without the options, the kind is not checked.
        if (method.name === 'namespace' && name === 'options' && isWithoutKind(value)) continue;
        const failure = await failureOf(method, on, rights.with(index, value));
        const { code, outcome, message = '' } = failure as Partial<library.KvsError>;
        const isNamed = message.startsWith(`${name}${path} `) && message.includes('; accepted: ');
        if (code === 'INVALID' && outcome === 'not-done' && isNamed) continue;
        odd.push({ argument: name + path, value, failure });
      }
    }
    expect(odd).toEqual([]);
  });
});

describe('a surplus argument is refused, because it would be ignored', () => {
  test.each(methods.filter(([name]) => !LISTENERS.test(name)))('%s', async (name, method) => {
    const on = await subjects();
    cutOff();
    const forms = methods.filter(([other]) => other === name);
    const most = Math.max(...forms.map(([, { parameters }]) => parameters.length));
    const rights = rightArguments(method);
    const given = [...Array.from({ length: most }, (_, index) => rights[index]), { limit: 1 }];
    expect(await failureOf(method, on, given)).toMatchObject({
      code: 'INVALID',
      message: expect.stringContaining(`argument ${most + 1} is one too many`),
    });
  });
});

test('of two options that exclude each other, none is ignored', async () => {
  const { KvsClient: client } = await subjects();
  cutOff();
  const config = client.namespace('config', { kind: 'ordered' });
  await expect(config.set('k', 'v', { ttlMs: 1, lease: 2 })).rejects.toThrow(/together with/);
  const identities = { tls: { directory: 'certs', user: 'ann' }, token: 'bob.1' };
  await expect(library.connect(identities)).rejects.toThrow(/user is given together with token/);
});

test('right arguments pass the checks', async () => {
  for (const [name, method] of methods) {
    jest.restoreAllMocks();
    const on = await subjects();
    cutOff();
    const failure = String(await failureOf(method, on, rightArguments(method)));
    const expected = LOCAL.test(name) ? /^no failure$/ : / was called$/;
    expect([name, failure]).toEqual([name, expect.stringMatching(expected)]);
  }
  jest.restoreAllMocks();
  const { kvs: client } = offline();
  cutOff();
  await expect(client.set('clé 🔑', 'münze 🪙')).rejects.toThrow('submit was called');
});

describe('a write without the condition that its caller meant is refused', () => {
  const old: { version?: number } = {};
  const undefinedVersion = { ifVersion: old.version } as { ifVersion: number };
  const both = { ifAbsent: true, ifVersion: 0 };
  test.each([
    ['an undefined version', undefinedVersion, /ifVersion is of type undefined; /],
    ['two conditions', both, /ifVersion is given together with ifAbsent; /],
  ])('%s', async (_, condition, message) => {
    const { KvsClient: client } = await subjects();
    cutOff();
    const refusal = { code: 'INVALID', message: expect.stringMatching(message) };
    await expect(client.set('k', 'v', condition)).rejects.toMatchObject(refusal);
    await expect(client.delete('k', condition)).rejects.toMatchObject(refusal);
    const writes = [{ key: 'k', value: 'v', ...condition }];
    await expect(client.setr(writes)).rejects.toMatchObject(refusal);
  });

  test('an empty setr, and a value that is not bytes', async () => {
    const { KvsClient: client } = await subjects();
    cutOff();
    await expect(client.setr([])).rejects.toThrow(/^writes is empty; /);
    const hint = expect.stringContaining('json()');
    await expect(client.set('k', {} as never)).rejects.toMatchObject({ code: 'INVALID', hint });
  });

  test('a condition of a transaction', async () => {
    const { KvsClient: client } = await subjects();
    const config = client.namespace('config', { kind: 'ordered' });
    cutOff();
    const none = { key: 'k', version: old.version } as { key: string };
    const writes = [{ set: 'k', value: 'v' }];
    await expect(config.transact({ if: [none], do: writes })).rejects.toThrow(
      /^transaction\.if\[0\]\.version is of type undefined; /,
    );
    await expect(config.transact({ if: [{ key: 'k' }], do: writes })).rejects.toThrow(
      /^transaction\.if\[0\] compares nothing; /,
    );
    await expect(config.count({ prefix: 'a', end: 'b' })).rejects.toThrow(/together with end; /);
  });

  test('what an undefined field of an ordered namespace would do to all keys, or to a lock', async () => {
    const { KvsClient: client } = await subjects();
    const config = client.namespace('config', { kind: 'ordered' });
    cutOff();
    const lost = { under: undefined } as unknown as { lease: number };
    await expect(config.set('k', 'v', lost)).rejects.toThrow(/under is of type undefined; /);
    await expect(config.delete('k', lost as object)).rejects.toThrow(
      /under is of type undefined; /,
    );
    const all = { prefix: undefined } as unknown as { prefix: string };
    await expect(config.transact({ do: [{ deleteAll: all }] })).rejects.toThrow(
      /prefix is of type undefined; /,
    );
    await expect(config.get('k', { at: 0 })).rejects.toThrow(/at is the number 0; /);
  });

  test('a write of a setr that both writes and deletes, or neither', async () => {
    const { KvsClient: client } = await subjects();
    cutOff();
    const twofold = client.setr([{ key: 'k', value: 'v', delete: true } as never]);
    await expect(twofold).rejects.toThrow(/^writes\[0\] has both a value and delete; /);
    const neither = client.setr([{ key: 'k', delete: false } as never]);
    await expect(neither).rejects.toThrow(/^writes\[0\] has neither a value nor delete; /);
  });
});

describe('after close every method fails with the same error', () => {
  const ofClient = methods.filter(
    ([name]) => !/connect|Lock.release/.test(name) && !LOCAL.test(name),
  );
  test.each(ofClient)('%s', async (_, method) => {
    const on = await subjects();
    await on.KvsClient.close({ timeoutMs: 0 });
    await on.KvsClient.close();
    const failure = await failureOf(method, on, rightArguments(method));
    expect(failure).toMatchObject({ code: 'CLOSED', outcome: 'not-done', retryable: false });
  });
});
