import { Code } from '../../core/common/codes.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { CallOptions, NamespaceKind } from '../api/calls.js';
import { Timeout } from '../timeout.js';
import type { HashedStore } from './hashed-store.js';
import { SessionStore } from './session-store.js';
import type { Store } from './store.js';
import type { Stores } from './stores.js';

/**
 * The namespace of a handle, and of those that are derived from it. The first call binds the name
 * to a store for good, so no handle reaches a later namespace with the same name (I1).
 */
export class Binding {
  /** Null before the first call. */
  store: Store | null = null;

  constructor(
    readonly stores: Stores,
    readonly name: string,
    private readonly kind?: NamespaceKind,
    /** For a causal session: the binding of its namespace, and the token with which it begins. */
    private readonly session?: { readonly parent: Binding; readonly token: string },
  ) {}

  /** The state of the causal session; undefined for other handles. */
  get token(): string | undefined {
    return this.store instanceof SessionStore ? this.store.token : this.session?.token;
  }

  /** Returns the store unless that needs a wait. Throws if it is of the wrong kind. */
  known(): Store | null {
    if (this.store !== null) return this.store;
    const found = this.session?.parent.store ?? this.stores.known(this.name);
    return found && this.bind(found);
  }

  /** Runs work with the store, at once if that is known. A wait counts for its timeout. */
  use<Options extends CallOptions, T>(
    options: Options,
    work: (store: Store, options: Options) => Promise<T>,
  ): Promise<T> {
    const store = this.known();
    if (store !== null) return work(store, options);
    const timed = { ...options, timeout: Timeout.of(this.stores.connection, options) };
    return this.stores.when(this.name, options, (found) => work(this.bind(found), timed));
  }

  private bind(named: Store): Store {
    if (this.store !== null) return this.store;
    const { name, kind, session } = this;
    const found = session?.parent.bind(named) ?? named;
    if (kind !== undefined && kind !== found.kind) {
      const hint = `open it as ${found.kind}, or use one created with \`--kind ${kind}\``;
      throw KvsError.ofCode(Code.Invalid, `namespace ${name} is ${found.kind}, not ${kind}`, hint);
    }
    this.store = session ? new SessionStore(found as HashedStore, session.token) : found;
    return this.store;
  }
}
