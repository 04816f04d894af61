import { Code } from '../../../core/common/codes.js';
import type { Key, Ordinal } from '../../../core/common/ids.js';
import { isWrite, Operation, refused, type Result } from '../../../core/common/operation.js';
import type { View } from '../../../core/view/view.js';
import type { Prng } from '../../checkers/prng.js';
import type { LeaderProcess } from '../leader-process.js';
import type { Node } from '../network.js';
import type { World } from '../world.js';
import { type KeyValues, leaderFor } from './services.js';

/** Share of the operations that go to the server which last served their key. */
const STICKY = 0.6;

/**
 * A gateway on the client's machine that sends each attempt to any server, as a message that may be
 * lost or overtaken. It gives up early, and the attempt may still take effect. So servers get the
 * late copies and misdirected requests that a client with a fresh view and TCP rarely causes.
 */
export class Balancer implements KeyValues {
  private readonly served = new Map<Key, Ordinal>();

  constructor(
    private readonly world: World,
    private readonly node: Node,
    private readonly random: Prng,
  ) {}

  view(): View | null {
    const { running } = this.world;
    const view = running.length === 0 ? null : this.random.pick(running).machine.view;
    return view?.epoch === 0 ? null : view;
  }

  leader(): LeaderProcess | null {
    return leaderFor(this.world, this.node);
  }

  submit(operation: Operation, answer: (result: Result) => void): void {
    const { world, random, served, node } = this;
    const { key, ordered } = operation;
    const waitMs = ordered !== null && 'waitMs' in ordered ? ordered.waitMs : 0;
    const timeoutMs = Math.min(operation.timeoutMs, world.settings.attemptMs + waitMs);
    // Clients without the library know no epoch and acknowledge no results.
    const plain = random.chance(0.5) && { bucketEpoch: 0, resolvedBelow: 0 };
    const last = random.chance(STICKY) ? served.get(key) : undefined;
    const to = last ?? random.pick(world.hosts).disk.ordinal;
    let isOpen = true;
    const end = (result: Result): void => {
      if (!isOpen) return;
      isOpen = false;
      if (result.code === Code.Ok && result.server > 0) served.set(key, result.server);
      else served.delete(key);
      answer(result);
    };
    world.operate(node, to, Operation.of({ ...operation, timeoutMs, ...plain }), end);
    const silence = isWrite(operation) ? Code.OutcomeUnknown : Code.Unavailable;
    world.clock.after(timeoutMs * 1.1, () => end(refused(silence, `server ${to} is silent`)));
  }
}
