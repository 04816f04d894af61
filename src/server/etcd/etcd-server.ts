import type { StorageServer } from '../../core/server/storage-server.js';
import { isAdmin, sees, seesAll } from '../../core/view/access.js';
import {
  ETCD_NAMESPACE,
  Mode,
  type Namespace,
  namespaceNamed,
  USUAL_HISTORY,
} from '../../core/view/namespace.js';
import { clock, sleep, type Timer } from '../../runtime/clock.js';
import type { Handler } from '../../transport/grpc/method.js';
import type { MemoryShare } from '../../transport/http2/memory.js';
import type { Guard } from '../../transport/security/guard.js';
import { type Identity, ownerOf, Role, TRUSTED } from '../../transport/security/identity.js';
import { Rule } from '../../transport/security/rules.js';
import type { ResponseHeader } from '../../wire/gen/etcd/rpc.js';
import { CreateNamespaceRequest } from '../../wire/gen/kvs/v1/leader.js';
import type { Gateway } from '../gateway/gateway.js';
import { ERRORS, type EtcdError, ownError } from './errors.js';
import { idOf, PROBE_MS, ServedStore } from './served-store.js';
import type { EtcdSettings } from './settings.js';

/** Interval at which a call looks for its namespace, and least time between two creations, ms. */
const LOOK_MS = 20;
const CREATE_MS = 500;
/** A new server waits for the copies of a namespace only during this time after its start, ms. */
const JOIN_MS = 30_000;
/** Memory of a call that waits, in addition to `CALL_BYTES`. */
export const WAITING_CALL_BYTES = 8 * 1024;
const NO_STREAMS = ownError(
  'RESOURCE_EXHAUSTED',
  'the client has used up its share of memory for streams and waiting calls',
  'its open streams and calls continue; close some, or put several watchers on one stream',
);

/** What the translation needs of its process. */
export interface EtcdHost {
  readonly gateway: Gateway;
  readonly guard: Guard;
  /** True if the process has started with an empty data directory. */
  readonly isNew: boolean;
  /** Forwards `CreateNamespace` to the view leader in the name of the call's sender. */
  readonly createNamespace: Handler;
  /** Call only once there is a view. */
  machine(): StorageServer;
}

/** A call that waits for something else than the answer to an operation. */
export interface WaitingCall {
  readonly sender: Identity;
  readonly memory: MemoryShare;
  readonly served: ServedStore;
  readonly needsLeader: boolean;
  end(why: EtcdError): void;
}

/** What all calls of etcd's API on one server share (decision 31). */
export class EtcdServer {
  readonly gateway: Gateway;
  /** By the name of the namespace. */
  private readonly stores = new Map<string, ServedStore>();
  private readonly waiting = new Set<WaitingCall>();
  private readonly startedMs = clock.now();
  private createdMs = -Infinity;
  private timer: Timer | null = null;
  private ownId = '';
  private isStopped = false;

  constructor(
    readonly settings: EtcdSettings,
    readonly host: EtcdHost,
  ) {
    this.gateway = host.gateway;
  }

  /** Returns the member id of a server. */
  memberId(ordinal: number): string {
    return idOf(this.gateway.clusterId, 'server', ordinal);
  }

  header(store: ServedStore | undefined, revision: number): ResponseHeader {
    const { view, inbound } = this.gateway;
    const memberId = view === null ? '0' : (this.ownId ||= this.memberId(inbound.self));
    return { clusterId: store?.clusterId ?? '0', memberId, revision, raftTerm: view?.epoch ?? 0 };
  }

  /** Returns the store of the sender if it has been opened, and is neither deleted nor hidden. */
  storeOf(sender: Identity): ServedStore | undefined {
    const store = this.openedFor(sender);
    return store === undefined || this.isHidden(sender, store.space) ? undefined : store;
  }

  /** True if the sender has no permission in its namespace. A binding grants none (S4). */
  private isHidden(sender: Identity, known?: Namespace): boolean {
    const { view } = this.gateway;
    const user = ownerOf(sender);
    if (view === null || seesAll(view.users, user)) return false;
    const space = known ?? namespaceNamed(view, this.nameFor(sender));
    if (space === undefined) return view.users.get(user)?.bound === undefined;
    return !sees(view.users, user, space);
  }

  private openedFor(sender: Identity): ServedStore | undefined {
    const store = this.stores.get(this.nameFor(sender));
    return store?.isDeleted === false ? store : undefined;
  }

  /** Waits at most `timeoutMs` until the store of the sender takes requests. Throws EtcdError. */
  async open(sender: Identity, timeoutMs: number): Promise<ServedStore> {
    for (const endMs = clock.now() + timeoutMs; ; await sleep(LOOK_MS)) {
      if (this.isStopped) throw ERRORS.stopped;
      if (this.isHidden(sender)) {
        this.host.guard.refusal(Rule.Monitor, sender, 'OpenNamespace');
        throw ERRORS.permissionDenied;
      }
      const store = this.storeOf(sender) ?? this.tryToOpen(sender);
      if (store !== undefined) return store;
      if (clock.now() >= endMs) throw ERRORS.noLeader;
    }
  }

  /** Resolves to false if the usual namespace exists and has had no primary for about 3 s. */
  async hasLeader(): Promise<boolean> {
    const { view } = this.gateway;
    if (view === null || namespaceNamed(view, ETCD_NAMESPACE)?.history === undefined) return true;
    const store = this.storeOf(TRUSTED) ?? this.tryToOpen(TRUSTED);
    return store !== undefined && (store.hadLeader || (await store.findLeader()));
  }

  /**
   * Closes the call when its store is replaced or has no leader, or when this server stops. Closes
   * it at once if it would take the memory that is left to short calls.
   */
  add(call: WaitingCall): void {
    if (this.isStopped) call.end(ERRORS.stopped);
    else if (!call.memory.takeLasting(WAITING_CALL_BYTES)) call.end(NO_STREAMS);
    else {
      this.waiting.add(call);
      this.timer ??= clock.setInterval(() => this.look(), PROBE_MS).unref();
    }
  }

  remove(call: WaitingCall): void {
    if (this.waiting.delete(call)) call.memory.add(-WAITING_CALL_BYTES);
  }

  endIfReplaced(call: WaitingCall): void {
    if (this.openedFor(call.sender) !== call.served) call.end(replaced(call.served));
  }

  stop(): void {
    this.isStopped = true;
    for (const call of this.waiting) call.end(ERRORS.stopped);
  }

  private nameFor({ role, name }: Identity): string {
    const user = role === Role.User ? this.gateway.view?.users.get(name) : undefined;
    return user?.bound ?? ETCD_NAMESPACE;
  }

  private tryToOpen(sender: Identity): ServedStore | undefined {
    const { view, inbound } = this.gateway;
    if (view === null || view.rows.length === 0) return undefined;
    const name = this.nameFor(sender);
    const space = namespaceNamed(view, name);
    const hint = `run \`kvs-client namespace create ${name} --kind ordered\`, or restore a backup`;
    if (space === undefined) {
      // An empty store must not take the place of one that an operator is about to restore.
      if (name !== ETCD_NAMESPACE || view.namespaces.values().some((one) => one.name === name)) {
        throw ownError('FAILED_PRECONDITION', `namespace ${name} was deleted`, hint);
      }
      this.create(sender);
      return undefined;
    }
    if (space.history === undefined) {
      throw ownError(
        'FAILED_PRECONDITION',
        `namespace ${name} is not ordered, so it cannot serve etcd's API`,
        `delete it, then ${hint}`,
      );
    }
    const store = new ServedStore(inbound, space);
    // Operators take an answer of each member as proof that one of them may fail.
    const isJoining = this.host.isNew && clock.now() - this.startedMs < JOIN_MS;
    if (isJoining && !store.hasAllCopies) return undefined;
    for (const [other, { isDeleted }] of this.stores) if (isDeleted) this.stores.delete(other);
    this.stores.set(name, store);
    return store;
  }

  /** Requests the usual namespace. The caller sees the outcome in the view. */
  private create(sender: Identity): void {
    // Other users cannot have a permission for a namespace that does not exist.
    if (sender.role === Role.User && !isAdmin(this.gateway.view!.users, sender.name)) {
      this.host.guard.refusal(Rule.Admin, sender, 'CreateNamespace');
      throw ERRORS.permissionDenied;
    }
    if (clock.now() - this.createdMs < CREATE_MS) return;
    this.createdMs = clock.now();
    const wanted = { name: ETCD_NAMESPACE, mode: Mode.Strong as number, history: USUAL_HISTORY };
    const request = CreateNamespaceRequest.create(wanted);
    const deadline = Date.now() + JOIN_MS;
    this.host.createNamespace({ request, sender, getDeadline: () => deadline }, () => undefined);
  }

  private look(): void {
    const suspected = new Set<ServedStore>();
    for (const call of this.waiting) {
      this.endIfReplaced(call);
      if (call.needsLeader && this.waiting.has(call)) suspected.add(call.served);
    }
    for (const store of suspected) void this.endWithoutLeader(store);
    if (this.waiting.size > 0) return;
    clock.clear(this.timer);
    this.timer = null;
  }

  private async endWithoutLeader(store: ServedStore): Promise<void> {
    if (await store.findLeader()) return;
    for (const call of this.waiting) {
      if (call.served === store && call.needsLeader) call.end(ERRORS.noLeader);
    }
  }
}

/** The status is one after which clients do not resume a watch at its former revision (I1). */
function replaced({ space, isDeleted }: ServedStore): EtcdError {
  const why = isDeleted
    ? `namespace ${space.name} was deleted`
    : `the user is not bound to namespace ${space.name} any more`;
  return ownError(
    'FAILED_PRECONDITION',
    why,
    'read the keys again, because the revisions that you have seen are no longer valid',
  );
}
