import { type Connection, withCaller } from '../connection.js';
import { assertNotAborted, onAbort, closedError } from '../signals.js';

const DONE = { done: true, value: undefined } as const;

/** Yields the elements of a generator until it is closed, by its user, a signal or the client. */
export class OpenWatch<Raw, T> implements AsyncIterableIterator<T> {
  readonly #connection: Connection;
  readonly #signal: AbortSignal | undefined;
  readonly #convert: (raw: Raw) => T;
  readonly #end = new AbortController();
  readonly #elements: AsyncGenerator<Raw, void>;
  readonly #stopListening: () => void;
  readonly #onEnd = (): void => void this.close();

  /** `open`: its generator must return or throw when its signal is aborted. */
  constructor(
    connection: Connection,
    signal: AbortSignal | undefined,
    open: (signal: AbortSignal) => AsyncGenerator<Raw, void>,
    convert: (raw: Raw) => T,
  ) {
    this.#connection = connection;
    this.#signal = signal;
    this.#convert = convert;
    connection.assertOpen();
    assertNotAborted(signal);
    this.#elements = open(this.#end.signal);
    this.#stopListening = onAbort(signal, this.#onEnd);
    connection.onClosing.add(this.#onEnd);
  }

  /** Takes the first element. Unlike `next`, it throws if the watch is closed before that. */
  async begin(): Promise<void> {
    if ((await this.next()).done !== true) return;
    assertNotAborted(this.#signal);
    throw closedError();
  }

  async next(): Promise<IteratorResult<T, undefined>> {
    const { signal } = this.#end;
    try {
      const { done, value } = await this.#elements.next();
      return done === true || signal.aborted ? DONE : { done: false, value: this.#convert(value) };
    } catch (error) {
      if (signal.aborted) return DONE;
      void this.close();
      throw withCaller(error);
    }
  }

  async close(): Promise<void> {
    this.#stopListening();
    this.#connection.onClosing.delete(this.#onEnd);
    this.#end.abort();
    await this.#elements.return();
  }

  async return(): Promise<IteratorResult<T, undefined>> {
    await this.close();
    return DONE;
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
