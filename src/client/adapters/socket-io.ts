import process from 'node:process';

import type { Adapter } from 'socket.io-adapter';

import { Code } from '../../core/common/codes.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { type AnyNamespace, checkAdapter } from '../adapter-parts.js';
import { type ArgumentCheck, FUNCTION, optional, refused } from '../arguments.js';
import type { OrderedNamespace } from '../index.js';
import { decode } from './socket-io/format.js';
import { KvsAdapter, type Shared, type SocketNamespace } from './socket-io/kvs-adapter.js';
import { MessageLog } from './socket-io/message-log.js';
import type { Message } from './socket-io/recovery.js';

export interface SocketIoAdapterOptions {
  /** Prefix of the keys. Servers with the same prefix exchange messages. Default: `socket.io/`. */
  readonly prefix?: string | undefined;
  /**
   * Most bytes of the messages that wait for kvs, as in an outage. A message that does not fit is
   * dropped with `OVERLOADED`. Default: 64 MiB.
   */
  readonly maxQueueBytes?: number | undefined;
  /**
   * Receives an error for each message that is dropped, for each failure that a retry may not fix,
   * and what a listener of `serverSideEmit` throws. Default: a process warning.
   */
  readonly onError?: ((error: Error) => void) | undefined;
}

const BYTES: ArgumentCheck = (value) =>
  Number.isSafeInteger(value) && (value as number) > 0
    ? null
    : refused(value, 'a whole number above 0');

/**
 * Resolves to the option `adapter` of a Socket.IO server. Every server gets each message once and
 * in the same order, also in a failover of kvs. Rejects with `INVALID` unless the namespace is
 * ordered.
 *
 * @example
 * const events = kvs.namespace('events', { kind: 'ordered' });
 * const io = new Server({ adapter: await socketIoAdapter(events) });
 */
export async function socketIoAdapter(
  namespace: Pick<OrderedNamespace, 'json' | 'text'>,
  options: SocketIoAdapterOptions = {},
): Promise<(nsp: unknown) => Adapter> {
  const kinds = { maxQueueBytes: optional(BYTES), onError: optional(FUNCTION) };
  checkAdapter(namespace satisfies AnyNamespace, options, kinds);
  const keys = namespace.text(options.prefix ?? 'socket.io/');
  const revision = await keys.revision().catch((error: KvsError) => {
    if (error.code !== 'INVALID') throw error;
    const why =
      'the Socket.IO adapter needs an ordered namespace, and cannot use this one ' +
      `(${error.message})`;
    const hint =
      'run `kvs-client namespace create NAME --kind ordered`, and pass `kvs.namespace(NAME)`';
    throw KvsError.ofCode(Code.Invalid, why, hint);
  });
  const servers = new WeakMap<object, Adapters>();
  // Socket.IO calls this with `new`, so it cannot be an arrow function.
  return function (given) {
    const nsp = given as SocketNamespace;
    let adapters = servers.get(nsp.server);
    if (adapters === undefined || adapters.isClosed) {
      adapters = new Adapters(keys, revision, options);
      servers.set(nsp.server, adapters);
    }
    return adapters.add(nsp);
  };
}

/** The adapters of one Socket.IO server. Their log closes with the last one. */
class Adapters implements Shared {
  readonly log: MessageLog;
  isClosed = false;
  /** A name can have several, because a namespace that was cleaned up may still have clients. */
  readonly #byName = new Map<string, Map<SocketNamespace, KvsAdapter>>();

  constructor(
    readonly keys: OrderedNamespace<string>,
    revision: number,
    private readonly options: SocketIoAdapterOptions,
  ) {
    this.log = new MessageLog(keys, revision, options.maxQueueBytes ?? 64 * 2 ** 20, {
      onMessage: (line, position) => {
        let message: Message | null = decode<Message>(line);
        for (const adapter of this.#byName.get(message.nsp)?.values() ?? []) {
          // Socket.IO changes a packet when it sends it, so each adapter needs its own copy.
          adapter.receive(message ?? decode<Message>(line), position, line.length);
          message = null;
        }
      },
      onGap: () => this.#byName.forEach((named) => named.forEach((adapter) => adapter.onGap())),
      onError: this.onError,
    });
  }

  add(nsp: SocketNamespace): KvsAdapter {
    const adapter = new KvsAdapter(nsp, this);
    this.onOpen(adapter);
    // Clients wait until the other servers count this one, or `fetchSockets` would miss them.
    const joined = adapter.init();
    // oxlint-disable-next-line typescript/no-misused-promises -- `init` never rejects
    nsp.use(async (_, next) => {
      await joined;
      next();
    });
    return adapter;
  }

  onOpen(adapter: KvsAdapter): void {
    const named = this.#byName.get(adapter.nsp.name) ?? new Map<SocketNamespace, KvsAdapter>();
    if (named.size === 0) this.log.setMember(adapter.group, true);
    this.#byName.set(adapter.nsp.name, named.set(adapter.nsp, adapter));
  }

  async onClose(adapter: KvsAdapter): Promise<void> {
    const named = this.#byName.get(adapter.nsp.name);
    if (named?.get(adapter.nsp) !== adapter) return;
    named.delete(adapter.nsp);
    if (named.size > 0) return;
    this.#byName.delete(adapter.nsp.name);
    this.log.setMember(adapter.group, false);
    this.isClosed = this.#byName.size === 0;
    if (this.isClosed) await this.log.close();
  }

  readonly onError = (error: unknown): void => {
    try {
      (this.options.onError ?? warn)(error as Error);
    } catch (thrown) {
      warn(thrown);
    }
  };
}

function warn(error: unknown): void {
  process.emitWarning(error instanceof Error ? error : String(error));
}
