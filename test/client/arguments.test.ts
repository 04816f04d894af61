// Every public method refuses every kind of wrong argument before it does anything else. Methods and
// parameters are read from the types, so that a new one cannot be forgotten.
import { Readable } from 'node:stream';
import { fileURLToPath } from 'node:url';

import { afterEach, describe, expect, jest, test } from '@jest/globals';

import * as library from '../../src/client/index.js';
import { KvsClient, Mode } from '../../src/client/index.js';
import { TokenScope } from '../../src/client/token-scope.js';
import { Lease, LeaseTime, momentNow } from '../../src/client/ordered/lease.js';
import { Lock } from '../../src/client/ordered/lock.js';
import { Router } from '../../src/client/router.js';
import { ViewSource } from '../../src/client/view-source.js';
import { FIRST_ORDERED } from '../../src/core/view/namespace.js';
import { rowOf, viewOf } from '../core/views.js';
import {
  type Method,
  type Parameter,
  type ParameterType,
  publicMethods,
} from '../support/public-api.js';

const at = (path: string): string => fileURLToPath(new URL(`../../src/${path}`, import.meta.url));
/** `KvsError` is what the methods reject with. */
const methods = publicMethods(at('client/index.ts'), at('tsconfig.json'))
  .filter(({ owner }) => owner !== 'KvsError')
  .map((method): [string, Method] => [nameOf(method), method]);

/** Methods that send nothing. */
const LOCAL = new Set(['KvsClient.close', 'Lease.abandon']);

function nameOf({ owner, name }: Method): string {
  return owner === null ? name : `${owner}.${name}`;
}

interface Samples {
  readonly right: unknown;
  readonly wrong: readonly unknown[];
}

const NUMBER = { right: 1, wrong: [null, '1', 1n, true, NaN, Infinity, -1, 0.5, 2 ** 53] };
/** By type. A parameter of another type needs a row here. */
const SAMPLES: Readonly<Record<string, Samples>> = {
  Bytes: {
    right: 'k',
    wrong: [null, 5, true, ['k'], {}, new Uint16Array([1, 300]), new ArrayBuffer(1), 'half \ud83d'],
  },
  string: { right: 'carts', wrong: [null, 5, true, ['carts'], Buffer.from('carts')] },
  // Only in parts of a backup, where null is a deletion.
  'Uint8Array<ArrayBufferLike>': { right: Uint8Array.of(1), wrong: ['k', 5, {}] },
  number: NUMBER,
  BucketId: NUMBER,
  Version: NUMBER,
  boolean: { right: true, wrong: [null, 'yes', 0, 1, {}] },
  Mode: { right: Mode.Causal, wrong: [null, 'causal', 0, 3, true] },
  Revision: NUMBER,
  LeaseId: NUMBER,
  'Bounds<Bytes> | Bytes': { right: { not: 'k' }, wrong: [null, 5, {}, ['k']] },
  'number | Bounds<number>': { right: { less: 1 }, wrong: [...NUMBER.wrong, {}] },
  AbortSignal: { right: undefined, wrong: [null, true, {}, new AbortController()] },
  Lock: { right: undefined, wrong: [null, 'reports', {}] },
  Action: {
    right: { set: 'k', value: 'v' },
    wrong: [null, 'k', 5, {}, ['k'], { value: 'v' }],
  },
  '(view: View) => void': { right: () => undefined, wrong: [null, 'onView', {}] },
};
const NO_ARRAY = [null, 'k', 5, {}, new Set(['k'])];
const NO_OBJECT = [null, 'k', 5, true, [], new Map(), Promise.resolve({}), () => undefined];
/** Objects that need more than the fields that are not optional. */
const OBJECTS: Readonly<Record<string, object>> = {
  ClientOptions: { leader: '127.0.0.1:1', timeoutMs: 1 },
  RestorePart: { backup: 1, oldest: 0, keys: [], changes: [], leases: [], isLast: true },
  SetrWrite: { key: 'k', value: 'v' },
  Condition: { key: 'k', exists: true },
};

function samplesOf({ text }: ParameterType): Samples {
  const samples = SAMPLES[text];
  if (samples !== undefined) return samples;
  throw new Error(`the type ${text} is new: add right and wrong values to SAMPLES in this test`);
}

function rightFor(type: ParameterType): unknown {
  const { text, element, fields } = type;
  if (element !== null) return [rightFor(element)];
  if (fields === null) return samplesOf(type).right;
  const needed = fields.filter(({ isOptional }) => !isOptional);
  return OBJECTS[text] ?? Object.fromEntries(needed.map((one) => [one.name, rightFor(one.type)]));
}

function rightArguments({ parameters }: Method): unknown[] {
  // An empty token begins a new session.
  return parameters.map(({ name, type }: Parameter) => (name === 'token' ? '' : rightFor(type)));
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
  if (fields === null) return itself(samplesOf(type).wrong);
  const right = rightFor(type) as object;
  const within = fields.flatMap((field) =>
    wrongFor(field.type, field.isOptional).map(([path, value]) => {
      return [`.${field.name}${path}`, { ...right, [field.name]: value }] as const;
    }),
  );
  return [...itself(NO_OBJECT), ...within, ['.misspelt', { ...right, misspelt: 1 }]];
}

/** What the methods are called on, by class. */
type Subjects = Readonly<Record<string, object>>;

const open: KvsClient[] = [];
afterEach(() => {
  jest.restoreAllMocks();
  for (const client of open.splice(0)) client.close();
});

/** A client that knows a view with two namespaces, and whose servers are away. */
async function subjects(): Promise<Subjects & { readonly KvsClient: KvsClient }> {
  const views = new ViewSource('127.0.0.1:1', '', 500);
  const carts = { number: 1, name: 'carts', mode: Mode.Causal, ttlMs: 0, replicas: 0, pool: 0 };
  const config = { ...carts, number: FIRST_ORDERED, name: 'config', mode: Mode.Strong };
  const history = { ms: 1000, bytes: 1000 };
  const namespaces = new Map([
    [1, { ...carts, deleted: false }],
    [FIRST_ORDERED, { ...config, deleted: false, history }],
  ]);
  views.view = { ...viewOf(1, rowOf(1, [1]), [1]), namespaces };
  const client = new KvsClient(views, new Router(views, []), 500);
  open.push(client);
  const ordered = await client.ordered('config');
  const call = async (): Promise<void> => void (await client.get('k'));
  const lease = new Lease(new LeaseTime(1, 60_000, momentNow()), call);
  const own = { key: Buffer.from(`lock/reports/${'0'.repeat(16)}/1`), created: 1, lease: 1 };
  const held = {
    name: 'config',
    tokens: new TokenScope('', 1),
    lease: () => Promise.resolve(lease),
    transact: () => Promise.resolve({ succeeded: true, revision: 1, results: [] }),
    scan: () => Object.assign(Readable.from([own]), { revision: 1 }),
    changes: () => new Promise<never>(() => undefined),
    watch: () => Readable.from([]),
  };
  return {
    KvsClient: client,
    Admin: client.admin,
    CausalSession: await client.session('carts'),
    OrderedNamespace: ordered,
    Lease: lease,
    Lock: await Lock.take(held, 'reports', {}),
  };
}

/** Fails each call that gets beyond the checks. */
function cutOff(): void {
  for (const { prototype } of [ViewSource, Router]) {
    for (const name of Object.getOwnPropertyNames(prototype)) {
      const { value } = Object.getOwnPropertyDescriptor(prototype, name) ?? {};
      if (typeof value !== 'function' || name === 'constructor' || name === 'close') continue;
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
        // Text is the prefix in the other form of this method.
        if (nameOf(method) === 'KvsClient.scan' && index === 0 && value === 'k') continue;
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
  // Those without an effect on the cluster may be listeners, which get the arguments of an event.
  test.each(methods.filter(([name]) => !LOCAL.has(name)))('%s', async (name, method) => {
    const on = await subjects();
    cutOff();
    const forms = methods.filter(([other]) => other === name);
    const most = Math.max(...forms.map(([, { parameters }]) => parameters.length));
    const rights = rightArguments(method);
    const given = [...Array.from({ length: most }, (_, index) => rights[index]), { limit: 1 }];
    expect(await failureOf(method, on, given)).toMatchObject({
      code: 'INVALID',
      message: expect.stringContaining(`argument ${most + 1} is not used`),
    });
  });
});

test('of two options that exclude each other, none is ignored', async () => {
  const { KvsClient: client } = await subjects();
  cutOff();
  await expect(client.add('k', 1, { ttlIfNew: 1, ttlIfNewMs: 2 })).rejects.toThrow(/beside/);
  const identities = { leader: '127.0.0.1:1', certsDir: 'certs', user: 'ann', token: 'bob.1' };
  await expect(library.connect(identities)).rejects.toThrow(/user is given beside token/);
});

test('right arguments pass the checks', async () => {
  const on = await subjects();
  cutOff();
  for (const [name, method] of methods) {
    const failure = String(await failureOf(method, on, rightArguments(method)));
    const expected = LOCAL.has(name) ? /^no failure$/ : / was called$/;
    expect([name, failure]).toEqual([name, expect.stringMatching(expected)]);
  }
  const { KvsClient: client } = on;
  await expect(client.set('clé 🔑', 'münze 🪙')).rejects.toThrow('submit was called');
});

describe('a write without the condition that its caller meant is refused', () => {
  const old: { version?: number } = {};
  const undefinedVersion = { ifVersion: old.version } as { ifVersion: number };
  const both = { ifAbsent: true, ifVersion: 0 };
  test.each([
    ['an undefined version', undefinedVersion, /ifVersion is of type undefined; /],
    ['two conditions', both, /ifVersion is given beside ifAbsent; /],
  ])('%s', async (_, condition, message) => {
    const { KvsClient: client } = await subjects();
    cutOff();
    const refusal = { code: 'INVALID', message: expect.stringMatching(message) };
    await expect(client.set('k', 'v', condition)).rejects.toMatchObject(refusal);
    await expect(client.delete('k', condition)).rejects.toMatchObject(refusal);
    const writes = [{ key: 'k', value: 'v', ...condition }];
    await expect(client.setr(writes)).rejects.toMatchObject(refusal);
  });

  test('a condition of a transaction', async () => {
    const { KvsClient: client } = await subjects();
    const config = await client.ordered('config');
    cutOff();
    const none = { key: 'k', modified: old.version } as { key: string };
    const writes = [{ set: 'k', value: 'v' }];
    await expect(config.transact({ if: [none], do: writes })).rejects.toThrow(
      /^transaction\.if\[0\]\.modified is of type undefined; /,
    );
    await expect(config.transact({ if: [{ key: 'k' }], do: writes })).rejects.toThrow(
      /^transaction\.if\[0\] compares nothing; /,
    );
    await expect(config.count({ prefix: 'a', end: 'b' })).rejects.toThrow(/beside end; /);
  });

  test('what an undefined field of an ordered namespace would do to all keys, or to a lock', async () => {
    const { KvsClient: client } = await subjects();
    const config = await client.ordered('config');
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
    const twofold = client.setr([{ key: 'k', value: 'v', delete: true }]);
    await expect(twofold).rejects.toThrow(/^writes\[0\] has both a value and delete; /);
    const neither = client.setr([{ key: 'k', delete: false }]);
    await expect(neither).rejects.toThrow(/^writes\[0\] has neither a value nor delete; /);
  });
});

describe('after close every method fails with the same error', () => {
  const ofClient = methods.filter(([name]) => name !== 'connect' && !LOCAL.has(name));
  test.each(ofClient)('%s', async (_, method) => {
    const on = await subjects();
    on.KvsClient.close();
    on.KvsClient.close();
    const failure = await failureOf(method, on, rightArguments(method));
    expect(failure).toMatchObject({ code: 'CLOSED', outcome: 'not-done', retryable: false });
  });
});
