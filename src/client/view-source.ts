import { clock, keepAlive, keepingAlive, sleep, type Timer } from '../runtime/clock.js';
import type { Epoch } from '../core/common/ids.js';
import { Code, CODES } from '../core/common/codes.js';
import { type Namespace, namespaceNamed } from '../core/view/namespace.js';
import { applyDelta, isUp, type View } from '../core/view/view.js';
import { parseAddresses } from '../transport/address.js';
import { LeaderFinder, type Monitor, type Wanted } from '../transport/discovery/leader-finder.js';
import type { Resolve } from '../transport/discovery/candidates.js';
import { CallError, STANDBY, STATUS } from '../transport/grpc/call-error.js';
import type { Callable } from '../transport/grpc/channel-call.js';
import type { Channel } from '../transport/grpc/channel.js';
import { KvsError } from '../runtime/kvs-error.js';
import { type Credentials, PLAIN } from '../transport/security/credentials.js';
import { WireError } from '../wire/binary.js';
import { viewFromWire, viewUpdateFromWire } from '../wire/convert-view.js';
import { KeyValueServiceService } from '../wire/gen/kvs/v1/kv.js';
import {
  type GetStatusResponse,
  LeaderServiceService,
  type ListEpochsResponse,
  type ListLeadersResponse,
  type WatchViewResponse,
} from '../wire/gen/kvs/v1/leader.js';
import type { View as WireView } from '../wire/gen/kvs/v1/view.js';
import { type Cause, causeOf, standingBy, unfounded } from './causes.js';

const LEADER_PORT = 7400;
const RETRY_MS = 100;
/** Shortest interval between two requests for a view because servers are unreachable, ms. */
const DOUBT_MS = 1000;
/** Interval at which a client that knows only servers requests a new view, ms. */
const POLL_MS = 5000;
const CALL_MS = 1000;
/**
 * Pings are rare, because those of hundreds of idle clients keep a machine busy. A client also
 * learns of new views from the answers of servers.
 */
const PING_MS = 10_000;
/** Interval at which a view leader with standbys is checked while no operation is late, ms. */
const CHECK_MS = 3000;
/** With standbys, time after the first view in which other addresses may name another cluster. */
const OTHERS_MS = 50;
/** Pause before a command is sent again while a standby may take over. */
const TAKEOVER_RETRY_MS = 50;
/** Time to wait for a namespace that is not in the view yet. */
const NAMESPACE_MS = 500;

const NO_LEADER = 'the view leader does not answer';
const SEE_LOG = 'see the log of the view leader';

interface ViewAnswer {
  readonly view?: WireView | undefined;
}

type Methods = typeof LeaderServiceService;
/** Name of a method of the view leader, such as `removeServer`. */
export type LeaderMethod = keyof Methods;
export type RequestOf<M extends LeaderMethod> = Parameters<Methods[M]['requestSerialize']>[0];
export type AnswerOf<M extends LeaderMethod> = ReturnType<Methods[M]['responseDeserialize']>;

export interface AskOptions {
  /** What to do next if the command is refused. */
  readonly hint: string;
  /** True if the command changes nothing, so it may be sent again. */
  readonly isRead?: boolean;
  readonly wanted?: Wanted;
  /** Default: that of the client. */
  readonly timeoutMs?: number | undefined;
}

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
  /** Called when servers or the view leader may be unreachable. */
  onDoubt: () => void = () => undefined;
  readonly gateways: readonly string[];
  /** View leaders, or servers, which have a view even while the view leader is down. */
  private readonly leaders: readonly string[];
  private readonly listeners = new Set<(view: View) => void>();
  private readonly finder: LeaderFinder;
  /** Runs until `close`. While it is unref'ed, only calls under way keep the process alive. */
  readonly keepAlive: Timer;
  private monitor: Monitor | null = null;
  /** The refusal of an unknown or incompatible client, which waiting does not change. */
  private denial: KvsError | null = null;
  private closed = false;
  private following = false;
  /** The attempt to get the first view. One that has found two clusters stays. */
  private fetching: Promise<void> | null = null;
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
    credentials: Credentials = PLAIN,
    resolve?: Resolve,
  ) {
    this.leaders = leader === '' ? [] : parseAddresses(leader, LEADER_PORT);
    this.gateways = server === '' ? [] : parseAddresses(server, null);
    if (this.leaders.length + this.gateways.length === 0) {
      throw KvsError.ofCode(Code.Invalid, 'neither a view leader nor a server is named');
    }
    this.finder = new LeaderFinder({
      addresses: [...this.leaders, ...this.gateways],
      credentials,
      pingMs: PING_MS,
      clusterId: () => this.clusterId,
      followsHints: this.leaders.length > 0,
      checkMs: CHECK_MS,
      ...(resolve !== undefined && { resolve }),
    });
    this.keepAlive = keepAlive();
  }

  /** Waits at most `mostMs` for a newer view. */
  async changes(mostMs: number): Promise<boolean> {
    this.assertOpen();
    // Servers push no views to clients, and any one address may lead to a dead machine (H1).
    for (const address of this.relays) void this.from(address);
    this.monitor?.hurry();
    return new Promise((resolve) => {
      const present = this.view;
      const timer = clock.setTimeout(() => end(false), mostMs);
      const stop = this.watch((view) => {
        if (view !== present) end(true);
      });
      const end = (changed: boolean): void => {
        clock.clear(timer);
        stop();
        resolve(changed);
      };
    });
  }

  /** Returns the namespace with this name. Waits a moment for one that was just created. */
  async namespace(name: string): Promise<Namespace> {
    const find = async () => namespaceNamed(await this.current(), name);
    let found = await find();
    if (found === undefined && (await this.changes(NAMESPACE_MS))) found = await find();
    if (found !== undefined) return found;
    const hint = 'create it with `admin.namespaces.create` or `kvs-client namespace create`';
    throw KvsError.ofCode(Code.Invalid, `there is no namespace ${name}`, hint);
  }

  /** Waits a moment for the view of this epoch, so that names are not resolved by a former one. */
  async reach(epoch: Epoch): Promise<void> {
    while (this.view !== null && this.view.epoch < epoch && !this.closed) {
      if (!(await this.changes(NAMESPACE_MS))) return;
    }
  }

  /** Returns the newest view; waits for the first one. With 0 it makes one attempt. */
  async current(timeoutMs = this.timeoutMs): Promise<View> {
    const deadline = clock.now() + timeoutMs;
    this.assertOpen();
    while (this.checked === null) {
      await this.first();
      if (this.checked !== null) break;
      if (this.denial !== null) throw this.denial;
      if (clock.now() + RETRY_MS >= deadline) {
        throw this.unreachable('the cluster cannot be used');
      }
      await sleep(RETRY_MS);
      this.assertOpen();
    }
    if (!this.following && this.leaders.length > 0) void this.follow();
    return this.checked;
  }

  /** The newest view, once it is certain that all addresses lead to its cluster. */
  get checked(): View | null {
    return this.fetching === null ? this.view : null;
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
    const now = clock.now();
    if (this.closed || now - this.doubtedMs < DOUBT_MS) return;
    this.doubtedMs = now;
    this.doubts += 1;
    this.onDoubt();
    void this.fetch(this.doubts);
    this.monitor?.hurry();
    if (this.replaced !== undefined) void this.verify(this.replaced);
  }

  /** Called when an operation is late. Its server may have died together with the view leader. */
  late(): void {
    if (this.finder.isShared) this.doubt();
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

  async status(timeoutMs?: number): Promise<GetStatusResponse> {
    this.assertOpen();
    if (this.checked === null && this.relays.length > 1) await this.first();
    return this.askLeader('getStatus', {}, { hint: SEE_LOG, isRead: true, timeoutMs });
  }

  /** Returns the recent epochs after this one, with their reasons. */
  listEpochs(after: Epoch): Promise<ListEpochsResponse> {
    return this.askLeader('listEpochs', { after }, { hint: SEE_LOG, isRead: true });
  }

  /** Returns the view leaders as the active one knows them, or else as a standby does. */
  listLeaders(): Promise<ListLeadersResponse> {
    const request = { id: '', address: '', zone: '', machine: '' };
    return this.askLeader('listLeaders', request, { hint: SEE_LOG, isRead: true, wanted: 'any' });
  }

  /** Returns the connection to the active view leader; null if there are no standbys. */
  async activeLeader(): Promise<{ address: string; channel: Channel } | null> {
    const { finder } = this;
    await this.listLeaders();
    const address = finder.isShared
      ? await keepingAlive(finder.find('active', this.timeoutMs))
      : null;
    if (address === null) return null;
    return { address: finder.nameOf(address), channel: finder.channelTo(address) };
  }

  /** Returns a server's view with the users, of this epoch or a later one. For administrators. */
  async whole(epoch: Epoch): Promise<View> {
    const deadline = clock.now() + this.timeoutMs;
    for (let turn = 0, why = 'no server is up'; ; turn += 1) {
      const view = await this.current();
      const up = Array.from(view.members.values()).filter(({ ordinal }) => isUp(view, ordinal));
      const all = this.gateways.length > 0 ? this.gateways : up.map(({ address }) => address);
      const address = all[turn % all.length];
      const timeoutMs = Math.min(CALL_MS * (turn + 1), this.timeoutMs);
      if (address !== undefined) {
        const options = { clusterId: this.clusterId, timeoutMs };
        const asking = new Promise<ViewAnswer | CallError>((resolve) => {
          const { getWholeView } = KeyValueServiceService;
          this.finder.channelTo(address).unary(getWholeView, {}, options, resolve);
        });
        const answer = await keepingAlive(asking);
        if (answer instanceof CallError) {
          const refusal = answer.denial() ?? this.foreignIn(answer, address);
          if (refusal !== null) throw refusal;
          why = `${address}: ${answer.reason}`;
        } else if (answer.view !== undefined && answer.view.epoch >= epoch) {
          return viewFromWire(answer.view);
        } else why = `${address} has an older one`;
      }
      if (clock.now() >= deadline) {
        throw KvsError.ofCode(Code.Unavailable, `no server has sent the view: ${why}`);
      }
      await sleep(TAKEOVER_RETRY_MS);
    }
  }

  /** Returns true if a server at this address answers. */
  answers(address: string): Promise<boolean> {
    return keepingAlive(this.fromServer(address, true));
  }

  /** Addresses that serve operator commands: view leaders, and servers that forward them. */
  private get relays(): readonly string[] {
    return [...this.leaders, ...this.gateways];
  }

  /** Sends a command to the active view leader, and waits for one during a takeover. */
  askLeader<M extends LeaderMethod>(
    name: M,
    request: RequestOf<M>,
    options: AskOptions,
  ): Promise<AnswerOf<M>> {
    const method = LeaderServiceService[name] as object as Callable<RequestOf<M>, AnswerOf<M>>;
    return keepingAlive(this.ask(method, request, options));
  }

  close(): void {
    this.closed = true;
    clock.clear(this.keepAlive);
    this.stopFollowing();
    this.finder.close();
  }

  private async ask<Request, Answer>(
    method: Callable<Request, Answer>,
    request: Request,
    { hint, isRead = false, wanted = 'relayed', timeoutMs = this.timeoutMs }: AskOptions,
  ): Promise<Answer> {
    const { finder } = this;
    const deadline = clock.now() + timeoutMs;
    const leftMs = (): number => deadline - clock.now();
    for (;;) {
      this.assertOpen();
      // A standby is asked after half of the time at the latest.
      const address = await finder.find(wanted, leftMs() / (wanted === 'any' ? 2 : 1));
      this.assertOpen();
      if (address === null) throw this.notFound();
      const answer = await this.send(address, method, request, leftMs());
      if (!(answer instanceof CallError)) return answer;
      finder.onFailure(address, answer);
      const denial = answer.denial() ?? this.foreignIn(answer, address);
      if (denial !== null) throw denial;
      if (answer.status === STATUS.FAILED_PRECONDITION) {
        throw KvsError.ofProcess(answer.code, answer.details, hint, answer);
      }
      if (answer.status === STATUS.INVALID_ARGUMENT) {
        throw KvsError.ofCode(Code.Invalid, answer.reason);
      }
      const cause = this.note(address, answer.reason);
      if (!isRead && answer.mayHaveEffect) throw unanswered(cause);
      const isRefused = answer.status === STATUS.RESOURCE_EXHAUSTED;
      // A command that is sent just before the deadline would end with an unknown outcome.
      if (!finder.isShared || isRefused || leftMs() <= 2 * RETRY_MS) {
        throw this.unreachable(NO_LEADER, [address]);
      }
      await sleep(TAKEOVER_RETRY_MS);
    }
  }

  /** Makes one call, and cancels it when another view leader has taken over. */
  private send<Request, Answer>(
    address: string,
    method: Callable<Request, Answer>,
    request: Request,
    timeoutMs: number,
  ): Promise<Answer | CallError> {
    return new Promise((resolve) => {
      const { finder, clusterId } = this;
      let monitor: Monitor | undefined;
      const look = clock.setInterval(() => {
        if (this.closed) return;
        monitor ??= finder.monitor(address, () =>
          call.cancel('another view leader has taken over'),
        );
        if (finder.isShared) monitor.hurry();
      }, CALL_MS / 2);
      const done = (outcome: Answer | CallError): void => {
        clock.clear(look);
        monitor?.stop();
        resolve(outcome);
      };
      const call = finder.channelTo(address).unary(method, request, { clusterId, timeoutMs }, done);
    });
  }

  /** Returns the error if no candidate leads to an active view leader. */
  private notFound(): KvsError {
    for (const { address, answer, failure } of this.finder.peers) {
      const foreign = failure === null ? null : this.foreignIn(failure, address);
      if (foreign !== null) this.problems.set(address, foreign);
      else if (failure !== null) this.note(address, failure.reason);
      else if (answer === null || answer.role === 'active') this.note(address, 'no answer');
      else this.problems.set(address, standingBy(answer.store?.problem ?? ''));
    }
    return this.unreachable(NO_LEADER);
  }

  /** Records why a call to the address failed. */
  private note(address: string, details: string): Cause {
    const cause = causeOf(details, this.finder.nameOf(address));
    this.problems.set(address, cause);
    return cause;
  }

  private assertOpen(): void {
    if (this.closed) throw closedError();
  }

  /** Sets `replaced` to `why` if no process of the own cluster answers, and clears it otherwise. */
  private async verify(why: string): Promise<void> {
    const { view, gateways, witness } = this;
    if (view === null || this.closed || clock.now() - this.suspectedMs < DOUBT_MS) return;
    this.suspectedMs = Infinity;
    const members = Array.from(view.members.values(), ({ address }) => address);
    // A client with gateways sends operations nowhere else.
    const all = gateways.length > 0 ? gateways : [...new Set([...this.leaders, ...members])];
    const isThere =
      (all.includes(witness) && (await this.from(witness))) ||
      (!this.closed && (await anyOf(all.map((address) => this.from(address)))));
    this.suspectedMs = clock.now();
    if (this.closed) return;
    this.replaced = isThere ? undefined : why;
    if (!isThere) this.onReplaced();
  }

  /** Returns the error if the process refused a call because it belongs to another cluster. */
  private foreignIn(error: CallError, address: string): KvsError | null {
    if (error.code !== CODES[Code.WrongCluster].name) return null;
    this.suspect(address);
    const why = `${address} leads to another cluster than this client's; nothing was changed`;
    return KvsError.ofCode(Code.WrongCluster, why);
  }

  private first(): Promise<void> {
    this.fetching ??= keepingAlive(this.fetchFirst()).then(() => void (this.fetching = null));
    return this.fetching;
  }

  /** Requests the view from all addresses. Throws `WRONG_CLUSTER` if they lead to two clusters. */
  private async fetchFirst(): Promise<void> {
    const { finder } = this;
    const given = this.relays.map((address) => this.from(address));
    const all = Promise.all(given);
    const active = this.fromActive(all);
    // Waiting for a dead machine must not delay the start of a client (H1).
    if (await anyOf([...given, active])) {
      let isLate = await isLaterThan(all, OTHERS_MS);
      while (isLate && this.relays.length > 1 && !finder.isShared && !this.closed) {
        isLate = await isLaterThan(all, OTHERS_MS);
      }
    }
    if (new Set(this.clusters.values()).size < 2) return;
    const found = Array.from(this.clusters, ([address, id]) => `${address} is of ${id}`);
    throw KvsError.ofCode(
      Code.WrongCluster,
      `the addresses lead to more than one cluster: ${found.join(', ')}`,
      'name only one cluster; if a view leader has lost its disk, start it with --recover',
    );
  }

  /**
   * Requests the view from the active view leader, which may be at none of the given addresses.
   * `given`: the calls to these. They suffice for a single view leader that answers in time.
   */
  private async fromActive(given: Promise<unknown>): Promise<boolean> {
    const { finder } = this;
    const isOfGateways = this.leaders.length === 0;
    if (this.relays.length === 1) {
      if (isOfGateways) return false;
      const isLate = await isLaterThan(given, RETRY_MS * 3);
      if (this.view !== null || (!isLate && !finder.isShared)) return false;
    }
    const address = await finder.find('active', Math.min(CALL_MS, this.timeoutMs));
    if (address === null || isOfGateways || this.view !== null) return false;
    return this.fromLeader(address);
  }

  /** Resolves to true if a view leader or server at the address has a view of the cluster. */
  private async from(given: string): Promise<boolean> {
    const records = await this.finder.recordsOf(given);
    const isServer = !this.leaders.includes(this.finder.nameOf(given));
    // The address may be a server. A view leader reports that it has no such method.
    const ask = (address: string): Promise<boolean>[] =>
      isServer
        ? [this.fromServer(address)]
        : [this.fromLeader(address), this.fromServer(address, true)];
    return anyOf(records.flatMap(ask));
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
    return this.offer(await this.call(address, LeaderServiceService.getView), address);
  }

  private async fromServer(address: string, isGuess = false): Promise<boolean> {
    const { getServerView } = KeyValueServiceService;
    return this.offer(await this.call(address, getServerView, isGuess), address);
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

  /** Subscribes to the active view leader, and again when the stream ends, until `close`. */
  private async follow(): Promise<void> {
    this.following = true;
    for (let turn = 0; !this.closed; turn += 1) {
      const address = await this.finder.find('active', POLL_MS);
      if (this.closed) return;
      let pauseMs = this.finder.isShared ? 0 : POLL_MS / this.leaders.length;
      if (address === null) void this.fetch(turn);
      else pauseMs = await this.watchAt(address);
      this.onDoubt();
      await sleep(pauseMs, { ref: false });
    }
  }

  /** Takes views from one stream. Resolves to the pause before the next one when it has ended. */
  private watchAt(address: string): Promise<number> {
    const { finder, clusterId } = this;
    return new Promise((resolve) => {
      const call = finder.channelTo(address).stream(
        LeaderServiceService.watchView,
        { clusterId },
        {
          onMessage: (response) => this.onUpdate(address, response),
          onEnd: (error) => {
            monitor.stop();
            resolve(this.onStreamEnd(address, error));
          },
        },
      );
      call.write({});
      call.end();
      const monitor = finder.monitor(address, () => call.cancel());
      this.monitor = monitor;
      this.stopFollowing = () => call.cancel();
    });
  }

  private onUpdate(address: string, { update: sent }: WatchViewResponse): void {
    const update = sent === undefined ? null : this.read(address, () => viewUpdateFromWire(sent));
    if (update === null) return;
    const next =
      update.view ?? (this.view && update.delta ? applyDelta(this.view, update.delta) : null);
    if (next !== null) this.take(next);
    if (this.replaced !== undefined) void this.verify(this.replaced);
  }

  /** Returns the pause before the next stream of views, ms. */
  private onStreamEnd(address: string, error: CallError | null): number {
    const usualMs = RETRY_MS * 5;
    if (error === null || this.closed) return usualMs;
    this.finder.onFailure(address, error);
    if (error.status === STATUS.FAILED_PRECONDITION && this.foreignIn(error, address) === null) {
      // The address is a server, which has a view but sends no updates.
      void this.fromServer(address);
      return POLL_MS / this.leaders.length;
    }
    const isGone = error.refusal === '' ? error.denial() === null : error.refusal === STANDBY;
    return this.finder.isShared && isGone ? TAKEOVER_RETRY_MS : usualMs;
  }

  /** Requests a view. `isGuess`: a failure is expected and not reported. */
  private async call(
    address: string,
    method: Callable<object, ViewAnswer>,
    isGuess = false,
  ): Promise<ViewAnswer | null> {
    if (this.closed) return null;
    const options = { clusterId: this.clusterId, timeoutMs: Math.min(CALL_MS, this.timeoutMs) };
    const outcome = await new Promise<ViewAnswer | CallError>((resolve) => {
      this.finder.channelTo(address).unary(method, {}, options, resolve);
    });
    if (!(outcome instanceof CallError)) {
      this.denial = null;
      return outcome;
    }
    this.denial = outcome.denial() ?? this.denial;
    const foreign = this.foreignIn(outcome, address);
    if (isGuess) return null;
    if (foreign === null) this.note(address, outcome.reason);
    else this.problems.set(address, foreign);
    if (outcome.code === STANDBY) this.finder.onFailure(address, outcome);
    return null;
  }

  /** Returns the error if no address can be used: all reasons, and a hint for the first. */
  private unreachable(
    effect: string,
    addresses = this.finder.peers.map(({ address }) => address),
  ): KvsError {
    const causes: Cause[] = [];
    for (const address of addresses.length > 0 ? addresses : this.relays) {
      const problem = this.problems.get(address) ?? this.note(address, 'no answer');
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

/** Resolves to true if `work` has not ended after `ms`, and to false when it ends earlier. */
function isLaterThan(work: Promise<unknown>, ms: number): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = clock.setTimeout(() => resolve(true), ms);
    const end = (): void => {
      clock.clear(timer);
      resolve(false);
    };
    work.then(end, end);
  });
}
