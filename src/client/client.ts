import { LIMITS } from '../core/common/limits.js';
import { adminOf } from './admin.js';
import type { Admin } from './api/admin.js';
import type { CallOptions, NamespaceKind } from './api/calls.js';
import type { ClientEvents, KvsClient } from './api/client.js';
import {
  CALL,
  check,
  checkCount,
  fields,
  FUNCTION,
  KIND,
  MS,
  NAME,
  NONE,
  oneOf,
  optional,
  whole,
} from './arguments.js';
import { Binding } from './store/binding.js';
import type { Connection } from './connection.js';
import { HandleFormat } from './handle-format.js';
import { Handle } from './handle.js';
import { PARTS } from './internal.js';
import { Stores } from './store/stores.js';

const BYTES = new HandleFormat('bytes');
const EVENT = oneOf('connect', 'disconnect', 'close');
const NAMESPACE_OPTIONS = fields<{ kind?: NamespaceKind }>({ kind: KIND });
const CLOSE_OPTIONS = fields<CallOptions>({
  ...CALL,
  timeoutMs: optional(whole(0, LIMITS.timeoutMs, MS)),
});

/** The handle that owns the connection; `KvsClient` documents it. */
export class Client extends Handle implements Record<keyof KvsClient, unknown> {
  readonly #connection: Connection;
  #commands: Admin | null = null;

  /** `namespace`: that of the client's own methods. */
  constructor(connection: Connection, namespace: string) {
    super(new Binding(new Stores(connection), namespace), BYTES);
    this.#connection = connection;
  }

  get admin(): Admin {
    return (this.#commands ??= adminOf(this[PARTS].binding));
  }

  namespace(name: string, options: { readonly kind?: NamespaceKind } = NONE): Handle {
    checkCount(arguments.length, 2);
    check('name', name, NAME);
    check('options', options, NAMESPACE_OPTIONS);
    return new Handle(new Binding(this[PARTS].binding.stores, name, options.kind), BYTES);
  }

  on(event: keyof ClientEvents, listener: () => void): this {
    checkListener(arguments.length, event, listener);
    this.#connection.events.on(event, listener);
    return this;
  }

  off(event: keyof ClientEvents, listener: () => void): this {
    checkListener(arguments.length, event, listener);
    this.#connection.events.off(event, listener);
    return this;
  }

  unref(): this {
    this.#connection.unref();
    return this;
  }

  async close(options: CallOptions = NONE): Promise<void> {
    checkCount(arguments.length, 1);
    check('options', options, CLOSE_OPTIONS);
    await this.#connection.close(options);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

function checkListener(given: number, event: unknown, listener: unknown): void {
  checkCount(given, 2);
  check('event', event, EVENT);
  check('listener', listener, FUNCTION);
}
