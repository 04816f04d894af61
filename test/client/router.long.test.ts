import { afterEach, describe, expect, jest, test } from '@jest/globals';

import type { Views } from '../../src/client/call.js';
import { Links } from '../../src/client/links.js';
import { Router } from '../../src/client/router.js';
import { NO_CONTEXT } from '../../src/core/common/session-context.js';
import { keyIn, Mode, type Namespace } from '../../src/core/view/namespace.js';
import { Operation, readdressed, Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { Code } from '../../src/core/common/codes.js';
import type { View } from '../../src/core/view/view.js';
import { Relay } from '../../src/tools/harness/relay.js';
import { Listener } from '../../src/transport/listener.js';
import { KEY_VALUE_METHODS } from '../../src/transport/methods.js';
import { ExchangeClient } from '../../src/transport/streams/exchange-client.js';
import { ExchangeServer } from '../../src/transport/streams/exchange-server.js';
import { type FrameCall } from '../../src/transport/streams/frame-call.js';
import { rowOf, viewOf } from '../core/views.js';
import { until } from '../transport/support.js';

const undo: (() => unknown)[] = [];

afterEach(async () => {
  for (const step of undo.splice(0).toReversed()) await step();
});

type Serve = (operation: Operation, answer: (result: Result) => void, crash: () => void) => void;

/** A server that does as the test says; its address. */
async function serverOf(serve: Serve): Promise<string> {
  const listener = new Listener([]);
  undo.push(() => listener.cut());
  listener.addService(KEY_VALUE_METHODS, {
    exchange: (call: FrameCall) =>
      new ExchangeServer(call, {
        alone: false,
        submit: (operations, ids, answers) => {
          for (const [at, operation] of operations.entries()) {
            const answer = (result: Result): void => answers.answer(ids[at]!, result);
            serve(operation, answer, () => listener.cut());
          }
        },
      }),
  });
  return listener.listen('127.0.0.1:0');
}

const carts: Namespace = {
  number: 1,
  name: 'carts',
  mode: Mode.Causal,
  ttlMs: 0,
  replicas: 0,
  pool: 0,
  deleted: false,
};

/** A router whose view has server 1 as the primary of everything. */
function routerOf(...addresses: string[]): { router: Router; views: Views & { asked: number[] } } {
  const ordinals = addresses.map((_, index) => index + 1);
  const view = viewOf(1, rowOf(1, ordinals), ordinals);
  const members = Array.from(view.members, ([ordinal, member]) => {
    return [ordinal, { ...member, address: addresses[ordinal - 1] ?? '' }] as const;
  });
  const namespaces = new Map([[carts.number, carts]]);
  const known: View = { ...view, members: new Map(members), namespaces };
  const asked: number[] = [];
  const views = {
    view: known,
    asked,
    newer: (epoch: number) => asked.push(epoch),
    revalidate: () => undefined,
    suspect: () => undefined,
  };
  const router = new Router(views, []);
  undo.push(() => router.close());
  return { router, views };
}

function resultOf(code: Code, epoch = 1): Result {
  return Result.of({ code, version: 7, epoch, server: 1, detail: 'why' });
}

const write = Operation.of({
  kind: OperationKind.Set,
  key: 'k',
  value: new Uint8Array(1),
  client: '0123456789abcdef',
  clientSequence: 5,
  resolvedBelow: 1,
  timeoutMs: 5000,
});

const causalWrite = Operation.of({
  kind: OperationKind.Set,
  key: keyIn(carts.number, 'k'),
  value: new Uint8Array(1),
  client: '0123456789abcdef',
  clientSequence: 5,
  resolvedBelow: 1,
  timeoutMs: 5000,
  context: NO_CONTEXT,
});

/** Returns the request of a watch, which may wait longer than a test takes. */
function longPoll(): Operation {
  const range = { start: 'a', end: 'b' };
  const ordered = { type: 'changes', range, after: 1, waitMs: 60_000, previous: false } as const;
  return Operation.of({ kind: OperationKind.OrderedRead, key: 'k', timeoutMs: 120_000, ordered });
}

function within(operation: Operation, timeoutMs: number): Operation {
  return readdressed(operation, 0, timeoutMs, 0);
}

function ask(router: Router, operation: Operation): Promise<Result> {
  return new Promise((resolve) => router.submit(Operation.of(operation), { done: resolve }));
}

describe('the router', () => {
  test('refuses what comes after it was closed', async () => {
    let attempts = 0;
    const { router } = routerOf(await serverOf(() => (attempts += 1)));
    router.close();
    await expect(ask(router, write)).rejects.toMatchObject({ code: 'CLOSED' });
    expect(attempts).toBe(0);
  });

  test('tries again, under the same number, what may be tried again (D4)', async () => {
    const numbers: number[] = [];
    const address = await serverOf(({ clientSequence }, answer) => {
      numbers.push(clientSequence);
      answer(resultOf(numbers.length < 3 ? Code.Unavailable : Code.Ok));
    });
    expect((await ask(routerOf(address).router, write)).code).toBe(Code.Ok);
    expect(numbers).toEqual([5, 5, 5]);
  });

  test('reports a final refusal at once, when no other attempt can have had an effect', async () => {
    let attempts = 0;
    const address = await serverOf((_, answer) => {
      attempts += 1;
      answer(resultOf(Code.ConditionNotMet));
    });
    expect((await ask(routerOf(address).router, write)).code).toBe(Code.ConditionNotMet);
    expect(attempts).toBe(1);
  });

  test('repeats what a server refused whose view may not have the permission yet', async () => {
    let attempts = 0;
    const address = await serverOf((_, answer) => {
      attempts += 1;
      answer(resultOf(Code.NotAllowed, attempts === 1 ? 0 : 1));
    });
    expect((await ask(routerOf(address).router, write)).code).toBe(Code.NotAllowed);
    expect(attempts).toBe(2);
  });

  test('reports an outage if only servers with an older view refuse a permission', async () => {
    const { router, views } = routerOf(
      await serverOf((_, answer) => answer(resultOf(Code.NotAllowed))),
    );
    Object.assign(views.view!, { epoch: 2 });
    const get = Operation.of({ kind: OperationKind.Get, key: 'k', timeoutMs: 500 });
    expect((await ask(router, get)).code).toBe(Code.Unavailable);
  });

  test('reports a final refusal of a second attempt as unknown, if the first may have been done', async () => {
    let attempts = 0;
    const address = await serverOf((_, answer) => {
      attempts += 1;
      answer(resultOf(attempts === 1 ? Code.OutcomeUnknown : Code.ConditionNotMet));
    });
    const result = await ask(routerOf(address).router, write);
    expect(result.code).toBe(Code.OutcomeUnknown);
    expect(result.detail).toMatch(/earlier attempt may have taken effect/);
  });

  test('gives up at the deadline: unknown if it was sent, unavailable if it never was', async () => {
    const silent = await serverOf(() => undefined);
    const sent = await ask(routerOf(silent).router, within(write, 300));
    expect(sent.code).toBe(Code.OutcomeUnknown);
    const unsent = await ask(routerOf('127.0.0.1:1').router, within(write, 300));
    expect(unsent.code).toBe(Code.Unavailable);
  });

  test('gives up at the deadline also while others begin', async () => {
    const { router } = routerOf(await serverOf(() => undefined));
    // Connected, and its code warm: no turn of the event loop is long.
    await Promise.all(Array.from({ length: 200 }, () => ask(router, within(write, 200))));
    const seen = { ended: false };
    const first = ask(router, within(write, 10)).finally(() => (seen.ended = true));
    for (let more = 0; !seen.ended && more < 100; more += 1) {
      void ask(router, within(write, 10));
      await new Promise((resolve) => setTimeout(resolve, 1));
    }
    expect(seen.ended).toBe(true);
    expect((await first).code).toBe(Code.OutcomeUnknown);
  });

  test('goes to another server when the primary cannot be reached', async () => {
    const other = await serverOf((_, answer) => answer(resultOf(Code.Ok)));
    const { router } = routerOf('127.0.0.1:1', other);
    expect((await ask(router, write)).code).toBe(Code.Ok);
  });

  test('goes to another server when the primary is silent', async () => {
    const numbers: number[] = [];
    const silent = await serverOf(({ clientSequence }) => numbers.push(clientSequence));
    const other = await serverOf(({ clientSequence }, answer) => {
      numbers.push(clientSequence);
      answer(resultOf(Code.Ok));
    });
    const { router } = routerOf(silent, other);
    expect((await ask(router, write)).code).toBe(Code.Ok);
    expect(numbers).toEqual([5, 5]);
  });

  test('repeats a causal write elsewhere with the clock of its first attempt', async () => {
    const taken: Operation[] = [];
    const serve: Serve = (operation, answer, crash) => {
      taken.push(operation);
      if (taken.length === 1) crash();
      else answer(resultOf(Code.Ok));
    };
    const { router } = routerOf(await serverOf(serve), await serverOf(serve));
    expect((await ask(router, causalWrite)).code).toBe(Code.Ok);
    const [first, second] = taken.map(({ stamp }) => stamp);
    expect(first).toEqual({ clock: expect.any(Number), isFirm: false });
    expect(second).toEqual({ clock: first?.clock, isFirm: true });
  });

  test.each([1, 2])('spares causal operations the slow replica %d (H2)', async (slow) => {
    const asked: number[] = [];
    const addresses = [1, 2].map((server) => {
      return serverOf((_, answer) => {
        asked.push(server);
        answer(resultOf(Code.Ok));
      });
    });
    const { router, views } = routerOf(...(await Promise.all(addresses)));
    const slowness = { epoch: 1, reporter: 1, lagMs: 100, othersMs: 1, strikes: 1, endedAtMs: 0 };
    Object.assign(views.view!.members.get(slow)!, { slowness });
    await ask(router, causalWrite);
    expect(asked[0]).toBe(3 - slow);
  });

  test.each([
    ['is sent again if no attempt had an effect', 1, [], Code.Ok, [1, 9]],
    ['is unknown if an attempt may have', 1, [Code.OutcomeUnknown], Code.OutcomeUnknown, [1, 1]],
    ['is unknown if the caller numbered it', 0, [], Code.OutcomeUnknown, [0]],
  ])('a write from before an accepted loss %s (D4)', async (_, first, before, code, sent) => {
    const epochs: number[] = [];
    const address = await serverOf(({ firstEpoch }, answer) => {
      const usual = firstEpoch < 9 ? Code.StaleEpoch : Code.Ok;
      answer(resultOf(before[epochs.push(firstEpoch) - 1] ?? usual, 9));
    });
    const operation = Object.assign(within(write, 5000), { firstEpoch: first });
    expect((await ask(routerOf(address).router, operation)).code).toBe(code);
    expect(epochs).toEqual(sent);
  });

  test('gives a causal write a later clock only while it cannot have taken effect', async () => {
    const clocks: (number | undefined)[] = [];
    const refuse = (code: Code, version: number): Result =>
      Result.of({ code, version, epoch: 1, server: 1, detail: 'why' });
    const late = 2 ** 51;
    const serve: Serve = ({ stamp }, answer, crash) => {
      clocks.push(stamp?.clock);
      if (clocks.length === 2) crash();
      else answer(refuse(Code.StaleClock, late));
    };
    const { router } = routerOf(await serverOf(serve), await serverOf(serve));
    expect((await ask(router, causalWrite)).code).toBe(Code.OutcomeUnknown);
    expect(clocks).toHaveLength(3);
    expect(clocks[0]).toBeLessThan(late);
    expect(clocks[1]).toBeGreaterThan(late);
    expect(clocks[2]).toBe(clocks[1]);
  });

  test('gives a causal write a later clock after two slow servers have both refused it', async () => {
    const late = 2 ** 51;
    const stale = Result.of({ code: Code.StaleClock, version: late, epoch: 1, server: 1 });
    const waiting: ((result: Result) => void)[] = [];
    const serve: Serve = ({ stamp }, answer) => {
      if (stamp!.clock > late) answer(resultOf(Code.Ok, 1));
      else if (waiting.push(answer) === 2) for (const one of waiting) one(stale);
    };
    const { router } = routerOf(await serverOf(serve), await serverOf(serve));
    expect((await ask(router, readdressed(causalWrite, 0, 20_000, 0))).code).toBe(Code.Ok);
  });

  test('follows the clock of a refusal also if the outcome of that write stays unknown', async () => {
    const stale = Result.of({ code: Code.StaleClock, version: 7, epoch: 1, server: 1 });
    const clocks: number[] = [];
    const serve: Serve = ({ stamp }, answer, crash) => {
      if (clocks.push(stamp!.clock) === 1) crash();
      else answer(clocks.length === 2 ? stale : resultOf(Code.Ok));
    };
    const { router } = routerOf(await serverOf(serve), await serverOf(serve));
    expect((await ask(router, causalWrite)).code).toBe(Code.OutcomeUnknown);
    expect((await ask(router, causalWrite)).code).toBe(Code.Ok);
    expect(clocks[2]).toBeLessThan(clocks[0]!);
  });

  test('asks for the view when an answer comes from a newer one', async () => {
    const address = await serverOf((_, answer) => answer(resultOf(Code.Ok, 9)));
    const { router, views } = routerOf(address);
    await ask(router, write);
    expect(views.asked).toEqual([9]);
  });

  test('that is closed leaves no call waiting', async () => {
    const silent = await serverOf(() => undefined);
    const { router } = routerOf(silent);
    const waiting = ask(router, write);
    router.close();
    expect([Code.OutcomeUnknown, Code.Unavailable]).toContain((await waiting).code);
  });
});

test('a watch that waits at a silent server goes to the new primary with the view', async () => {
  let isWaiting = false;
  const silent = await serverOf(() => (isWaiting = true));
  const next = await serverOf((_, answer) => answer(resultOf(Code.Ok)));
  const { router, views } = routerOf(silent, next);
  const answer = ask(router, longPoll());
  await until(() => isWaiting);
  const view = { ...views.view!, epoch: 2, rows: viewOf(2, rowOf(2, [2]), [1, 2]).rows };
  Object.assign(views, { view });
  router.onView(view);
  expect(await answer).toMatchObject({ code: Code.Ok });
}, 30_000);

test('an idle watch leaves a machine that is cut off, also without a new view (H1)', async () => {
  const answers: ((result: Result) => void)[] = [];
  const primary = await serverOf((_, answer) => answers.push(answer));
  const next = await serverOf((_, answer) => answer(resultOf(Code.Ok, 2)));
  const relay = await Relay.to(primary);
  undo.push(() => relay.close());
  const { router } = routerOf(relay.address, next);
  const first = ask(router, longPoll());
  const second = ask(router, longPoll());
  await Promise.race([first, until(() => answers.length === 2)]);
  // The client receives something after its last request, so the link has seemed to be healthy.
  answers[0]?.(resultOf(Code.Ok));
  await first;
  relay.fault = () => 'stall';
  expect(await second).toMatchObject({ code: Code.Ok, epoch: 2 });
}, 30_000);

test('later operations avoid a gateway that did not answer (H1)', async () => {
  const silent = await serverOf(() => undefined);
  const next = await serverOf((_, answer) => answer(resultOf(Code.Ok)));
  const router = new Router(routerOf(silent).views, [silent, next]);
  undo.push(() => router.close());
  await ask(router, within(write, 20_000));
  const linkOf = jest.spyOn(Links.prototype, 'to');
  undo.push(() => linkOf.mockRestore());
  await ask(router, within(write, 20_000));
  expect(linkOf.mock.calls[0]?.[0]).toBe(next);
}, 60_000);

test('a link that breaks after a second attempt counts against its own server', async () => {
  let first: { readonly at: number; readonly crash: () => void } | undefined;
  const serverAt = (at: number): Promise<string> =>
    serverOf((_, answer, crash) => {
      first ??= { at, crash };
      if (first.at !== at) answer(resultOf(Code.Ok));
    });
  const addresses = [await serverAt(0), await serverAt(1)];
  const { router, views } = routerOf(...addresses);
  await ask(router, within(causalWrite, 20_000));
  const linkOf = jest.spyOn(Links.prototype, 'to');
  undo.push(() => linkOf.mockRestore());
  // The next operation begins at once, because a server is avoided only for a while.
  let next: Promise<Result> | undefined;
  Object.assign(views, { revalidate: () => (next ??= ask(router, causalWrite)) });
  first!.crash();
  await until(() => next !== undefined);
  expect(linkOf.mock.calls[0]![0]).toBe(addresses[1 - first!.at]);
});

test('in a replaced cluster a write that was sent stays unknown, and others are refused (I1)', async () => {
  const { router, views } = routerOf(await serverOf((_operation, _answer, crash) => crash()));
  Object.assign(views, { replaced: 'another cluster answers' });
  const submit = (): Promise<Result> => new Promise((done) => router.submit(write, { done }));
  expect(await submit()).toMatchObject({ code: Code.OutcomeUnknown });
  expect(await submit()).toMatchObject({ code: Code.WrongCluster });
});

test('a cluster that counted as replaced is checked again when one of its servers answers', async () => {
  const { router, views } = routerOf(await serverOf((_, answer) => answer(resultOf(Code.Ok))));
  const revalidate = (): void => void Object.assign(views, { replaced: undefined });
  Object.assign(views, { replaced: 'another cluster answers', revalidate });
  await ask(router, write);
  expect(views.replaced).toBeUndefined();
});

test('an operation that waits at a frozen primary goes to the next one with the view', async () => {
  const seen: number[] = [];
  const frozen = await serverOf(() => seen.push(1));
  const next = await serverOf(({ bucketEpoch }, answer) => {
    // Attempts under the former view come only if this process was stalled.
    if (bucketEpoch === 2) answer(resultOf(Code.Ok, 2));
  });
  const { router, views } = routerOf(frozen, next);
  const result = new Promise<Result>((done) => router.submit(write, { done }));
  await until(() => seen.length > 0);
  const { rows, logs } = viewOf(2, rowOf(2, [2]), [2]);
  const view = { ...views.view!, epoch: 2, rows, logs };
  Object.assign(views, { view });
  const submit = jest.spyOn(ExchangeClient.prototype, 'submit');
  undo.push(() => submit.mockRestore());
  router.onView(view);
  expect(submit).toHaveBeenCalledTimes(1);
  expect((await result).code).toBe(Code.Ok);
});

describe('on a slow link', () => {
  const LARGE = new Uint8Array(300_000);
  const small = Operation.of({ kind: OperationKind.Get, key: 'small', timeoutMs: 60_000 });
  const getOf = (key: string): Operation => Object.assign(within(small, 60_000), { key });

  /** 300,000 bytes take more than two seconds. The server holds back its answers for `held`. */
  async function slow(way: 'up' | 'down', answerBytes: number) {
    const arrived: string[] = [];
    const address = await serverOf(({ key }, answer) => {
      const isHeld = key === 'held' && !arrived.includes(key);
      arrived.push(key);
      const value = LARGE.subarray(0, key.startsWith('large') ? answerBytes : 0);
      if (!isHeld) answer(Result.of({ code: Code.Ok, epoch: 1, found: true, value }));
    });
    const relay = await Relay.to(address);
    undo.push(() => relay.close());
    const { router } = routerOf(relay.address);
    await ask(router, getOf('first'));
    relay.bytesPerSecond[way] = 128_000;
    /** Each operation has arrived once when a later one is answered, on the first connection. */
    const expectOnce = async (operations: readonly Operation[]): Promise<void> => {
      const results = await Promise.all(operations.map((one) => ask(router, one)));
      expect(results.filter(({ code }) => code !== Code.Ok)).toEqual([]);
      await ask(router, getOf('last'));
      expect(arrived).toEqual(['first', ...operations.map(({ key }) => key), 'last']);
      expect(relay.accepted).toBe(1);
    };
    return { router, expectOnce };
  }

  test('a large write is sent once, and so is a call behind it', async () => {
    const { expectOnce } = await slow('up', 0);
    await expectOnce([Object.assign(within(write, 60_000), { value: LARGE }), small]);
  });

  test.each([1, 60])('%d reads are sent once, and so is a call behind them', async (count) => {
    const { expectOnce } = await slow('down', LARGE.length / count);
    await expectOnce([...Array.from({ length: count }, (_, at) => getOf(`large${at}`)), small]);
  });

  test('a call that the server holds is repeated, although it answers others', async () => {
    const { router } = await slow('down', 0);
    const others = setInterval(() => void ask(router, small), 20);
    undo.push(() => clearInterval(others));
    expect((await ask(router, getOf('held'))).code).toBe(Code.Ok);
  });
});

test('an answer that arrives while the event loop is blocked is no timeout', async () => {
  const address = await serverOf((_, answer) => {
    answer(Result.of({ code: Code.Ok, epoch: 1, found: true, value: new Uint8Array(1_000_000) }));
    // The client shares this event loop. The large answer has left by now.
    setImmediate(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1200));
  });
  const relay = await Relay.to(address);
  undo.push(() => relay.close());
  expect((await ask(routerOf(relay.address).router, within(write, 600))).code).toBe(Code.Ok);
});

test('a timeout with an unknown outcome ascribes a refusal to its own attempt', async () => {
  let attempts = 0;
  const address = await serverOf((_, answer) => {
    if (attempts++ === 0) answer(resultOf(Code.Overloaded));
  });
  expect(await ask(routerOf(address).router, within(write, 1000))).toMatchObject({
    code: Code.OutcomeUnknown,
    detail: 'no result in time: one attempt may have taken effect, and another was refused: why',
  });
});

test('a queued get is not sent again while it waits, because it would take a second turn', async () => {
  const arrived: boolean[] = [];
  const { router } = routerOf(await serverOf(({ isQueued }) => arrived.push(isQueued)));
  for (const isQueued of [true, false]) {
    const get = Operation.of({ kind: OperationKind.Get, key: 'k', timeoutMs: 60_000, isQueued });
    router.submit(get, { done: () => undefined });
  }
  await until(() => arrived.length >= 3);
  expect(arrived.slice(0, 3)).toEqual([true, false, false]);
});

test('a recorded abort ends a setr, although its repetition is unanswered', async () => {
  const answers: ((result: Result) => void)[] = [];
  const address = await serverOf((_, answer) => {
    if (answers.push(answer) === 2) answers[0]!(resultOf(Code.ConditionNotMet));
  });
  const writes = [{ key: 'k', value: new Uint8Array(1), condition: 1, ifVersion: 0 }] as const;
  const setr = Operation.of({ ...write, kind: OperationKind.SetR, key: '', value: null, writes });
  expect((await ask(routerOf(address).router, setr)).code).toBe(Code.ConditionNotMet);
});

test('a load balancer that chooses a dead server again and again gets further connections', async () => {
  const live = await serverOf((_, answer) => answer(resultOf(Code.Ok)));
  const relay = await Relay.to((count) => (count < 4 ? 'stall' : live));
  undo.push(() => relay.close());
  const router = new Router(routerOf(live).views, [relay.address]);
  undo.push(() => router.close());
  expect((await ask(router, within(write, 20_000))).code).toBe(Code.Ok);
});

test('a router releases its link to a server that has left', () => {
  const addresses = ['127.0.0.1:1', '127.0.0.1:2'];
  const { router, views } = routerOf(...addresses);
  const view = views.view!;
  const linksOf = () => addresses.map((address) => router['links'].to(address, view.clusterId));
  const before = linksOf();
  const removed = { ...view.members.get(2)!, givenUp: 2 };
  router.onView({ ...view, epoch: 2, members: new Map(view.members).set(2, removed) });
  expect(linksOf().map((link, at) => link === before[at])).toEqual([true, false]);
});
