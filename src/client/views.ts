import { type CallOptions, type Metadata, type ServiceError, status } from '@grpc/grpc-js';

import type { Epoch } from '../core/common/ids.js';
import { Code, CODES } from '../core/common/codes.js';
import type { Namespace } from '../core/view/namespace.js';
import { applyDelta, type View } from '../core/view/view.js';
import { parseAddresses } from '../transport/address.js';
import { viewChannelOptions } from '../transport/channel.js';
import { metadataFor } from '../transport/cluster-id.js';
import { Delivery } from '../transport/grpc/delivery.js';
import { codeOf, denialIn, KvsError, reasonOf } from '../transport/kvs-error.js';
import { type Credentials, PLAIN } from '../transport/security/credentials.js';
import { WireError } from '../wire/binary.js';
import { viewFromWire, viewUpdateFromWire } from '../wire/convert-view.js';
import { KeyValueServiceService } from '../wire/gen/kvs/v1/kv.js';
import { type GetStatusResponse, LeaderServiceClient } from '../wire/gen/kvs/v1/leader.js';
import type { View as WireView } from '../wire/gen/kvs/v1/view.js';
import { type Cause, causeOf, unfounded } from './causes.js';

const LEADER_PORT = 7400;
const RETRY_MS = 100;
/** Shortest interval between two requests for a view because servers are unreachable, ms. */
const DOUBT_MS = 1000;
/** Interval at which a client that knows only servers requests a new view, ms. */
const POLL_MS = 5000;
const CALL_MS = 1000;
/** Time to wait for a namespace that is not in the view yet. */
const NAMESPACE_MS = 500;

interface ViewAnswer {
  readonly view?: WireView | undefined;
}

interface Deadline {
  readonly deadline: number;
}

type Done<T> = (error: ServiceError | null, response: T) => void;

/** The arguments of a unary call after its request. */
export type Deliver<R> = [
  metadata: Metadata,
  options: CallOptions,
  done: (error: ServiceError | null, response: R) => void,
];

/**
 * Keeps the newest view. The view leader sends updates while it runs. The client requests a view
 * from a server if an answer reveals a newer one, or if servers are unreachable. The view never
 * returns to an older epoch (V1). The first view binds the client to its cluster, which every later
 * call names (I1).
 */
export class ViewSource {
  view: View | null = null;
  /** Why the cluster counts as replaced by another one: see `suspect`. */
  replaced: string | undefined;
  /** Called when the cluster is found to be replaced. */
  onReplaced: () => void = () => undefined;
  readonly gateways: readonly string[];
  /** View leaders, or servers, which have a view even while the view leader is down. */
  private readonly leaders: readonly string[];
  private readonly listeners = new Set<(view: View) => void>();
  private readonly clients = new Map<string, LeaderServiceClient>();
  /** `Credentials.version` of these clients. */
  private version = 0;
  /** The refusal of an unknown client, which waiting does not change. */
  private denial: KvsError | null = null;
  private closed = false;
  private following = false;
  private refreshing = false;
  private doubtedMs = -Infinity;
  private doubts = 0;
  /** The cluster of each address that has sent a view. */
  private readonly clusters = new Map<string, string>();
  /** The address that last answered for the own cluster. */
  private witness = '';
  private suspectedMs = -Infinity;
  /** Why the last call to each address failed. */
  private readonly problems = new Map<string, Cause | KvsError>();
  private stopFollowing: () => void = () => undefined;

  constructor(
    leader: string,
    server: string,
    private readonly timeoutMs: number,
    private readonly credentials: Credentials = PLAIN,
  ) {
    this.leaders = leader === '' ? [] : parseAddresses(leader, LEADER_PORT);
    this.gateways = server === '' ? [] : parseAddresses(server, null);
    if (this.leaders.length + this.gateways.length === 0) {
      throw KvsError.ofCode(Code.Invalid, 'neither a view leader nor a server is named');
    }
  }

  /** Waits at most `mostMs` for a newer view. */
  async changes(mostMs: number): Promise<boolean> {
    this.assertOpen();
    // Servers push no views to clients.
    void this.fetch(0);
    return new Promise((resolve) => {
      const present = this.view;
      const timer = setTimeout(() => end(false), mostMs);
      const stop = this.watch((view) => {
        if (view !== present) end(true);
      });
      const end = (changed: boolean): void => {
        clearTimeout(timer);
        stop();
        resolve(changed);
      };
    });
  }

  /** Returns the namespace with this name. Waits a moment for one that was just created. */
  async namespace(name: string): Promise<Namespace> {
    const find = async (): Promise<Namespace | undefined> => {
      const { namespaces } = await this.current();
      const all = Array.from(namespaces.values());
      return all.find((namespace) => namespace.name === name && !namespace.deleted);
    };
    let found = await find();
    if (found === undefined && (await this.changes(NAMESPACE_MS))) found = await find();
    if (found !== undefined) return found;
    const hint = 'create it with `kvs-client namespace create`, or correct the name';
    throw KvsError.ofCode(Code.Invalid, `there is no namespace ${name}`, hint);
  }

  /** Returns the namespace with this number. Waits a moment for one that was just created. */
  async numbered(number: number): Promise<Namespace> {
    if (!(await this.current()).namespaces.has(number)) await this.changes(NAMESPACE_MS);
    const found = this.view?.namespaces.get(number);
    if (found?.deleted === false) return found;
    const why = `namespace ${found?.name ?? `number ${number}`} was deleted`;
    throw KvsError.ofCode(Code.WrongNamespace, why);
  }

  /** Waits a moment for the view of this epoch, so that names are not resolved by a former one. */
  async reach(epoch: Epoch): Promise<void> {
    while (this.view !== null && this.view.epoch < epoch && !this.closed) {
      if (!(await this.changes(NAMESPACE_MS))) return;
    }
  }

  /** Returns the newest view; waits for the first one. */
  async current(): Promise<View> {
    const deadline = performance.now() + this.timeoutMs;
    this.assertOpen();
    while (this.view === null) {
      await this.fetchFirst();
      if (this.view !== null) break;
      if (this.denial !== null) throw this.denial;
      if (performance.now() + RETRY_MS >= deadline) {
        throw this.unreachable('the cluster cannot be used');
      }
      await pause(RETRY_MS);
      this.assertOpen();
    }
    this.follow();
    return this.view;
  }

  /** Called after an answer from a newer view. Fetches that from the answering server. */
  newer(epoch: Epoch, address: string): void {
    if (this.refreshing || this.closed || (this.view?.epoch ?? 0) >= epoch) return;
    this.refreshing = true;
    void this.fromServer(address).finally(() => {
      this.refreshing = false;
    });
  }

  /** Requests a view from the given addresses, in turn, because servers are unreachable. */
  doubt(): void {
    const now = performance.now();
    if (this.closed || now - this.doubtedMs < DOUBT_MS) return;
    this.doubtedMs = now;
    this.doubts += 1;
    void this.fetch(this.doubts);
    if (this.replaced !== undefined) void this.verify(this.replaced);
  }

  /**
   * Called when the process at `address` belongs to another cluster. The own cluster counts as
   * replaced only if none of its processes answers, because it works without its view leader (V3),
   * and another server may have taken a free port.
   */
  suspect(address: string): void {
    const own = `cluster ${this.clusterId}, which this client opened`;
    void this.verify(`${address} belongs to another cluster now, and ${own}, does not answer`);
  }

  /** '' before the first view. */
  get clusterId(): string {
    return this.view?.clusterId ?? '';
  }

  watch(onView: (view: View) => void): () => void {
    this.assertOpen();
    this.listeners.add(onView);
    if (this.view !== null) onView(this.view);
    return () => this.listeners.delete(onView);
  }

  async status(): Promise<GetStatusResponse> {
    this.assertOpen();
    if (this.view === null && this.relays.length > 1) await this.fetchFirst();
    for (const address of this.relays) {
      this.assertOpen();
      const answer = await this.call<GetStatusResponse>(
        address,
        (done, metadata, options) => this.clientOf(address).getStatus({}, metadata, options, done),
        this.timeoutMs,
      );
      if (answer !== null) return answer;
      if (this.denial !== null) throw this.denial;
    }
    throw this.unreachable('the view leader does not answer');
  }

  /** Returns true if a server at this address answers. */
  answers(address: string): Promise<boolean> {
    return this.fromServer(address, true);
  }

  /** Addresses that serve operator commands: view leaders, and servers that forward them. */
  private get relays(): readonly string[] {
    return [...this.leaders, ...this.gateways];
  }

  /**
   * Sends a command to the view leader through the first address that answers. `hint`: what to do
   * next if it is refused. `isRead`: the command changes nothing, so it may be sent again.
   */
  async askLeader<R>(
    start: (leader: LeaderServiceClient, deliver: Deliver<R>) => unknown,
    hint: string,
    isRead = false,
  ): Promise<R> {
    for (const address of this.relays) {
      this.assertOpen();
      const delivery = new Delivery(Date.now() + this.timeoutMs);
      const answer = await new Promise<{ response: R } | ServiceError>((resolve) => {
        const done = (error: ServiceError | null, response: R): void =>
          resolve(error ?? { response });
        start(this.clientOf(address), [metadataFor(this.clusterId), delivery.options, done]);
      });
      if (!(answer instanceof Error)) return answer.response;
      const denial = denialIn(answer) ?? this.foreignIn(answer, address);
      if (denial !== null) throw denial;
      if (answer.code === status.FAILED_PRECONDITION) {
        throw KvsError.ofProcess(codeOf(answer), answer.details, hint, answer);
      }
      if (answer.code === status.INVALID_ARGUMENT) {
        throw KvsError.ofCode(Code.Invalid, reasonOf(answer));
      }
      const cause = causeOf(reasonOf(answer), address);
      this.problems.set(address, cause);
      if (!isRead && delivery.mayHaveEffect(answer)) throw unanswered(cause);
    }
    throw this.unreachable('the view leader does not answer');
  }

  close(): void {
    this.closed = true;
    this.stopFollowing();
    for (const client of this.clients.values()) client.close();
  }

  private assertOpen(): void {
    if (this.closed) throw closedError();
  }

  /** Sets `replaced` to `why` if no process of the own cluster answers, and clears it otherwise. */
  private async verify(why: string): Promise<void> {
    const { view, gateways, witness } = this;
    if (view === null || this.closed || performance.now() - this.suspectedMs < DOUBT_MS) return;
    this.suspectedMs = Infinity;
    const members = Array.from(view.members.values(), ({ address }) => address);
    // A client with gateways sends operations nowhere else.
    const all = gateways.length > 0 ? gateways : [...new Set([...this.leaders, ...members])];
    const isThere =
      (all.includes(witness) && (await this.from(witness))) ||
      (!this.closed && (await anyOf(all.map((address) => this.from(address)))));
    this.suspectedMs = performance.now();
    if (this.closed) return;
    this.replaced = isThere ? undefined : why;
    if (!isThere) this.onReplaced();
  }

  /** Returns the error if the process refused a call because it belongs to another cluster. */
  private foreignIn(error: ServiceError, address: string): KvsError | null {
    if (codeOf(error) !== CODES[Code.WrongCluster].name) return null;
    this.suspect(address);
    const why = `${address} leads to another cluster than this client's; nothing was changed`;
    return KvsError.ofCode(Code.WrongCluster, why);
  }

  /** Requests the view from all addresses. Throws `WRONG_CLUSTER` if they lead to two clusters. */
  private async fetchFirst(): Promise<void> {
    await Promise.all(this.relays.map((address) => this.from(address)));
    if (new Set(this.clusters.values()).size < 2) return;
    const found = Array.from(this.clusters, ([address, id]) => `${address} is of ${id}`);
    throw KvsError.ofCode(
      Code.WrongCluster,
      `the addresses lead to more than one cluster: ${found.join(', ')}`,
      'name only one cluster; if a view leader has lost its disk, start it with --recover',
    );
  }

  /** Resolves to true if the view leader or server at the address has a view of the cluster. */
  private from(address: string): Promise<boolean> {
    if (!this.leaders.includes(address)) return this.fromServer(address);
    // The address may be a server. A view leader reports that it has no such method.
    return anyOf([this.fromLeader(address), this.fromServer(address, true)]);
  }

  /** Requests the view from one address of each list, in turn. Resolves with the first answer. */
  private async fetch(turn: number): Promise<void> {
    if (this.closed) return;
    const leader = this.leaders[turn % Math.max(1, this.leaders.length)];
    const gateway = this.gateways[turn % Math.max(1, this.gateways.length)];
    await anyOf([leader, gateway].flatMap((one) => (one === undefined ? [] : [this.from(one)])));
  }

  /** Resolves to true if the view leader has a view. */
  private async fromLeader(address: string): Promise<boolean> {
    const answer = await this.call<ViewAnswer>(address, (done, metadata, options) =>
      this.clientOf(address).getView({}, metadata, options, done),
    );
    return this.offer(answer, address);
  }

  private async fromServer(address: string, isGuess = false): Promise<boolean> {
    const { path, requestSerialize, responseDeserialize } = KeyValueServiceService.getServerView;
    const start = (done: Done<ViewAnswer>, metadata: Metadata, options: Deadline): unknown =>
      this.clientOf(address).makeUnaryRequest(
        path,
        requestSerialize,
        responseDeserialize,
        {},
        metadata,
        options,
        (error, response = { view: undefined }) => done(error, response),
      );
    return this.offer(await this.call(address, start, undefined, isGuess), address);
  }

  private offer(answer: ViewAnswer | null, address: string): boolean {
    const sent = answer?.view;
    if (sent === undefined) return false;
    const view = this.read(address, () => viewFromWire(sent));
    if (view === null) return false;
    if (view.rows.length === 0) {
      this.problems.set(address, unfounded(view.members.size));
      return false;
    }
    this.clusters.set(address, view.clusterId);
    this.take(view);
    if (view.clusterId !== this.clusterId) return false;
    this.witness = address;
    return true;
  }

  /** Returns null for an invalid message, which must not end the process that uses this library. */
  private read<T>(address: string, convert: () => T): T | null {
    try {
      return convert();
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      this.problems.set(address, causeOf(`its view is not valid: ${error.message}`, address));
      return null;
    }
  }

  private take(view: View): void {
    const present = this.view;
    if (present !== null && (view.epoch <= present.epoch || view.clusterId !== present.clusterId))
      return;
    this.view = view;
    for (const listener of this.listeners) listener(view);
  }

  /** Subscribes to the first view leader that answers, and again when the stream ends. */
  private follow(turn = 0): void {
    const address = this.leaders[turn % Math.max(1, this.leaders.length)];
    if (this.closed || address === undefined || (this.following && turn === 0)) return;
    this.following = true;
    const stream = this.clientOf(address).watchView({}, metadataFor(this.clusterId));
    let pauseMs = RETRY_MS * 5;
    this.stopFollowing = () => stream.cancel();
    stream.on('data', (response) => {
      const { update: sent } = response;
      const update = sent === undefined ? null : this.read(address, () => viewUpdateFromWire(sent));
      if (update === null) return;
      const next =
        update.view ?? (this.view && update.delta ? applyDelta(this.view, update.delta) : null);
      if (next !== null) this.take(next);
      if (this.replaced !== undefined) void this.verify(this.replaced);
    });
    // After an error or an end, this or another view leader is tried.
    stream.on('error', (error: ServiceError) => {
      if (this.closed || error.code !== status.FAILED_PRECONDITION) return;
      if (this.foreignIn(error, address) !== null) return;
      // The address is a server, which has a view but sends no updates.
      void this.fromServer(address);
      pauseMs = POLL_MS / this.leaders.length;
    });
    stream.on('close', () => {
      if (this.closed) return;
      const again = setTimeout(() => this.follow(turn + 1), pauseMs);
      again.unref();
    });
  }

  /** `isGuess`: a failure is expected and not reported. */
  private call<T>(
    address: string,
    start: (done: Done<T>, metadata: Metadata, options: Deadline) => unknown,
    timeoutMs = Math.min(CALL_MS, this.timeoutMs),
    isGuess = false,
  ): Promise<T | null> {
    return new Promise((resolve) => {
      const deadline = Date.now() + timeoutMs;
      start(
        (error, response) => {
          this.denial = error === null ? null : (denialIn(error) ?? this.denial);
          const foreign = error === null ? null : this.foreignIn(error, address);
          if (error !== null && !isGuess) {
            this.problems.set(address, foreign ?? causeOf(reasonOf(error), address));
          }
          resolve(error === null ? response : null);
        },
        metadataFor(this.clusterId),
        { deadline },
      );
    });
  }

  /** Returns a client of the view leader's service for any process at the address. */
  private clientOf(address: string): LeaderServiceClient {
    const { clients, credentials } = this;
    if (this.version !== credentials.version) {
      ({ version: this.version } = credentials);
      for (const client of clients.values()) client.close();
      clients.clear();
    }
    const known = clients.get(address);
    if (known !== undefined) return known;
    const client = new LeaderServiceClient(
      address,
      credentials.channel(address),
      viewChannelOptions(),
    );
    clients.set(address, client);
    return client;
  }

  /** Returns the error if no given address can be used: all reasons, and a hint for the first. */
  private unreachable(effect: string): KvsError {
    const causes: Cause[] = [];
    for (const address of this.relays) {
      const problem = this.problems.get(address) ?? causeOf('no answer', address);
      if (problem instanceof KvsError) return problem;
      causes.push(problem);
    }
    const what = Array.from(new Set(causes.map((cause) => cause.what))).join('; ');
    const hint = causes.find((cause) => cause.hint !== '')?.hint;
    return KvsError.ofCode(Code.Unavailable, `${effect}: ${what}`, hint);
  }
}

function unanswered({ what: why }: Cause): KvsError {
  const { name, exitCode } = CODES[Code.OutcomeUnknown];
  const what = `the view leader did not answer (${why})`;
  const hint = 'a change may have taken effect, or may do so later: see `kvs-client status`';
  return new KvsError(name, what, hint, exitCode, true, 'unknown');
}

/** The error of every call to a closed client. Retrying does not help. */
export function closedError(): KvsError {
  return KvsError.ofProcess('CLOSED', 'the client is closed', 'connect a new one');
}

/** Resolves to true with the first answer that is true, and to false if none is. */
function anyOf(answers: readonly Promise<boolean>[]): Promise<boolean> {
  return new Promise((resolve, reject) => {
    const all = answers.map(async (answer) => {
      if (await answer) resolve(true);
    });
    Promise.all(all).then(() => resolve(false), reject);
  });
}

function pause(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
