import { CODES, Code } from '../../../core/common/codes.js';
import {
  type ConditionalWrite,
  ConditionKind,
  isRead,
  Operation,
  OperationKind,
  type Result,
} from '../../../core/common/operation.js';
import type { Key } from '../../../core/common/ids.js';
import {
  answerAt,
  type Change,
  type DeletedRange,
  type OrderedAnswer,
  type OrderedRequest,
  PLAIN_READ,
  type Revision,
  type Step,
} from '../../../core/common/ordered.js';
import { NO_CONTEXT } from '../../../core/common/session-context.js';
import { FIRST_ORDERED, keyIn } from '../../../core/view/namespace.js';
import { changesNamespace, kindOf } from '../../../core/view/validate-operation.js';
import { toBytes } from '../../checkers/history.js';
import type { OrderedHistory } from '../../checkers/ordered.js';
import type { OrderedCall } from '../../checkers/ordered-model.js';
import type { Prng } from '../../checkers/prng.js';
import { CLIENTS } from '../network.js';
import { answeredWithinMs } from '../settings.js';
import type { World } from '../world.js';
import { deletionOf } from '../../../core/records/range-lists.js';

/** A hashed key that is only written under the lock. */
const LOCKED_KEY = 'written under the lock';

export type Put = Extract<Step, { type: 'put' }>;

/** Sends requests to the ordered namespace as the client library does: again until answered. */
export class OrderedCaller {
  private readonly node: number;
  private readonly id: string;
  private sequence = 0;

  constructor(
    readonly world: World,
    readonly history: OrderedHistory,
    index: number,
    private readonly random: Prng,
  ) {
    this.node = CLIENTS + 400 + index;
    this.id = `ordered ${index}`.padEnd(16, '.');
  }

  get name(): string {
    return this.id.replace(/\.+$/, '');
  }

  /** Sends a request, and records its outcome in the history. */
  call(request: OrderedRequest, isCalm: boolean, done: (call: OrderedCall) => void): void {
    const { world, history } = this;
    const { clock } = world;
    const call = history.begin(this.name, request, clock.now);
    const forMs = this.patienceMs(isCalm);
    const onMore = ({ ordered }: Result): void => {
      // Each attempt of a read may see another state.
      if (ordered !== null && changesNamespace(request)) history.answeredAgain(call, ordered);
    };
    this.send(request, forMs, onMore, (result, sends) => {
      if (result?.code === Code.Ok && result.ordered !== null) {
        history.answered(call, result.ordered, result.more, clock.now);
      } else {
        const { code = Code.OutcomeUnknown } = result ?? {};
        history.refused(call, code, sends === 1 && CODES[code].noEffect, clock.now);
        if (isCalm && CODES[code].retryable) {
          history.violated('liveness', `${this.name}: ${request.type} was not answered in time`);
        }
      }
      done(call);
    });
  }

  /** Reads a key as clients of other namespaces do. `done` also gets to know failures. */
  get(key: Key, isCalm: boolean, done: () => void): void {
    const { world, history } = this;
    const { seen: floor } = history;
    const { attemptMs } = world.settings;
    const operation = this.operationOn(key, OperationKind.Get, null, attemptMs);
    this.repeat(operation, this.patienceMs(isCalm), ignore, (result) => {
      if (result?.code === Code.Ok) {
        const { found, value, version: modified, lineage } = result;
        const { created = 0, writes = 0, lease = 0 } = lineage ?? {};
        const version = found ? { key, value, modified, created, writes, lease } : null;
        history.got({ client: this.name, key, floor, version }, world.clock.now);
      }
      done();
    });
  }

  /** Writes a key as clients of other namespaces do. */
  set(key: Key, value: Uint8Array, isCalm: boolean, done: (call: OrderedCall) => void): void {
    const { world, history } = this;
    const { clock, settings } = world;
    const put: Step = { type: 'put', key, value, lease: 0 };
    const request: OrderedRequest = {
      type: 'transact',
      conditions: [],
      success: [put],
      failure: [],
    };
    const call = history.begin(this.name, request, clock.now);
    const operation = this.operationOn(key, OperationKind.Set, value, settings.attemptMs);
    const forMs = this.patienceMs(isCalm);
    const onMore = ({ version }: Result): void => history.answeredAgain(call, answerAt(version));
    this.repeat(operation, forMs, onMore, (result, sends) => {
      if (result?.code === Code.Ok) history.wrote(call, result.version, result.previous, clock.now);
      else {
        const { code = Code.OutcomeUnknown } = result ?? {};
        history.refused(call, code, sends === 1 && CODES[code].noEffect, clock.now);
      }
      done(call);
    });
  }

  /**
   * Writes hashed keys while the client has the lock. `others`: keys that are written with the
   * checked one, so that more logs vote. `done` gets the last answer.
   */
  setUnder(
    lock: { readonly key: Key; readonly token: Revision },
    others: readonly Key[],
    isCalm: boolean,
    done: (code: Code) => void,
  ): void {
    const { world, history, name: client } = this;
    const { token } = lock;
    const begun = { client, lock: lock.key, token, begunMs: world.clock.now, floor: history.seen };
    const { IfHeld, None } = ConditionKind;
    const value = toBytes(`${client} ${token}`);
    const writes = [
      { key: keyIn(FIRST_ORDERED, lock.key), value: null, condition: IfHeld, ifVersion: token },
      ...[LOCKED_KEY, ...others].map((key) => ({ key, value, condition: None, ifVersion: 0 })),
    ];
    const { attemptMs } = world.settings;
    const operation = this.operationOn(lock.key, OperationKind.SetR, null, attemptMs, null, writes);
    const onWritten = ({ version }: Result): void => history.locked.wrote({ ...begun, version });
    this.repeat(operation, this.patienceMs(isCalm), onWritten, (result) => {
      if (result?.code === Code.Ok) onWritten(result);
      done(result?.code ?? Code.OutcomeUnknown);
    });
  }

  /** Reads the key that is only written under the lock. */
  getLocked(isCalm: boolean, done: () => void): void {
    const { history, name, world } = this;
    const { attemptMs } = world.settings;
    const floor = history.locked.newest;
    const get = this.operationOn('', OperationKind.Get, null, attemptMs);
    const operation = Object.assign(get, { key: LOCKED_KEY });
    this.repeat(operation, this.patienceMs(isCalm), ignore, (result) => {
      if (result?.code === Code.Ok) history.locked.read(name, floor, result.version);
      done();
    });
  }

  /**
   * Sends a request again until it is answered, refused for good, or the time is over. `onMore`:
   * gets the answers to further attempts.
   */
  send(
    request: OrderedRequest,
    forMs: number,
    onMore: (result: Result) => void,
    done: (result: Result | null, sends: number) => void,
  ): void {
    const waitMs = request.type === 'changes' ? request.waitMs : 0;
    const attemptMs = this.world.settings.attemptMs + waitMs;
    this.repeat(
      this.operationOn('', kindOf(request), null, attemptMs, request),
      forMs,
      onMore,
      done,
    );
  }

  /**
   * Adds the keys of deleted ranges to the changes of a watch. `done` gets null if they could not
   * be read, and then also whether that was because of a compaction.
   */
  listDeleted(
    answer: OrderedAnswer,
    done: (answer: OrderedAnswer | null, isCompacted?: boolean) => void,
  ): void {
    const change = answer.changes.find(({ deleted }) => deleted !== undefined);
    if (change === undefined) {
      done({ ...answer, changes: answer.changes.filter(({ versions }) => versions.length > 0) });
      return;
    }
    const { revision, versions, previous = [], deleted = [] } = change;
    const [{ lease, ...range }, ...others] = deleted as [DeletedRange, ...DeletedRange[]];
    const options = { ...PLAIN_READ, revision: revision - 1 };
    const request = { type: 'read', range, options } as const;
    this.send(request, this.world.settings.attemptMs, ignore, (result) => {
      if (result?.code !== Code.Ok) {
        const isCompacted = result?.code === Code.Compacted;
        if (isCompacted) this.history.checkCompacted(this.name, revision - 1);
        done(null, isCompacted);
        return;
      }
      const former = result.ordered!.results[0]!.versions.filter(({ key, lease: own }) => {
        return own === (lease ?? own) && !versions.some((one) => one.key === key);
      });
      const listed: Change = {
        revision,
        versions: [...versions, ...former.map(({ key }) => deletionOf(key, revision))],
        previous: [...previous, ...former],
        ...(others.length > 0 && { deleted: others }),
      };
      const changes = answer.changes.map((one) => (one === change ? listed : one));
      this.listDeleted({ ...answer, changes }, done);
    });
  }

  private repeat(
    operation: Operation,
    forMs: number,
    onMore: (result: Result) => void,
    done: (result: Result | null, sends: number) => void,
  ): void {
    const { world, random, node } = this;
    const { clock } = world;
    const { timeoutMs: attemptMs } = operation;
    const untilMs = clock.now + forMs;
    let isOver = false;
    let sends = 0;
    let turn = 0;
    const finish = (result: Result | null): void => {
      isOver = true;
      world.trace.note('ordered', clock.now, node, result?.version ?? 0);
      done(result, sends);
    };
    const again = (result: Result | null): void => {
      if (clock.now < untilMs) attempt();
      else finish(result);
    };
    const attempt = (): void => {
      sends += 1;
      turn += 1;
      const own = turn;
      const next = (result: Result | null): void => {
        if (!isOver && turn === own) again(result);
      };
      world.operate(node, random.whole(1, world.hosts.length), operation, (result) => {
        if (isOver && result.code === Code.Ok) onMore(result);
        if (isOver) return;
        if (result.code === Code.Ok) finish(result);
        else if (turn !== own) return;
        else if (CODES[result.code].retryable)
          clock.after(random.between(1, 30), () => next(result));
        else finish(result);
      });
      clock.after(attemptMs * 1.2, () => next(null));
    };
    attempt();
  }

  /** Returns the time for which a call is repeated. A call after the last fault must succeed. */
  private patienceMs(isCalm: boolean): number {
    const { settings } = this.world;
    return isCalm ? answeredWithinMs(settings) : settings.attemptMs * 4;
  }

  private operationOn(
    key: Key,
    kind: OperationKind,
    value: Uint8Array | null,
    timeoutMs: number,
    ordered: OrderedRequest | null = null,
    writes: readonly ConditionalWrite[] | null = null,
  ): Operation {
    const { id, random, world } = this;
    const isWrite = !isRead(kind);
    if (isWrite) this.sequence += 1;
    const { sequence } = this;
    return Operation.of({
      kind,
      key: keyIn(FIRST_ORDERED, key),
      value,
      client: id,
      clientSequence: isWrite ? sequence : 0,
      resolvedBelow: isWrite ? Math.max(0, sequence - random.whole(0, 2)) : 0,
      firstEpoch: world.view.epoch,
      writes,
      timeoutMs,
      context: { ...NO_CONTEXT, epoch: world.view.epoch },
      ordered,
    });
  }
}

function ignore(): void {
  // The answers to further attempts of a read may differ.
}
