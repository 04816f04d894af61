import type { OrderedStore } from '../../../client/ordered/ordered-store.js';
import type { HashedStore } from '../../../client/store/hashed-store.js';
import { CODES, Code } from '../../../core/common/codes.js';
import type { Key } from '../../../core/common/ids.js';
import type { Operation, Result } from '../../../core/common/operation.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import {
  answerAt,
  type OrderedAnswer,
  type OrderedRequest,
  type Revision,
  type Step,
} from '../../../core/common/ordered.js';
import { changesNamespace } from '../../../core/view/validate-operation.js';
import { toBytes, toText } from '../../checkers/history.js';
import type { OrderedHistory } from '../../checkers/ordered.js';
import type { OrderedCall } from '../../checkers/ordered-model.js';
import type { Prng } from '../../checkers/prng.js';
import { Application, calmTimeoutMs, isUnanswered, refusalIn } from '../library/application.js';
import { ORDERED_CLIENTS } from '../network.js';
import type { World } from '../world.js';

export const ORDERED_NAMESPACE = 'ordered';
/** A hashed key that is only written under the lock. */
const LOCKED_KEY = 'written under the lock';

export type Put = Extract<Step, { type: 'put' }>;

/** An application that uses the ordered namespace, and records its calls in the history. */
export class OrderedCaller {
  readonly application: Application;
  readonly name: string;
  /** The first answer of a server to each write, by its number. */
  private readonly answers = new Map<number, OrderedAnswer>();
  /** For each value that was sent under a lock: called when a server has committed it. */
  private readonly locked = new Map<string | null, (result: Result) => void>();

  constructor(
    readonly world: World,
    readonly history: OrderedHistory,
    index: number,
    random: Prng,
  ) {
    this.name = `ordered ${index}`;
    this.application = new Application(world, ORDERED_CLIENTS + index, random);
    world.onAnswer.set(this.application.node, (...answered) => this.onAnswer(...answered));
  }

  run(work: (store: OrderedStore) => Promise<void>): void {
    const { application } = this;
    application.run(async () => work(await application.open(ORDERED_NAMESPACE)));
  }

  /** A call after the last fault must succeed. */
  timeoutMs(isCalm: boolean): number {
    return isCalm ? calmTimeoutMs(this.world) : this.world.settings.attemptMs * 4;
  }

  /** Sends a request that the history does not get. */
  send(request: OrderedRequest, timeoutMs: number, done: (result: Result) => void): void {
    this.run(async (store) => done(await store.ask(request, { timeoutMs }).catch(refusalIn)));
  }

  call(request: OrderedRequest, isCalm: boolean, done: (call: OrderedCall) => void): void {
    const timeoutMs = this.timeoutMs(isCalm);
    this.run(async (store) => {
      const call = this.history.begin(this.name, request, this.world.clock.now);
      const result = await store.ask(request, { timeoutMs }).catch(refusalIn);
      this.record(call, result);
      if (isCalm && isUnanswered(this.world, result, call.endedMs - call.begunMs)) {
        const what = `${request.type} was not answered in time: ${result.detail}`;
        this.history.violated('liveness', `${this.name}: ${what}`);
      }
      done(call);
    });
  }

  /** From now on the history gets the requests that the library makes by itself. */
  recordAll(): Promise<void> {
    const { history, world } = this;
    return this.application.observe(({ ordered: request }) => {
      if (request === null || request.type === 'changes') {
        return ({ ordered }) => history.see(ordered?.revision ?? 0, world.clock.now);
      }
      const call = history.begin(this.name, request, world.clock.now);
      return (result) => this.record(call, result);
    });
  }

  /** Reads a key as clients of other namespaces do. `done` is also called after a failure. */
  get(key: Key, isCalm: boolean, done: () => void): void {
    const { world, history } = this;
    const options = { timeoutMs: this.timeoutMs(isCalm) };
    this.run(async (store) => {
      const { seen: floor } = history;
      const result = await store.get(key, options, asItIs).catch(refusalIn);
      if (result.code === Code.Ok) {
        const { found, value, version: modified, lineage } = result;
        const { created = 0, writes = 0, lease = 0 } = lineage ?? {};
        const version = found ? { key, value, modified, created, writes, lease } : null;
        history.got({ client: this.name, key, floor, version }, world.clock.now);
      }
      done();
    });
  }

  /** Writes a key as clients of other namespaces do. */
  set(key: Key, value: Uint8Array, isCalm: boolean, done: () => void): void {
    const { history, name } = this;
    const { clock } = this.world;
    const success = [{ type: 'put', key, value, lease: 0 } as const];
    const request = { type: 'transact', conditions: [], success, failure: [] } as const;
    const options = { timeoutMs: this.timeoutMs(isCalm) };
    this.run(async (store) => {
      const call = history.begin(name, request, clock.now);
      const result = await store.write(key, value, options, asItIs).catch(refusalIn);
      if (result.code === Code.Ok) history.wrote(call, result.version, result.previous, clock.now);
      else this.record(call, result);
      done();
    });
  }

  /**
   * Writes hashed keys while the client has the lock. `others`: keys that are written with the
   * checked one, so that more logs vote.
   */
  setUnder(
    lock: { readonly key: Key; readonly token: Revision },
    others: readonly Key[],
    isCalm: boolean,
    done: (code: Code) => void,
  ): void {
    const { world, history, name: client, locked } = this;
    const { token } = lock;
    const timeoutMs = this.timeoutMs(isCalm);
    this.run(async ({ scope }) => {
      const store = await this.application.open<HashedStore>('default');
      const value = `${client} ${token} ${locked.size}`;
      const begun = { client, lock: lock.key, token, begunMs: world.clock.now };
      const { seen: floor } = history;
      locked.set(value, ({ version }) => history.locked.wrote({ ...begun, floor, version }));
      const writes = [LOCKED_KEY, ...others].map((key) => ({ key, value: toBytes(value) }));
      const written = store.setr(writes, { under: { ...lock, scope }, timeoutMs });
      done((await written.then(() => null, refusalIn))?.code ?? Code.Ok);
    });
  }

  /** Reads the key that is only written under the lock. */
  getLocked(isCalm: boolean, done: () => void): void {
    const { history, name, application } = this;
    const options = { timeoutMs: this.timeoutMs(isCalm) };
    application.run(async () => {
      const store = await application.open('default');
      const floor = history.locked.newest;
      const { code, version } = await store.get(LOCKED_KEY, options, asItIs).catch(refusalIn);
      if (code === Code.Ok) history.locked.read(name, floor, version);
      done();
    });
  }

  private record(call: OrderedCall, { code, ordered, more, version }: Result): void {
    const { clock, trace } = this.world;
    trace.note('ordered', clock.now, this.application.node, version);
    if (code === Code.Ok) this.history.answered(call, ordered!, more, clock.now);
    else this.history.refused(call, code, CODES[code].noEffect, clock.now);
  }

  /** Judges the answers to all attempts of a write, also those that the library ignores. */
  private onAnswer({ kind, ordered, clientSequence, writes }: Operation, result: Result): void {
    if (result.code !== Code.Ok) return;
    if (writes !== null) this.locked.get(toText(writes.at(-1)!.value))?.(result);
    // Each attempt of a read may see another state.
    const isTransaction = ordered?.type === 'transact' && changesNamespace(ordered);
    if (!isTransaction && kind !== OperationKind.Set) return;
    const answer = isTransaction ? result.ordered! : answerAt(result.version);
    const first = this.answers.get(clientSequence);
    if (first === undefined) this.answers.set(clientSequence, answer);
    else this.history.answeredAgain(this.name, first, answer);
  }
}

function asItIs(result: Result): Result {
  return result;
}
