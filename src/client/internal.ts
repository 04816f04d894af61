import type { BucketId, Epoch, Key } from '../core/common/ids.js';
import { LIMITS } from '../core/common/limits.js';
import type { Result } from '../core/common/operation.js';
import { OperationKind } from '../core/common/operation-kinds.js';
import type { RestorePart } from '../core/common/ordered.js';
import type { SnapshotRequest } from '../core/common/snapshot.js';
import { DEFAULT_NAMESPACE, keyIn, type Namespace } from '../core/view/namespace.js';
import type { View } from '../core/view/view.js';
import type { KvsError } from '../runtime/kvs-error.js';
import type {
  FinalizeUpgradeResponse,
  GetStatusResponse,
  RestoreViewRequest,
  ResumeServersRequest,
  ResumeServersResponse,
} from '../wire/gen/kvs/v1/leader.js';
import type { Bytes, CallOptions } from './api/calls.js';
import type { CausalKeys } from './api/causal.js';
import type { KvsClient } from './api/client.js';
import type { Origin, Range, Scan, ScanOptions, WatchOptions } from './api/entries.js';
import type { DeleteOptions, GetOptions, SetOptions, SetrStep } from './api/namespace.js';
import type {
  AfterRevision,
  AtRevision,
  LeaseId,
  OrderedNamespace,
  Transaction,
  WithLease,
} from './api/ordered.js';
import type { HandleFormat } from './handle-format.js';
import type { Binding } from './store/binding.js';
import type { HashedStore } from './store/hashed-store.js';
import type { OrderedStore } from './ordered/ordered-store.js';
import type { Committed, KeyOptions, Store } from './store/store.js';

/**
 * What our own command line, tools and tests need beside the public interface. It is no part of the
 * package, does not check its arguments, and loads nothing of the library.
 */

/** The fields of an ordered namespace; 0 in others. */
interface History {
  readonly created: number;
  readonly writes: number;
  readonly lease: LeaseId;
}

export interface DetailedEntry extends History {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly version: number;
  readonly origin: Origin;
  /** Remaining time to live, ms; 0: unlimited. Ranges of an ordered namespace do not report it. */
  readonly ttlMs: number;
}

export interface DetailedWrite {
  readonly version: number;
  /** The version that was replaced; 0 if there was none, or if it is not known. */
  readonly previous: number;
  readonly origin: Origin;
}

type State = History & { readonly value: Buffer; readonly version: number };

export type DetailedChange = (State | { readonly deleted: true; readonly version: number }) & {
  readonly key: Buffer;
  readonly previous?: State;
};

export interface DetailedEvent {
  readonly changes: readonly DetailedChange[];
  readonly token: string;
  /** In an ordered namespace: the revision of the token; otherwise 0. */
  readonly revision: number;
}

/** A record for `Internals.create`. The key has one character for each byte. */
export interface NewKey {
  readonly key: Key;
  readonly value: Uint8Array;
  readonly ttlMs: number | undefined;
}

type Replaced = 'get' | 'getr' | 'set' | 'setr' | 'delete' | 'scan' | 'watch' | 'transact';

/** A handle whose keys are Buffers, and whose results have all that the servers report. */
export interface DetailedNamespace extends Omit<OrderedNamespace, Replaced> {
  get(key: Bytes, options?: GetOptions & AtRevision): Promise<DetailedEntry | null>;
  getr(keys: readonly Bytes[]): Promise<(DetailedEntry | null)[]>;
  set(key: Bytes, value: Bytes, options?: SetOptions & WithLease): Promise<DetailedWrite>;
  setr(writes: readonly SetrStep[]): Promise<Committed>;
  delete(
    key: Bytes,
    options?: DeleteOptions,
  ): Promise<DetailedWrite & { readonly deleted: boolean }>;
  scan(range?: Range, options?: ScanOptions & AtRevision): Scan<DetailedEntry>;
  watch(
    range?: Range,
    options?: WatchOptions & AfterRevision,
  ): Promise<AsyncIterableIterator<DetailedEvent> & { readonly token: string }>;
  transact(transaction: Transaction): Promise<{
    readonly succeeded: boolean;
    readonly version: number;
    readonly results: readonly (readonly DetailedEntry[])[];
    /** Number of keys that each step has found or replaced. */
    readonly counts: readonly number[];
  }>;
  session(token: string): DetailedNamespace & { readonly token: string };
}

/** What a client or a handle offers internally. */
export interface Internals {
  /** The handle with detailed results. */
  readonly detailed: DetailedNamespace;
  /** Returns the namespace of the handle. */
  space(): Promise<Namespace>;
  /** Returns the newest known view. */
  view(): Promise<View>;
  /** Calls `onView` with the present view and each new one. Returns the function that stops it. */
  watchView(onView: (view: View) => void): () => void;
  /** Returns the view leader's whole report. */
  status(): Promise<GetStatusResponse>;
  /**
   * Yields the entries whose key starts with `prefix`, in no particular order. `onLost` gets the
   * stored keys of hashed and causal records without an intact copy, which then are no error.
   */
  export(prefix?: Bytes, onLost?: (key: string) => void): AsyncIterable<DetailedEntry>;
  /** Carries out a step of a snapshot of the cluster. A read gets a page of the largest size. */
  snapshot(bucket: BucketId, request: SnapshotRequest): Promise<Result>;
  /** Returns a view with the users, of this epoch or a later one. Needs no view leader. */
  wholeView(epoch: Epoch): Promise<View>;
  /** Raises the floor of versions, and adds users. Resolves to the epoch that has the change. */
  restoreView(request: RestoreViewRequest): Promise<Epoch>;
  /** Records a good backup whose instant was `ageMs` ago. Resolves to the epoch that has it. */
  recordBackup(ageMs: number): Promise<Epoch>;
  /** Lets servers continue with outdated copies, or without the writes that they keep. */
  resumeServers(request: ResumeServersRequest): Promise<ResumeServersResponse>;
  /** Activates the newest protocol version. Fails with `UPGRADE_INCOMPLETE`. */
  finalizeUpgrade(): Promise<FinalizeUpgradeResponse>;
  /**
   * Sends a part of a backup to an ordered namespace. Resolves to false, and changes no key, if
   * that has transactions of its own.
   */
  restore(part: RestorePart): Promise<boolean>;
  /** Sets a key, with options that the public interface lacks, such as `NO_TTL`. */
  write(key: Bytes, value: Uint8Array, options: KeyOptions): Promise<void>;
  /** Writes all keys if none of them exists. Resolves to false if a server has refused that. */
  create(writes: readonly NewKey[]): Promise<boolean>;
  /** Closes the client, whose calls then fail with the code and the text of `failure`. */
  fail(failure: KvsError): void;
  /** Runs `work` as a public call: see `Connection.call`. */
  call<T>(method: string, work: () => Promise<T>): Promise<T>;
}

/** A fake client of a test has its `Internals` under this symbol. */
export const FAKE_INTERNALS = Symbol('internals');

/** A handle has its `HandleParts` under this symbol, in every copy of the library. */
export const PARTS = Symbol.for('kvs.parts');

export interface HandleParts {
  readonly binding: Binding;
  readonly format: HandleFormat;
  /** Returns a handle of the same namespace. */
  derived(format: HandleFormat): unknown;
}

const NO_OPTIONS: CallOptions = {};

/** Returns the internals of a client or a handle, also of another copy of the library. */
export function internals(subject: Pick<CausalKeys, 'get'> | KvsClient): Internals {
  if (FAKE_INTERNALS in subject) return subject[FAKE_INTERNALS] as Internals;
  const { binding, format: own, derived } = (subject as never as { [PARTS]: HandleParts })[PARTS];
  const { stores } = binding;
  const { views } = stores.connection;
  const format: HandleFormat = own.nested('detailed', '');
  const detailed = derived(format) as DetailedNamespace;
  const store = async (): Promise<Store> => binding.use(NO_OPTIONS, (one) => Promise.resolve(one));
  return {
    detailed,
    fail: (failure) => stores.connection.fail(failure),
    call: (method, work) => stores.connection.call(() => ({ method }), work),
    space: async () => (await store()).space,
    view: () => views.current(),
    watchView: (onView) => views.watch(onView),
    status: () => views.commands.status(),
    async *export(prefix = '', onLost) {
      const found = await store();
      if (found.kind === 'ordered') yield* detailed.scan({ prefix });
      else {
        const start = keyIn(found.space.number, format.key(prefix, 'prefix'));
        const records = (found as HashedStore).reads(NO_OPTIONS).export(start, onLost);
        for await (const record of records) yield format.entry(record) as DetailedEntry;
      }
    },
    async snapshot(bucket, snapshot) {
      await views.current();
      const reads = (stores.known(DEFAULT_NAMESPACE.name) as HashedStore).reads(NO_OPTIONS);
      const parts = { bucket, snapshot, limit: LIMITS.longScanRecords };
      return reads.ask(OperationKind.Snapshot, '', parts);
    },
    wholeView: (epoch) => views.whole(epoch),
    async restoreView(request) {
      const hint = '`kvs-client user list` shows the users and their permissions';
      return (await views.commands.ask('restoreView', request, { hint })).epoch;
    },
    async recordBackup(ageMs) {
      const hint = '`kvs-client status` shows the last backup';
      return (await views.commands.ask('recordBackup', { ageMs }, { hint })).epoch;
    },
    resumeServers(request) {
      const hint = '`kvs-client status` shows the outdated and the kept copies';
      return views.commands.ask('resumeServers', request, { hint });
    },
    finalizeUpgrade() {
      const hint =
        'upgrade these processes, or remove servers that are gone for good; a stopped standby ' +
        'view leader is still listed for 10 minutes';
      return views.commands.ask('finalizeUpgrade', {}, { hint });
    },
    write: async (key, value, options) =>
      (await store()).write(format.key(key), value, options, () => undefined),
    async create(writes) {
      const absent = writes.map(({ key, value, ttlMs }) => ({ key, value, ttlMs, ifAbsent: true }));
      try {
        await (await store()).exempt().setr(absent, NO_OPTIONS);
        return true;
      } catch (error) {
        const { code, outcome } = error as KvsError;
        if (outcome === 'not-done' && code !== 'UNAVAILABLE') return false;
        throw error;
      }
    },
    restore: async (part) => {
      const request = { ...part, type: 'restore' } as const;
      // A part may wait until the keys of a large delete are swept.
      const patient = { timeoutMs: LIMITS.timeoutMs };
      return (await ((await store()) as OrderedStore).ask(request, patient)).ordered.succeeded;
    },
  };
}
