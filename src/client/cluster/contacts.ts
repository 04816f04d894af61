import { type CallError, NO_ANSWER } from '../../transport/grpc/call-error.js';
import { Code } from '../../core/common/codes.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { LeaderFinder } from '../../transport/discovery/leader-finder.js';
import { type Cause, causeOf } from '../causes.js';

/** The addresses that the user gave, the connections to them, and why they cannot be used. */
export class Contacts {
  /** Why the last call to each address failed. */
  readonly problems = new Map<string, Cause | KvsError>();
  /** The refusal of an unknown or incompatible client, which waiting does not change. */
  denial: KvsError | null = null;

  constructor(
    /** View leaders, or servers, which have a view even while the view leader is down. */
    readonly leaders: readonly string[],
    readonly gateways: readonly string[],
    readonly finder: LeaderFinder,
    /** The default timeout of the client. */
    readonly timeoutMs: number,
    private readonly hasTls: boolean,
  ) {}

  /** Addresses that serve operator commands: view leaders, and servers that forward them. */
  get relays(): readonly string[] {
    return [...this.leaders, ...this.gateways];
  }

  /** Records why a call to the address failed. Without `error`, it got no answer. */
  note(address: string, error?: CallError): Cause {
    const { reason = NO_ANSWER, refusal } = error ?? {};
    const isRelayed = refusal === 'UNAVAILABLE' || refusal === 'OUTCOME_UNKNOWN';
    const cause = causeOf(reason, this.finder.nameOf(address), this.hasTls, isRelayed);
    this.problems.set(address, cause);
    return cause;
  }

  /** Returns the error if no address can be used: all reasons, and a hint for the first. */
  unreachable(
    effect: string,
    addresses = this.finder.peers.map(({ address }) => address),
  ): KvsError {
    const causes: Cause[] = [];
    for (const address of addresses.length > 0 ? addresses : this.relays) {
      const problem = this.problems.get(address) ?? this.note(address);
      if (problem instanceof KvsError) return problem;
      causes.push(problem);
    }
    const what = Array.from(new Set(causes.map((cause) => cause.what))).join('; ');
    const hint = causes.find((cause) => cause.hint !== '')?.hint;
    return KvsError.ofCode(Code.Unavailable, `${effect}: ${what}`, hint);
  }
}
