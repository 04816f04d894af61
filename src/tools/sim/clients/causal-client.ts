import type { HashedStore } from '../../../client/store/hashed-store.js';
import type { OperationParts } from '../../../client/store/operation-factory.js';
import { SessionStore } from '../../../client/store/session-store.js';
import { Code } from '../../../core/common/codes.js';
import type { Key } from '../../../core/common/ids.js';
import type { Result } from '../../../core/common/operation.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import { bothOf } from '../../../core/common/session-context.js';
import { bucketOf } from '../../../core/view/key-location.js';
import { keyIn } from '../../../core/view/namespace.js';
import { sleep } from '../../../runtime/clock.js';
import { type CausalHistory, LONG_TTL_MS } from '../../checkers/causal.js';
import { toBytes, toText } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import { Application, refusalIn } from '../library/application.js';
import { CAUSAL_CLIENTS } from '../network.js';
import type { World } from '../world.js';

/** Number of the namespace in which causal clients work. */
export const CAUSAL_NAMESPACE = 1;

/** Time after the last fault until a session must be able to read everything, ms. */
const PATIENCE_MS = 20_000;
const READS_AT_END = 5;
/** More keys than a run has. */
const SCAN_LIMIT = 100;
/** Errors of the client's clock, ms. No server relies on the clocks of clients. */
const WALL_ERRORS_MS = [0, 0, -5, 200, -3_600_000, 600_000, 100_000_000_000];

/** An application that reads, writes and deletes a few causal keys, in changing sessions. */
export class CausalClient {
  idle = false;
  private store!: HashedStore;
  private session!: SessionStore;
  /** Number of the session in the history. */
  private number: number;
  private writes = 0;

  constructor(
    private readonly world: World,
    private readonly history: CausalHistory,
    private readonly index: number,
    private readonly random: Prng,
    private readonly keys: readonly Key[],
    over: () => boolean,
  ) {
    this.number = index;
    const options = { wallErrorMs: random.pick(WALL_ERRORS_MS) };
    const node = CAUSAL_CLIENTS + index;
    const application = new Application(world, node, random.fork('process'), options);
    application.run(async () => {
      this.store = await application.open('causal');
      this.session = new SessionStore(this.store, '');
      while (!over()) await this.act();
      for (const key of keys) await this.readAtRest(key);
      this.idle = true;
      await application.close();
    });
  }

  private async act(): Promise<void> {
    const { random, history, store, world } = this;
    if (random.chance(0.05)) {
      history.end(this.number);
      this.number += 1000;
      this.session = new SessionStore(store, '');
    } else if (random.chance(0.1)) this.session = new SessionStore(store, this.session.token);
    await sleep(random.between(0, 2) * world.settings.thinkMs);
    const key = random.pick(this.keys);
    const draw = random.real();
    if (draw < 0.02) await this.count(key);
    else if (draw < 0.1) await this.scan(key);
    else if (draw < 0.12 && world.causalValuesExpire) await this.outlive();
    else if (draw < 0.5) await this.read(key);
    else await this.write(key, draw < 0.85 ? this.nextValue() : null);
  }

  /** Reads a value repeatedly as it expires. Other clients would overwrite a shared key before. */
  private async outlive(): Promise<void> {
    const key = `own${this.index}`;
    const ttlMs = this.random.whole(1, 50);
    await this.write(key, this.nextValue(), ttlMs);
    await sleep(ttlMs);
    for (let reads = 0; reads < READS_AT_END; reads += 1) await this.read(key);
  }

  private nextValue(): string {
    return `${this.index}:${++this.writes}`;
  }

  /** After the healing the session must be able to read every key (D5). */
  private async readAtRest(key: Key): Promise<void> {
    const { clock } = this.world;
    for (const untilMs = clock.now + PATIENCE_MS; clock.now < untilMs;) {
      if (await this.read(key)) return;
    }
    this.history.unanswered(key);
  }

  /** Resolves to false if the read has failed. */
  private async read(key: Key): Promise<boolean> {
    const { timeoutMs } = this;
    const result = await this.outcomeOf(this.session.get(key, { timeoutMs }, asItIs));
    if (result === null) return false;
    this.history.read(this.number, key, result.found ? toText(result.value) : null, result.version);
    return true;
  }

  private async write(
    key: Key,
    value: string | null,
    ttlMs = value === null ? 0 : this.drawTtl(),
  ): Promise<void> {
    const { history, session, timeoutMs } = this;
    const write = history.begin(this.number, key, value, ttlMs);
    const bytes = value === null ? null : toBytes(value);
    const result = await this.outcomeOf(session.write(key, bytes, { ttlMs, timeoutMs }, asItIs));
    if (result !== null) history.answered(write, result.version);
  }

  /** Reads a key by a scan of its log. A page shows no versions of deleted keys. */
  private async scan(key: Key): Promise<void> {
    const prefix = keyIn(CAUSAL_NAMESPACE, '');
    const parts = { prefix, limit: SCAN_LIMIT, isReverse: this.random.chance(0.5) };
    const result = await this.askBucket(OperationKind.ScanLog, key, '', parts);
    const found = result?.records.find((record) => record.key === prefix + key);
    if (found) this.history.read(this.number, key, toText(found.value), found.version);
  }

  /** Counts a range of one key. The answer has no version, so only its bound can be judged. */
  private async count(key: Key): Promise<void> {
    const result = await this.askBucket(OperationKind.Count, key, key, { end: `${key}\0` });
    const what = `${key} was counted ${result?.count} times`;
    if ((result?.count ?? 0) > 1)
      this.world.watch.violations.push({ promise: 'D5', what, keys: [] });
  }

  /** Sends a request to the bucket of `key` in the session, which only servers allow. */
  private async askBucket(
    kind: OperationKind,
    key: Key,
    start: Key,
    parts: OperationParts,
  ): Promise<Result | null> {
    const { store, session, timeoutMs } = this;
    const bucket = bucketOf(keyIn(CAUSAL_NAMESPACE, key), this.world.view);
    const all = { ...parts, bucket, timeoutMs, context: session['context'] };
    const asked = store.ask(kind, keyIn(CAUSAL_NAMESPACE, start), null, all, asItIs);
    const result = await this.outcomeOf(asked);
    if (result?.context) session['context'] = bothOf(session['context'], result.context);
    return result;
  }

  /** Resolves to null for a failure. */
  private async outcomeOf(call: Promise<Result>): Promise<Result | null> {
    const { trace, clock } = this.world;
    const result = await call.catch(refusalIn);
    trace.note('causal', clock.now, this.index, result.version);
    return result.code === Code.Ok ? result : null;
  }

  private get timeoutMs(): number {
    return this.world.settings.attemptMs * this.random.pick([2, 5]);
  }

  private drawTtl(): number {
    const { random, world } = this;
    if (!random.chance(0.25)) return 0;
    return random.chance(0.3) || !world.causalValuesExpire ? LONG_TTL_MS : random.whole(1, 1000);
  }
}

function asItIs(result: Result): Result {
  return result;
}
