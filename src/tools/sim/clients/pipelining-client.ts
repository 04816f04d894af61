import { Code } from '../../../core/common/codes.js';
import type { Key } from '../../../core/common/ids.js';
import {
  ConditionKind,
  isRecordedAbort,
  Operation,
  OperationKind,
} from '../../../core/common/operation.js';
import { type Call, type History, toBytes, type Violation } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { CLIENTS } from '../network.js';
import type { World } from '../world.js';
import type { Playground } from './workload.js';

const NODE = CLIENTS + 320;
/** The calls of a burst are this client and the next ones of the history. */
const FIRST_INDEX = 50;
const ID = 'pipelining......';
const WRITES = 3;
const ATTEMPTS = 12;

/**
 * A client that sends several writes of a key and a get at once, each to any server. Each attempt
 * names the last earlier write that has not ended. Their versions must show the order of the calls
 * (D8). The other checkers judge the calls, too.
 */
export class PipeliningClient {
  private sequence = 0;

  constructor(
    private readonly world: World,
    private readonly history: History,
    private readonly random: Prng,
    private readonly play: Playground,
    private readonly violations: Violation[],
  ) {}

  begin(): void {
    const { clock, settings } = this.world;
    clock.after(this.random.between(50, 400), () => {
      if (clock.now < settings.chaosMs) this.burst(this.random.pick(this.play.keys));
    });
  }

  private burst(key: Key): void {
    const { history, world } = this;
    const resolvedBelow = this.sequence + 1;
    const writes = Array.from({ length: WRITES }, () => this.write(key));
    const calls = [...writes, { kind: OperationKind.Get, key }].map((fields, at) => {
      const own = {
        client: ID,
        resolvedBelow,
        firstEpoch: world.view.epoch,
        timeoutMs: world.settings.attemptMs,
      };
      return history.begin(FIRST_INDEX + at, Operation.of({ ...fields, ...own }), world.clock.now);
    });
    for (const call of calls) this.attempt(call, calls);
  }

  /** Returns a set, or a `setr` that also writes another key. */
  private write(key: Key): Pick<Operation, 'kind' | 'key'> & Partial<Operation> {
    const { random, play } = this;
    const clientSequence = ++this.sequence;
    const unique = (): Uint8Array => toBytes(play.values.unique('p'));
    if (random.chance(0.7))
      return { kind: OperationKind.Set, key, value: unique(), clientSequence };
    const keys = Array.from(new Set([random.pick(play.keys), key]));
    const writes = keys.map((one) => {
      return { key: one, value: unique(), condition: ConditionKind.None, ifVersion: 0 };
    });
    return { kind: OperationKind.SetR, key: keys[0]!, writes, clientSequence };
  }

  private attempt(call: Call, calls: readonly Call[]): void {
    const { world, random } = this;
    const before = calls.slice(0, calls.indexOf(call)).findLast(isOpen);
    const after = before === undefined ? null : [before.operation.clientSequence];
    const operation = Operation.of(Object.assign({}, call.operation, { after }));
    const sends = ++call.sends;
    const again = (): void => {
      if (!isOpen(call) || call.sends > sends) return;
      if (sends < ATTEMPTS) this.attempt(call, calls);
      else this.finish(call, calls, call.isRead ? 'nothing' : 'unknown', null);
    };
    world.operate(NODE, random.whole(1, world.hosts.length), operation, (result) => {
      if (!isOpen(call)) return;
      if (result.code === Code.Ok) this.finish(call, calls, 'ok', result);
      else if (isRecordedAbort(operation, result.code)) this.finish(call, calls, 'nothing', result);
      else world.clock.after(random.between(1, 60), again);
    });
    world.clock.after(world.settings.attemptMs, again);
  }

  private finish(
    call: Call,
    calls: readonly Call[],
    outcome: Parameters<History['finish']>[1],
    result: Call['result'],
  ): void {
    this.history.finish(call, outcome, result, this.world.clock.now);
    ended.add(call);
    if (calls.some(isOpen)) return;
    this.judge(calls);
    this.begin();
  }

  private judge(calls: readonly Call[]): void {
    let last: Call | undefined;
    for (const call of calls) {
      // Another client may have deleted the key.
      if (call.outcome !== 'ok' || (call.isRead && !call.result!.found)) continue;
      if (last !== undefined && call.result!.version < last.result!.version) {
        const what = `${call.describe()} took effect before the earlier call ${last.describe()}`;
        this.violations.push({ promise: 'D8', what, keys: call.keys });
      }
      last = call;
    }
  }
}

/** The history shows no end for a call whose outcome is unknown. */
const ended = new WeakSet<Call>();

function isOpen(call: Call): boolean {
  return !ended.has(call);
}
