// Servers and clients of operations for the tests of the transport.
import { afterEach } from '@jest/globals';

import { Operation, Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { Code } from '../../src/core/common/codes.js';
import { CLIENT_PATIENCE } from '../../src/transport/limits.js';
import { KEY_VALUE_METHODS } from '../../src/transport/methods.js';
import { Listener } from '../../src/transport/listener.js';
import { ExchangeClient, type LinkBroken } from '../../src/transport/streams/exchange-client.js';
import { ExchangeServer } from '../../src/transport/streams/exchange-server.js';
import type { OperationSink } from '../../src/transport/streams/operation-sink.js';

/** What is to be undone after the test, last first. */
export const undo: (() => unknown)[] = [];

afterEach(async () => {
  for (const step of undo.splice(0).toReversed()) await step();
});

/** A listener that ends with the test. */
export async function listen(
  prepare: (listener: Listener) => void,
  at = '127.0.0.1:0',
): Promise<string> {
  const listener = new Listener([]);
  undo.push(() => listener.stop(0));
  prepare(listener);
  return listener.listen(at);
}

export function resultOf(version: number, value: Uint8Array | null = null): Result {
  const found = value !== null;
  return Result.of({ code: Code.Ok, found, value, version });
}

export function get(key: string): Operation {
  return Operation.of({ kind: OperationKind.Get, key, timeoutMs: 1000 });
}

export function clientOf(address: string): ExchangeClient {
  const client = new ExchangeClient(address, CLIENT_PATIENCE);
  undo.push(() => client.close());
  return client;
}

type Call = ConstructorParameters<typeof ExchangeServer>[0];

/** Serves each operation with `serve`; `onCall` sees each stream. */
export function exchange(
  serve: (operation: Operation, answer: (result: Result) => void) => void,
  onCall: (call: Call) => void = () => undefined,
): (listener: Listener) => void {
  return (listener) => {
    listener.addService(KEY_VALUE_METHODS, {
      exchange: (call: Call) => {
        onCall(call);
        return new ExchangeServer(call, sinkOf(serve));
      },
    });
  };
}

export function sinkOf(
  serve: (operation: Operation, answer: (result: Result) => void) => void,
  alone = false,
): OperationSink {
  return {
    alone,
    submit: (operations, ids, answers) => {
      for (const [at, operation] of operations.entries()) {
        serve(operation, (result) => answers.answer(ids[at]!, result));
      }
    },
  };
}

export function ask(client: ExchangeClient, operation: Operation): Promise<Result | LinkBroken> {
  const { bucketEpoch, timeoutMs } = operation;
  return new Promise((done) =>
    client.submit({ operation, bucketEpoch, timeoutMs, onResult: done, onBroken: done }),
  );
}

export async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setImmediate(resolve));
}
