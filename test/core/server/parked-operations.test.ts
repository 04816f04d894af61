// Operations that wait are served as soon as they can be, and do not slow others down.
import { describe, expect, test } from '@jest/globals';

import { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { ParkedOperations } from '../../../src/core/server/parked-operations.js';
import { Slices } from '../../../src/core/protocol/slices.js';
import { Code } from '../../../src/core/common/codes.js';

const LOG = 7;

/** Operations on keys; those on `busy` ones wait for them, all others are served. */
class BusyServer {
  readonly busy = new Set<string>();
  readonly served: number[] = [];
  tries = 0;
  now = 0;
  readonly requests = { slices: new Slices(Infinity, this) };
  readonly parking = new ParkedOperations(this as never);

  route(request: number, operation: Operation): void {
    this.tries += 1;
    const { key } = operation;
    if (this.busy.has(key)) {
      this.parking.add(request, operation, LOG, Code.Unavailable, 'it is busy', key);
    } else this.served.push(request);
  }

  set(request: number, key: string, timeoutMs = 1000): void {
    const { Set: kind } = OperationKind;
    const operation = Operation.of({ kind, key, timeoutMs });
    this.route(request, operation);
  }
}

describe('operations that wait for a key', () => {
  test('are served in their order when it is free, and no others are tried', () => {
    const server = new BusyServer();
    for (const key of ['a', 'b']) server.busy.add(key);
    for (let request = 0; request < 20; request += 1) server.set(request, 'ab'[request % 2]!);
    server.tries = 0;
    server.busy.delete('a');
    server.parking.retry(LOG, ['a', 'c']);
    expect(server.served).toEqual([0, 2, 4, 6, 8, 10, 12, 14, 16, 18]);
    expect(server.tries).toBe(10);
    server.busy.delete('b');
    server.parking.retry(LOG);
    expect(server.served.slice(10)).toEqual([1, 3, 5, 7, 9, 11, 13, 15, 17, 19]);
  });

  test('cost one try each time, however many they are', () => {
    const server = new BusyServer();
    server.busy.add('hot');
    for (let request = 0; request < 10_000; request += 1) server.set(request, 'hot');
    server.tries = 0;
    for (let tick = 0; tick < 100; tick += 1) server.parking.retry(LOG);
    expect(server.tries).toBe(100);
    server.busy.clear();
    server.parking.retry(LOG);
    expect(server.served.length).toBe(10_000);
    expect(server.served).toEqual(server.served.toSorted((left, right) => left - right));
  });

  test('continue one after the other when each makes the key busy again', () => {
    const server = new BusyServer();
    server.busy.add('hot');
    for (let request = 0; request < 5; request += 1) server.set(request, 'hot');
    const route = server.route.bind(server);
    server.route = (request, operation) => {
      route(request, operation);
      server.busy.add('hot');
    };
    for (let request = 0; request < 5; request += 1) {
      server.busy.clear();
      server.parking.retry(LOG, ['hot']);
      expect(server.served.at(-1)).toBe(request);
      expect(server.served.length).toBe(request + 1);
    }
  });

  test('are given back when their time is over', () => {
    const server = new BusyServer();
    server.busy.add('a');
    for (let request = 0; request < 5; request += 1) server.set(request, 'a', 100 * (request + 1));
    expect(server.parking.expired(200).map(({ request }) => request)).toEqual([0, 1]);
    server.set(5, 'a');
    expect(server.parking.takeAll().map(({ request }) => request)).toEqual([2, 3, 4, 5]);
    expect(server.parking.takeAll()).toEqual([]);
  });
});
