import { afterEach, beforeEach, describe, expect, jest, test } from '@jest/globals';

import { Routes, storeError, unavailable } from '../../src/viewstore/remote.js';

type Behavior = 'answers' | 'slow' | 'silent' | 'fails' | 'denies';

function routesThat(behaviors: Behavior[]) {
  const routes = new Routes('test', [0, 1, 2]);
  const tried: number[] = [];
  const signals: AbortSignal[] = [];
  const call = async (route: number, signal: AbortSignal): Promise<void> => {
    tried.push(route);
    signals.push(signal);
    if (behaviors[route] === 'fails') throw unavailable('test', 'refused');
    if (behaviors[route] === 'denies') throw storeError('test', 'DENIED', 'denied', '');
    if (behaviors[route] === 'slow') await new Promise((resolve) => setTimeout(resolve, 400));
    if (behaviors[route] === 'silent') await new Promise(() => undefined);
  };
  const abort = new AbortController();
  /** Resolves to the route that has answered, or to the code of the error. */
  const read = (signal = new AbortController().signal): Promise<number | string> =>
    routes.first(signal, call).then(
      ([, route]) => route,
      (error: { code: string }) => error.code,
    );
  return { routes, tried, signals, call, read, abort };
}

describe('the routes to a store', () => {
  beforeEach(() => void jest.useFakeTimers());
  afterEach(() => void jest.useRealTimers());

  test('a failed route costs no time, and the next call begins on the one that answered', async () => {
    const { read, tried } = routesThat(['fails', 'answers', 'answers']);
    expect([await read(), await read()]).toEqual([1, 1]);
    expect(tried).toEqual([0, 1, 1]);
    expect(jest.getTimerCount()).toBe(0);
  });

  test('a silent route costs 100 ms, and its call is ended later', async () => {
    const { read, signals } = routesThat(['silent', 'answers', 'answers']);
    const result = read();
    await jest.advanceTimersByTimeAsync(100);
    expect(await result).toBe(1);
    await jest.advanceTimersByTimeAsync(2000);
    expect(signals[0]!.aborted).toBe(true);
  });

  test('a store that is slow on all routes gets each further read once', async () => {
    const { read, tried } = routesThat(['slow', 'slow', 'slow']);
    for (let reads = 0; reads < 3; reads += 1) {
      await Promise.all([read(), jest.advanceTimersByTimeAsync(400)]);
    }
    expect(tried).toEqual([0, 1, 2, 0, 0]);
  });

  test('routes that waited for an election are tried again while another is silent', async () => {
    const behaviors: Behavior[] = ['silent', 'fails', 'fails'];
    const { read, tried } = routesThat(behaviors);
    const result = read();
    await jest.advanceTimersByTimeAsync(1000);
    behaviors.fill('answers', 1);
    await jest.advanceTimersByTimeAsync(100);
    expect([1, 2]).toContain(await result);
    expect(tried.length).toBeLessThanOrEqual(13);
  });

  test('if all fail, the cause that needs an operator is reported', async () => {
    expect(await routesThat(['fails', 'denies', 'fails']).read()).toBe('VIEW_STORE_DENIED');
  });

  test('an aborted read counts against its route', async () => {
    const { read, tried, abort } = routesThat(['silent', 'answers', 'answers']);
    const result = read(abort.signal);
    abort.abort();
    expect([await result, await read()]).toEqual(['VIEW_STORE_UNAVAILABLE', 1]);
    expect(tried).toEqual([0, 1]);
  });

  test('a write is never hedged, and its abort counts against its route', async () => {
    const { routes, call, read, tried, abort } = routesThat(['silent', 'answers', 'answers']);
    const result = routes.once(0, abort.signal, () => call(0, abort.signal));
    await jest.advanceTimersByTimeAsync(10_000);
    abort.abort();
    await expect(result).rejects.toMatchObject({ outcome: 'unknown' });
    expect([await read(), tried]).toEqual([1, [0, 1]]);
  });
});
