import type { Prng } from '../../checkers/prng.js';
import type { Key, Ordinal } from '../../../core/common/ids.js';
import { Operation, stamped } from '../../../core/common/operation.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import { type Context, NO_CONTEXT, STEPS } from '../../../core/common/session-context.js';
import { including } from '../../../core/common/version-vector.js';
import type { CausalRecord } from '../../../core/protocol/causal-record.js';
import { keyIn, plainKey } from '../../../core/view/namespace.js';
import { isGivenUp } from '../../../core/view/view.js';
import { FORGER_NODE } from '../network.js';
import type { World } from '../world.js';
import { CAUSAL_NAMESPACE } from './causal-client.js';

const KEY: Key = 'forged';
const EVERY_MS = 200;
/** Lies in the year 2090 as a clock, and above all numbers and epochs of a run. */
const NUMBER = 3_800_000_000_000 * STEPS;
const EPOCH = 1_000_000;
/** No wall clock of a run is ahead by exactly this time, ms. */
const AHEAD_MS = 7 * 3_600_000 + 1234;

/**
 * A client that changes one field of the contexts that it receives, and keeps their proofs. It also
 * sends the answers to forged reads back, in case a server has signed them. No forged field may be
 * stored (S2).
 */
export class ContextForger {
  private readonly node = FORGER_NODE;
  private context: Context = NO_CONTEXT;
  private readonly clocks = new Set<number>();

  constructor(
    private readonly world: World,
    private readonly random: Prng,
    private readonly over: () => boolean,
  ) {
    this.next();
  }

  /** Call when a server logs a write that it has accepted. */
  took({ key, past, epoch, clock }: CausalRecord): void {
    const { view, watch, clock: time } = this.world;
    const isForged = ([server, number]: [Ordinal, number]): boolean =>
      number >= NUMBER && !isGivenUp(view, server);
    // A server whose own clock is ahead cannot know that the forged one is.
    const isAhead = this.clocks.has(clock) && !time.wasWallWrong;
    if (!Array.from(past).some(isForged) && epoch < EPOCH && !isAhead) return;
    const what = `a forged context or clock was stored with ${plainKey(key)}`;
    watch.violations.push({ promise: 'S2', what, keys: [] });
  }

  private next(): void {
    if (this.over()) return;
    const { world, random } = this;
    const { Get, Set } = OperationKind;
    const to = random.whole(1, world.hosts.length);
    const ahead = Math.floor((world.wallMs + AHEAD_MS) * STEPS);
    const { context } = this;
    const seen = including(context.seen, random.whole(1, world.hosts.length), NUMBER);
    const proof = { server: to, tag: 0, ...context.proof, epoch: EPOCH };
    const sent = random.pick<Context>([
      context,
      NO_CONTEXT,
      { ...context, seen },
      { ...context, epoch: EPOCH },
      { ...context, epoch: EPOCH, proof },
      { ...context, clock: ahead - 1 },
    ]);
    const clock = random.chance(0.2) || sent.clock === ahead - 1 ? ahead : 0;
    this.clocks.add(ahead);
    const kind = random.pick([Get, Set, Set]);
    const value = kind === Set ? new Uint8Array(1) : null;
    const key = keyIn(CAUSAL_NAMESPACE, KEY);
    const plain = Operation.of({ kind, key, value, timeoutMs: 500, context: sent });
    const stamp = kind === Set && clock > 0 ? { clock, isFirm: random.chance(0.5) } : null;
    world.operate(this.node, to, stamped(plain, stamp), (result) => {
      this.context = result.context ?? this.context;
    });
    world.clock.after(EVERY_MS, () => this.next());
  }
}
