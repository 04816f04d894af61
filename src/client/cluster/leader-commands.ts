import { Code } from '../../core/common/codes.js';
import type { Epoch } from '../../core/common/ids.js';
import { retryUntil } from '../../runtime/backoff.js';
import { clock, keepingAlive } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { Monitor, Wanted } from '../../transport/discovery/leader-finder.js';
import { CallError, STATUS } from '../../transport/grpc/call-error.js';
import type { Callable } from '../../transport/grpc/channel.js';
import {
  type GetStatusResponse,
  LeaderServiceService,
  type ListEpochsResponse,
  type ListLeadersResponse,
} from '../../wire/gen/kvs/v1/leader.js';
import { type Cause, standbyOf, standingBy } from '../causes.js';
import type { Contacts } from './contacts.js';
import type { FirstView } from './first-view.js';
import type { ClusterIdentity } from './identity.js';
import type { ViewCache } from './view-cache.js';

/** A command that is sent with less time left would fail with an unknown outcome, ms. */
const LEAST_MS = 200;
/** Interval at which a command without an answer looks for another view leader, ms. */
const LOOK_MS = 500;
/** Pause before a command is sent again while a standby may take over. */
const BACKOFF_MS = { least: 50, most: 100 } as const;
/** Time in which a process must accept a command, and what each silent attempt adds to it. */
const ACCEPT_MS = { first: 750, more: 500 } as const;

const NO_LEADER = 'the view leader does not answer';
const SEE_LOG = 'see the log of the view leader';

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

/** Sends the commands of operators to the active view leader. */
export class LeaderCommands {
  constructor(
    private readonly cache: ViewCache,
    private readonly contacts: Contacts,
    private readonly identity: ClusterIdentity,
    private readonly first: FirstView,
  ) {}

  async status(timeoutMs?: number): Promise<GetStatusResponse> {
    this.cache.assertOpen();
    if (this.first.checked === null && this.contacts.relays.length > 1) await this.first.attempt();
    return this.ask('getStatus', {}, { hint: SEE_LOG, isRead: true, timeoutMs });
  }

  /** Returns the recent epochs after this one, with their reasons. */
  listEpochs(after: Epoch): Promise<ListEpochsResponse> {
    return this.ask('listEpochs', { after }, { hint: SEE_LOG, isRead: true });
  }

  /** Returns the view leaders as the active one knows them, or else as a standby does. */
  listLeaders(): Promise<ListLeadersResponse> {
    const request = { id: '', address: '', zone: '', machine: '' };
    return this.ask('listLeaders', request, { hint: SEE_LOG, isRead: true, wanted: 'any' });
  }

  /** Sends a command to the active view leader, and waits for one during a takeover. */
  ask<M extends LeaderMethod>(
    name: M,
    request: RequestOf<M>,
    options: AskOptions,
  ): Promise<AnswerOf<M>> {
    const method = LeaderServiceService[name] as object as Callable<RequestOf<M>, AnswerOf<M>>;
    return keepingAlive(this.repeat(method, request, options));
  }

  private async repeat<Request, Answer>(
    method: Callable<Request, Answer>,
    request: Request,
    { hint, isRead = false, wanted = 'relayed', timeoutMs = this.contacts.timeoutMs }: AskOptions,
  ): Promise<Answer> {
    const { finder } = this.contacts;
    const deadline = clock.now() + timeoutMs;
    const leftMs = (): number => deadline - clock.now();
    let asked: string[] = [];
    let acceptMs: number = ACCEPT_MS.first;
    let again: string | null = null;
    const answered = await retryUntil(deadline - LEAST_MS, BACKOFF_MS, async () => {
      this.cache.assertOpen();
      // A standby is asked after half of the time at the latest.
      const address = again ?? (await finder.find(wanted, leftMs() / (wanted === 'any' ? 2 : 1)));
      this.cache.assertOpen();
      if (address === null) throw this.notFound();
      const answer = await this.send(address, method, request, { timeoutMs: leftMs(), acceptMs });
      if (!(answer instanceof CallError)) return answer;
      finder.onFailure(address, answer);
      const denial = answer.denial() ?? this.identity.foreignIn(answer, address);
      if (denial !== null) throw denial;
      if (answer.status === STATUS.FAILED_PRECONDITION) {
        throw KvsError.ofProcess(answer.errorCode, answer.details, hint, answer);
      }
      if (answer.status === STATUS.INVALID_ARGUMENT) {
        throw KvsError.ofCode(Code.Invalid, answer.reason);
      }
      const cause = this.contacts.note(address, answer);
      if (!isRead && answer.mayHaveEffect) throw unanswered(cause);
      const isRefused = answer.status === STATUS.RESOURCE_EXHAUSTED;
      asked = [address];
      // Two attempts without a probe between them reach two servers of a proxy that takes turns.
      again = answer.isSilent && again === null ? address : null;
      if (answer.isSilent) acceptMs += ACCEPT_MS.more;
      if (answer.isSilent || (finder.isShared && !isRefused)) return null;
      throw this.contacts.unreachable(NO_LEADER, asked);
    });
    if (answered === null) throw this.contacts.unreachable(NO_LEADER, asked);
    return answered;
  }

  /** Makes one call, and cancels it when another view leader has taken over. */
  private send<Request, Answer>(
    address: string,
    method: Callable<Request, Answer>,
    request: Request,
    times: { readonly timeoutMs: number; readonly acceptMs: number },
  ): Promise<Answer | CallError> {
    return new Promise((resolve) => {
      const { finder } = this.contacts;
      const { clusterId } = this.cache;
      let monitor: Monitor | undefined;
      const acceptedMs = clock.now() + times.acceptMs;
      const look = clock.setInterval(() => {
        if (this.cache.closed || clock.now() < acceptedMs) return;
        monitor ??= finder.monitor(address, () =>
          call.cancel('another view leader has taken over'),
        );
        if (finder.isShared) monitor.hurry();
      }, LOOK_MS);
      const done = (outcome: Answer | CallError): void => {
        clock.clear(look);
        monitor?.stop();
        resolve(outcome);
      };
      const call = finder.channelTo(address).unary(method, request, { clusterId, ...times }, done);
    });
  }

  /** Returns the error if no candidate leads to an active view leader. */
  private notFound(): KvsError {
    for (const { address, answer, failure } of this.contacts.finder.peers) {
      const foreign = failure === null ? null : this.identity.foreignIn(failure, address);
      if (foreign !== null) this.contacts.problems.set(address, foreign);
      else if (failure !== null) this.contacts.note(address, failure);
      else if (answer === null || answer.role === 'active') this.contacts.note(address);
      else if (answer.active !== '' && !answer.store?.problem)
        this.contacts.problems.set(address, standbyOf(address, answer.active));
      else this.contacts.problems.set(address, standingBy(answer.store?.problem ?? ''));
    }
    return this.contacts.unreachable(NO_LEADER);
  }
}

function unanswered({ what: why }: Cause): KvsError {
  const what = `the view leader did not answer (${why})`;
  const hint = 'a change may have taken effect, or may do so later: see `kvs-client status`';
  return KvsError.ofCode(Code.OutcomeUnknown, what, hint);
}
