import type { HashedStore } from '../../../client/store/hashed-store.js';
import { Code, CODES } from '../../../core/common/codes.js';
import { bucketInPool } from '../../../core/view/key-location.js';
import type { BucketId, Key } from '../../../core/common/ids.js';
import { ConditionKind, Operation, type ReadSet, Result } from '../../../core/common/operation.js';
import { isRead, OperationKind } from '../../../core/common/operation-kinds.js';
import { plainKey } from '../../../core/view/namespace.js';
import { sleep } from '../../../runtime/clock.js';
import type { Call, CallOutcome, History } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { Application, refusalIn, type Route } from '../library/application.js';
import { CLIENTS } from '../network.js';
import type { World } from '../world.js';

/** The next operation of a client, without the fields that belong to its sending. */
export type Wish = Pick<
  Operation,
  'kind' | 'key' | 'value' | 'condition' | 'ifVersion' | 'writes'
> & {
  readonly reads?: ReadSet;
  /** Bucket of a scan. */
  readonly bucket?: BucketId;
  /** The keys that the page of a scan may have. Only checkers use them. */
  readonly covers?: readonly Key[];
  /** A scan reads backwards. */
  readonly isReverse?: boolean;
};

/** More keys than a run has. */
const SCAN_LIMIT = 1000;

/** The operations of a client, one after the other. Each yield returns the finished call. */
export type Script = Generator<Wish | 'think', void, Call | null>;

export interface ClientOptions {
  /** Returns the timeout of the next call, ms; undefined: the default of the library. */
  readonly timeoutMs: (random: Prng) => number | undefined;
  readonly namespace?: string;
  readonly route?: Route;
}

/** An application that follows its script, and records its calls. */
export class Client {
  idle = false;

  constructor(
    world: World,
    history: History,
    index: number,
    random: Prng,
    script: Script,
    { timeoutMs, namespace = 'default', route }: ClientOptions,
  ) {
    const application = new Application(world, CLIENTS + index, random.fork('process'), { route });
    application.run(async () => {
      const store = await application.open<HashedStore>(namespace);
      const recorder = new Recorder(world, history, store);
      for (let step = script.next(null); step.done !== true;) {
        const { value: wish } = step;
        if (wish === 'think') await sleep(random.between(0, 2) * world.settings.thinkMs);
        const call = wish === 'think' ? null : await recorder.call(index, wish, timeoutMs(random));
        step = script.next(call);
      }
      this.idle = true;
      await application.close();
    });
  }
}

/** Makes calls with the library, and records what that reports. The checkers take its word (D4). */
export class Recorder {
  constructor(
    private readonly world: World,
    private readonly history: History,
    private readonly store: HashedStore,
  ) {}

  /** `index`: the client in the history. */
  async call(index: number, wish: Wish, timeoutMs: number | undefined): Promise<Call> {
    const { history, world } = this;
    const { bucketsOf, clock, settings, trace } = world;
    const { covers, ...fields } = wish;
    const call = history.begin(index, Operation.of(fields), clock.now);
    call.keys = covers ?? call.keys;
    const result = await this.send(wish, timeoutMs).catch(refusalIn);
    if (wish.kind === OperationKind.ScanLog) {
      const buckets = bucketsOf.get(result.log) ?? [];
      call.keys = call.keys.filter((key) => buckets.includes(bucketInPool(key, settings.view)));
    }
    const outcome = outcomeOf(wish, result);
    history.finish(call, outcome, result, clock.now);
    trace.note(outcome, clock.now, index, result.version);
    return call;
  }

  private async send(wish: Wish, timeoutMs: number | undefined): Promise<Result> {
    const { store } = this;
    const { kind, key, value, writes, reads, bucket = 0, isReverse = false } = wish;
    if (writes !== null) {
      const list = writes.map((one) => {
        return { key: plainKey(one.key), value: one.value, ...conditionIn(one) };
      });
      const { version } = await store.setr(list, { timeoutMs });
      return Result.of({ code: Code.Ok, version });
    }
    const limit = kind === OperationKind.ScanLog ? SCAN_LIMIT : 0;
    const parts = { ...conditionIn(wish), ...(reads && { reads }), bucket, isReverse, limit };
    return store.ask(kind, key, value, { ...parts, timeoutMs }, (result) => result);
  }
}

function conditionIn({ condition, ifVersion }: Pick<Wish, 'condition' | 'ifVersion'>): object {
  if (condition === ConditionKind.IfAbsent) return { ifAbsent: true };
  if (condition === ConditionKind.IfNotNegative) return { ifNotNegative: true };
  return condition === ConditionKind.IfVersion ? { ifVersion } : {};
}

function outcomeOf({ kind }: Wish, { code }: Result): CallOutcome {
  if (code === Code.Ok) return 'ok';
  if (code === Code.ConditionNotMet) return 'refused';
  return isRead(kind) || CODES[code].noEffect ? 'nothing' : 'unknown';
}
