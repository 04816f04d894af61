import type { Logger } from 'pino';

import type { ErrorCode } from '../runtime/error-code.js';
import type { ViewUpdate, LeaderMessage } from '../core/protocol/messages.js';
import { TOO_EARLY, VIEW_LOST } from '../core/view-leader/founding-guard.js';
import { ADDRESS_REFUSED, ENDING_REFUSALS, NOT_LEADER } from '../core/view-leader/registration.js';
import type { View } from '../core/view/view.js';
import { backoffMs } from '../runtime/backoff.js';
import { LoggedProblem } from '../runtime/logged-problem.js';
import { leaderCommand } from '../transport/address.js';
import { LeaderFinder, type Monitor } from '../transport/discovery/leader-finder.js';
import { unavailableError } from '../transport/grpc-errors.js';
import { CallError, STANDBY, STATUS } from '../transport/grpc/call-error.js';
import type { Call, Cancellable, Channel } from '../transport/grpc/channel.js';
import { GrpcJsChannel } from '../transport/grpc/grpc-js-channel.js';
import type { ServiceError } from '../transport/grpc/handlers.js';
import type { Credentials } from '../transport/security/credentials.js';
import { leaderMessageToWire } from '../wire/convert-leader.js';
import { required, WireError } from '../wire/binary.js';
import { viewFromWire, viewToWire, viewUpdateFromWire } from '../wire/convert-view.js';
import {
  type HeartbeatRequest,
  type HeartbeatResponse,
  LeaderServiceService,
  type RegisterRequest,
  type RegisterResponse,
} from '../wire/gen/kvs/v1/leader.js';
import { notLeaderText } from './leader-relay.js';

/** Time without an answer after which registration is retried, ms. It doubles up to `most`. */
const CALL_MS = { least: 300, most: 2000 } as const;
/**
 * Minimum time to wait for the answer to a registration, in ms per server of the cluster, because
 * all servers may register at once.
 */
const CALL_PER_SERVER_MS = 5;
/** Deadline of a registration, ms. Its answer may wait for two writes to a slow view store. */
const REGISTER_MS = 15_000;
const NO_ANSWER = new CallError(STATUS.DEADLINE_EXCEEDED, 'no answer in time');
const PING_MS = 1000;
const RETRY_MS = 200;
/**
 * Pause between attempts to register while a standby view leader may take over, ms; at least 1 ms
 * per server in the cluster.
 */
const TAKEOVER_RETRY_MS = 25;
/**
 * Interval at which the server checks the view leader's health if there are standbys, ms. After two
 * intervals without an answer, the server looks for a new active view leader.
 */
const CHECK_MS = 250;
const RETRY_CAP_MS = 2000;
/**
 * Longest pause between a cluster member's attempts to register, ms: `perServer` times the number
 * of servers, but at least `least`. The pause is short, because a view leader that has lost its
 * stored view creates a new cluster unless a member of the old one registers in time.
 */
const MEMBER_RETRY_MS = { least: 250, perServer: 30 } as const;
/** Code for an error that carries no refusal code. */
const UNNAMED = 'REFUSED';
const RECOVERING: ErrorCode = 'RECOVERING';
/**
 * The server logs a warning once the view leader has been unreachable for this time, ms. A normal
 * restart of the view leader takes less.
 */
const WARN_MS = 10_000;

/** What a server reports about itself when it registers. `view`: its newest durable view. */
export type Description = Omit<RegisterRequest, 'epoch' | 'viewAtMs' | 'view' | 'isFirst'> & {
  readonly view: View | null;
};

/** The view leader's answer to a registration. */
export interface Registration {
  readonly ordinal: number;
  readonly clusterId: string;
  readonly heartbeatIntervalMs: number;
  readonly view: View;
}

/** The view leader refuses this server for a reason that does not go away by waiting. */
export class RegistrationRefused extends Error {
  readonly exitCode = 1;
  constructor(
    readonly code: ErrorCode,
    message: string,
  ) {
    super(message);
  }
}

/**
 * The server's connection to the view leader: a registration, then one heartbeat stream, repeated
 * as long as the process lives. Losing the view leader is not an error (V3). The server moves to a
 * standby as soon as that has taken over (H1).
 */
export class LeaderLink {
  private readonly finder: LeaderFinder;
  /** The view leader that was found last; '' before the first. */
  private address = '';
  private monitor: Monitor | null = null;
  /**
   * The cluster id that a view leader must have. It is '' while no heartbeat stream is open, which
   * accepts any view leader, because one that is recovering a lost view (`--recover`) does not know
   * the id yet.
   */
  private clusterId = '';
  private stream: Call<HeartbeatRequest> | null = null;
  /**
   * Open calls of clients that this server has forwarded to the view leader. They are cancelled
   * when a standby takes over (H1).
   */
  readonly relayed = new Set<Cancellable>();
  private closed = false;
  /** True once this process has registered. */
  registered = false;
  private waiting: NodeJS.Timeout | undefined;
  /** Number of the current attempt to register. `attemptMs` is its start time, monotonic ms. */
  private attempt = 0;
  private attemptMs = -Infinity;
  /** Registrations in flight. A later attempt does not cancel them, and the first success wins. */
  private readonly calls = new Set<Cancellable>();
  /** Logs when this server cannot register with the view leader, and when that problem is over. */
  private readonly absence: LoggedProblem;
  /** Number of servers in the view of this server; 0 if it is new. */
  private members = 0;
  /**
   * True after a view leader has reported that it lost its stored view. This server then sends its
   * own copy with each registration, so that the view leader can recover the view.
   */
  private isViewWanted = false;
  /** Closes the heartbeat stream, if there is one, and registers again. */
  registerAgain: (why: string) => void = () => undefined;
  /** Why this server is not registered; '' if it is. */
  problem = 'it has not answered yet';

  constructor(
    private readonly addresses: readonly string[],
    private readonly credentials: Credentials,
    /** Returns the server's current description. Called for each attempt. */
    private readonly describe: () => Description,
    private readonly log: Logger,
    private readonly onRegistered: (registration: Registration) => void,
    private readonly onUpdate: (update: ViewUpdate) => void,
    private readonly onRefused: (refusal: RegistrationRefused) => void,
  ) {
    this.absence = new LoggedProblem(log);
    let id: string | undefined;
    this.finder = new LeaderFinder({
      addresses,
      credentials,
      Channel: GrpcJsChannel,
      pingMs: PING_MS,
      clusterId: () => this.clusterId,
      followsHints: true,
      checkMs: CHECK_MS,
      leastPauseMs: () => this.members / 2,
      serverId: () => (id ??= describe().id),
    });
  }

  /**
   * The channel for forwarding calls to the view leader; if there is none, the error with which to
   * refuse them.
   */
  get leader(): Channel | Partial<ServiceError> {
    const { finder, address, stream, monitor } = this;
    if (finder.isShared && (stream === null || monitor?.isSilent === true)) {
      return unavailableError(STANDBY, 'this server waits for a standby view leader to take over');
    }
    if (address !== '' && !this.closed) return finder.channelTo(address);
    return unavailableError('UNAVAILABLE', `view leader: ${this.problem}`);
  }

  /** Starts registering, until `close`. */
  start(): void {
    this.connect(0);
  }

  /**
   * Registers again at once. Call when the network is back, because the messages of the last
   * attempt may be lost.
   */
  retry(): void {
    const now = performance.now();
    if (this.closed || this.stream !== null || now - this.attemptMs < RETRY_MS) return;
    this.finder.reconnect();
    this.connect(0);
  }

  /**
   * Sends a message to the view leader. Without a heartbeat stream the message is dropped, which is
   * safe because the server repeats its messages.
   */
  send(message: LeaderMessage): void {
    this.stream?.write(leaderMessageToWire(message));
  }

  close(): void {
    this.closed = true;
    this.endAttempts();
    this.stream?.cancel();
    this.finder.close();
  }

  /** Schedules `step` after `ms`, instead of any step that was scheduled before. */
  private after(ms: number, step: () => void): void {
    clearTimeout(this.waiting);
    this.waiting = setTimeout(step, ms);
  }

  private endAttempts(): void {
    clearTimeout(this.waiting);
    this.attempt += 1;
    const open = [...this.calls];
    this.calls.clear();
    for (const call of open) call.cancel();
  }

  private connect(failures: number): void {
    if (this.closed) return;
    clearTimeout(this.waiting);
    this.attempt += 1;
    this.attemptMs = performance.now();
    void this.register(this.attempt, failures);
  }

  private async register(attempt: number, failures: number): Promise<void> {
    const { finder } = this;
    const address = await finder.find('active', CALL_MS.most);
    if (this.closed || attempt !== this.attempt) return;
    const { view, ...own } = this.describe();
    const known = view !== null && view.epoch > 0 ? view : null;
    this.members = known?.members.size ?? 0;
    if (address === null) {
      this.onFailure(this.whyNotFound(), failures);
      return;
    }
    this.address = address;
    const channel = finder.channelTo(address);
    const request: RegisterRequest = {
      ...own,
      isFirst: !this.registered,
      epoch: known?.epoch ?? 0,
      viewAtMs: known?.atMs,
      view: known !== null && this.isViewWanted ? viewToWire(known) : undefined,
    };
    const usualMs = Math.min(CALL_MS.most, CALL_MS.least * 2 ** Math.min(failures, 8));
    const callMs = Math.max(usualMs, CALL_PER_SERVER_MS * this.members);
    let isLate = false;
    const fail = (error: CallError): void => {
      finder.onFailure(address, error);
      this.onFailure(error, failures);
    };
    this.after(callMs, () => {
      isLate = true;
      fail(NO_ANSWER);
    });
    const options = { timeoutMs: REGISTER_MS };
    const call = channel.unary(LeaderServiceService.register, request, options, (outcome) => {
      if (!this.calls.delete(call)) return;
      if (!(outcome instanceof CallError)) {
        this.endAttempts();
        this.address = address;
        this.onResponse(channel, outcome, known, failures);
        return;
      }
      this.isViewWanted ||= outcome.refusal === RECOVERING;
      if (isFinal(outcome) || (!isLate && attempt === this.attempt)) fail(outcome);
    });
    this.calls.add(call);
  }

  private whyNotFound(): CallError {
    const { peers, isShared } = this.finder;
    // If all `--leader` addresses are storage servers, the option is wrong: at least one must be a
    // view leader.
    if (peers.length > 0 && peers.every(({ answer }) => answer?.relayed === true)) {
      const why = notLeaderText(peers[0]!.answer!.active);
      return new CallError(STATUS.FAILED_PRECONDITION, why, NOT_LEADER);
    }
    const [first] = peers;
    if (first?.failure && peers.every(({ failure }) => failure?.refusal === NOT_LEADER)) {
      return first.failure;
    }
    const reasons = peers.map(({ answer, failure }) => {
      if (failure !== null) return failure.reason;
      if (answer === null || answer.role === 'active') return 'no answer in time';
      const problem = answer.store?.problem ?? '';
      return problem === '' ? 'no standby has taken over yet' : `no standby takes over: ${problem}`;
    });
    const details = [...new Set(reasons)].join('; ') || 'its name was not resolved in time';
    return isShared
      ? new CallError(STATUS.UNAVAILABLE, details, STANDBY)
      : new CallError(STATUS.UNKNOWN, details);
  }

  private onFailure(error: CallError, failures: number): void {
    const code = error.refusal || UNNAMED;
    if (isFinal(error) && (!this.registered || ENDING_REFUSALS.includes(code))) {
      this.endAttempts();
      this.onRefused(new RegistrationRefused(error.errorCode, error.details));
      return;
    }
    // `isOther`: the refusal may come from the view leader of another cluster, which now has this
    // address. This server then keeps serving with its last view (V3).
    const isOther = code === VIEW_LOST ? this.members > 0 : isFinal(error) && code !== NOT_LEADER;
    const { absence } = this;
    if (isOther) {
      absence.report(
        'error',
        `refused by the view leader, continuing to serve without it: ${error.details}`,
      );
    }
    this.problem = error.reason;
    if (code === ADDRESS_REFUSED) {
      // The view leader could not verify our address. The first such refusal is not logged, because
      // this machine may just have been busy.
      if (failures > 0)
        absence.report(
          'error',
          `not registered with the view leader, trying again: ${error.details}`,
        );
    } else if (code !== TOO_EARLY) {
      const what = `waiting for the view leader at ${this.addresses.join(', ')}: ${this.problem}`;
      const effect = this.members > 0 ? '; until it is back, no server can fail over or join' : '';
      const hint =
        code === UNNAMED && !this.registered ? listenHint(this.addresses, this.credentials) : '';
      absence.report('info', what + hint);
      absence.report('warn', what + effect + hint, WARN_MS);
    }
    const isGone = error.status === STATUS.UNAVAILABLE || error.status === STATUS.DEADLINE_EXCEEDED;
    const isTakeover = this.finder.isShared && isGone && (code === STANDBY || code === UNNAMED);
    const usualMs = code === TOO_EARLY ? RETRY_MS : mostPauseMs(this.members);
    const backoff = { least: RETRY_MS, most: isTakeover ? this.takeoverRetryMs : usualMs };
    this.after(backoffMs(failures, backoff), () => this.connect(failures + 1));
  }

  private get takeoverRetryMs(): number {
    return Math.max(TAKEOVER_RETRY_MS, this.members);
  }

  /** Handles a successful registration. `known` is our view, used if the response has none. */
  private onResponse(
    channel: Channel,
    response: RegisterResponse,
    known: View | null,
    failures: number,
  ): void {
    const { ordinal, clusterId, heartbeatIntervalMs } = response;
    let view: View;
    try {
      view = response.view ? viewFromWire(response.view) : required(known ?? undefined, 'view');
    } catch (error) {
      this.onFailure(new CallError(STATUS.UNKNOWN, invalid(error)), failures);
      return;
    }
    this.absence.resolve(`registered with the view leader at ${this.address}`);
    this.registered = true;
    this.isViewWanted = false;
    this.members = view.members.size;
    this.problem = '';
    this.onRegistered({ ordinal, clusterId, heartbeatIntervalMs, view });
    this.beat(channel, clusterId);
  }

  private beat(channel: Channel, clusterId: string): void {
    let ended = false;
    const again = (why: string): void => {
      if (ended || this.closed) return;
      ended = true;
      this.stream = null;
      this.clusterId = '';
      this.monitor?.stop();
      this.problem = why;
      this.absence.report('info', `lost the view leader at ${this.address}: ${why}`);
      stream.cancel();
      const pauseMs = this.finder.isShared ? this.takeoverRetryMs : RETRY_MS;
      this.after(pauseMs, () => this.connect(0));
    };
    const onMessage = (response: HeartbeatResponse): void => {
      if (ended) return;
      const { message } = response;
      if (message?.$case === 'notice') this.log.warn(message.value.message);
      if (message?.$case === 'refused') again(message.value.message);
      if (message?.$case !== 'update') return;
      let update: ViewUpdate;
      try {
        update = viewUpdateFromWire(message.value);
      } catch (error) {
        again(invalid(error));
        return;
      }
      this.onUpdate(update);
    };
    const onEnd = (error: CallError | null): void => {
      const hasLeft = error === null || error.refusal === STANDBY;
      again(hasLeft ? 'it was stopped, or has given up its role' : error.reason);
    };
    const stream = channel.stream(
      LeaderServiceService.heartbeat,
      { clusterId },
      { onMessage, onEnd },
    );
    this.stream = stream;
    this.registerAgain = again;
    this.clusterId = clusterId;
    this.monitor = this.finder.monitor(this.address, () => {
      const why = 'another view leader has taken over';
      for (const call of this.relayed) call.cancel(why);
      again(why);
    });
  }
}

/** Returns a hint for an unreachable view leader, which may be running without `--listen`. */
function listenHint([address = '']: readonly string[], { name }: Credentials): string {
  const start = leaderCommand(address, name !== '');
  return (
    '; correct --leader, or start the view leader on that address (by default it listens only ' +
    `on 127.0.0.1): ${start}`
  );
}

/** Returns the longest pause between two attempts to register. */
function mostPauseMs(members: number): number {
  if (members === 0) return RETRY_CAP_MS;
  const { least, perServer } = MEMBER_RETRY_MS;
  return Math.min(RETRY_CAP_MS, Math.max(least, members * perServer));
}

/** True for a permanent refusal, which a retry cannot fix. */
function isFinal({ status, refusal }: CallError): boolean {
  if (refusal === NOT_LEADER) return true;
  return status === STATUS.FAILED_PRECONDITION || status === STATUS.INVALID_ARGUMENT;
}

/** Returns the message for a WireError, and rethrows all other errors. */
function invalid(error: unknown): string {
  if (!(error instanceof WireError)) throw error;
  return `the view leader sent an invalid cluster configuration (view): ${error.message}`;
}
