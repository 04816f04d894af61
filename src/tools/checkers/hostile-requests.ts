import { Code } from '../../core/common/codes.js';
import { toDecimal } from '../../core/common/decimal.js';
import type { Key } from '../../core/common/ids.js';
import {
  type ConditionalWrite,
  ConditionKind,
  NO_SUCH_VERSION,
  Operation,
  type Result,
} from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import {
  type Branches,
  Field,
  type KeyRange,
  type KeyVersion,
  only,
  type OrderedRequest,
  PLAIN_READ,
  type ReadOptions,
  Relation,
  type Step,
} from '../../core/common/ordered.js';
import { type Context, NO_CONTEXT } from '../../core/common/session-context.js';
import { snapshotRequest, SnapshotStep } from '../../core/common/snapshot.js';
import { keyIn } from '../../core/view/namespace.js';
import { kindOf } from '../../core/view/validate-operation.js';
import { fromBinary } from '../../wire/binary.js';
import { operationToWire } from '../../wire/convert-operation.js';
import { readRequest } from '../../wire/exchange-codec.js';
import { ExchangeRequest } from '../../wire/gen/kvs/v1/kv.js';
import { toBytes } from './history.js';
import type { Prng } from './prng.js';

/** The namespaces that the hostile client may write. The last one gets invented backups. */
export const HOSTILE_SPACES = ['hashed', 'causal', 'ordered', 'restored'] as const;
export type HostileSpace = (typeof HOSTILE_SPACES)[number];
/** A user with permissions for these namespaces only. */
export const HOSTILE_USER = 'mallory';
/** The value of transactions with a condition that never holds. No key may ever have it. */
export const DOOMED = 'doomed';

export interface HostileTargets {
  readonly numberOf: (space: HostileSpace) => number;
  /** Numbers of the namespaces of other clients. */
  readonly foreignSpaces: readonly number[];
  /** Hashed keys of other clients. */
  readonly foreignKeys: readonly Key[];
  readonly buckets: number;
}

type Fields = Parameters<typeof Operation.of>[0];

const KEYS = ['h', 'h\0', 'ha', 'hb', 'hc', 'hd', 'h\xff', '\0\0h'];
const EDGES = [2 ** 16, 2 ** 31, 2 ** 32, 2 ** 33, 2 ** 52, 2 ** 53].map((limit) => limit - 1);
/** Number of frames, and of values from answers, that are kept for their reuse. */
const REMEMBERED = 64;

/**
 * The requests of a client that breaks the protocol with well-formed messages (R1). It reuses,
 * reorders and invents ids, request numbers, versions, revisions, leases, positions and contexts.
 */
export class HostileRequests {
  private sequence = 1;
  private readonly frames: Buffer[] = [];
  private readonly numbers = [0];
  private readonly contexts: Context[] = [NO_CONTEXT];
  private readonly snapshots = ['invented'];
  /** The revision of each ordered namespace in its last answer. */
  private readonly revisions = new Map<Key, number>();

  constructor(
    private readonly random: Prng,
    private readonly targets: HostileTargets,
    /** With `HOSTILE_USER`, it also tries to write the keys of other clients. */
    private readonly identity: string,
  ) {}

  /** Returns the next `ExchangeRequest`, with its one operation as a server decodes it. */
  next(): { readonly frame: Buffer; readonly operation: Operation } {
    const { random, frames } = this;
    if (random.chance(0.4)) this.sequence += 1;
    for (;;) {
      const drawn = frames.length > 0 && random.chance(0.1) ? random.pick(frames) : this.request();
      try {
        const frame = Buffer.isBuffer(drawn)
          ? drawn
          : Buffer.from(ExchangeRequest.encode(drawn).finish());
        const read: Operation[] = [];
        readRequest(frame, this.identity, (operation) => read.push(operation));
        this.remember(frames, frame);
        return { frame, operation: read[0]! };
      } catch {
        // A field is out of its range. The tests of the ranges cover those.
      }
    }
  }

  learn({ key }: Operation, result: Result): void {
    const { code, version, epoch, log, context, snapshot, ordered } = result;
    if (code !== Code.Ok) return;
    const sequence = snapshot?.parts[0]?.sequence;
    this.remember(this.numbers, sequence ?? this.random.pick([version, version, epoch, log]));
    if (context !== null) this.remember(this.contexts, context);
    if (snapshot !== null) this.remember(this.snapshots, snapshot.id);
    if (ordered !== null) this.revisions.set(key, ordered.revision);
  }

  /** Returns a small number, an extreme one, or one that is close to that of an answer. */
  number(): number {
    const { random } = this;
    if (random.chance(0.5)) return this.near(random.pick(this.numbers));
    return random.chance(0.7) ? random.whole(0, 6) : random.pick(EDGES);
  }

  private near(number: number): number {
    return Math.max(0, number + this.random.pick([-3, -1, 0, 0, 0, 1]));
  }

  private remember<T>(list: T[], item: T): void {
    if (list.push(item) > REMEMBERED) list.shift();
  }

  private some<T>(least: number, most: number, make: () => T): T[] {
    return Array.from(new Set(Array.from({ length: this.random.whole(least, most) }, make)));
  }

  private request(): ExchangeRequest {
    const { random, sequence } = this;
    const isDoomed = random.chance(0.12);
    const plain = Operation.of({
      clientSequence: this.near(sequence),
      after: random.chance(0.05) ? this.some(1, 3, () => this.near(sequence)) : null,
      context: random.chance(0.5) ? NO_CONTEXT : random.pick(this.contexts),
      timeoutMs: random.pick([0, 30, 500, 500, 2000]),
      ...(isDoomed ? this.doomed() : this.fields()),
    });
    const operation = operationToWire(plain, 0);
    if (!isDoomed && random.chance(0.4)) this.distort(operation);
    // Otherwise requests would outlast the run.
    Object.assign(operation, { timeoutMs: plain.timeoutMs });
    // The id changes, because a high `resolvedBelow` ends its use.
    const client = random.chance(0.03) ? '' : `hostile ${sequence >> 4}`.padEnd(16);
    const resolvedBelow = random.chance(0.01)
      ? this.number()
      : random.pick([0, 0, 0, 0, this.near(sequence - 2)]);
    return { client: fromBinary(client), resolvedBelow, operations: [operation] };
  }

  /** Replaces some fields at any depth, so that new fields of the protocol are covered, too. */
  private distort(message: object): void {
    const { random } = this;
    const isConfined = this.identity === HOSTILE_USER;
    const fields = message as Record<string, unknown>;
    for (const [name, value] of Object.entries(fields)) {
      if (typeof value === 'object' && !Buffer.isBuffer(value)) this.distort(value ?? {});
      else if (!random.chance(0.06) || (name === 'kind' && !isConfined)) continue;
      else if (typeof value === 'number') fields[name] = this.number();
      else if (typeof value === 'boolean') fields[name] = !value;
      else if (typeof value === 'string' && /^\d+$/.test(value)) {
        fields[name] = random.pick(['-1', String(2n ** 63n - 1n), String(this.number())]);
      } else if (Buffer.isBuffer(value) && isConfined) fields[name] = fromBinary(this.anyKey());
    }
  }

  private key(...spaces: HostileSpace[]): Key {
    return this.space(...spaces) + this.random.pick(KEYS);
  }

  private space(...spaces: HostileSpace[]): Key {
    return keyIn(this.targets.numberOf(this.random.pick(spaces)), '');
  }

  private anySpace(): Key {
    const { random, targets } = this;
    if (random.chance(0.7)) return this.space(...HOSTILE_SPACES);
    return keyIn(random.pick(targets.foreignSpaces), '');
  }

  private anyKey(): Key {
    const { random, targets } = this;
    if (random.chance(0.2)) return random.pick(targets.foreignKeys);
    return (this.anySpace() + random.pick(KEYS)).slice(0, random.pick([0, 2, 3, 4, 4, 9, 9, 9]));
  }

  private range(): KeyRange {
    const { random } = this;
    if (random.chance(0.4)) return only(random.pick(KEYS));
    return {
      start: random.pick(['', random.pick(KEYS)]),
      end: random.pick(['', random.pick(KEYS)]),
    };
  }

  /** Returns a transaction that locks keys of other clients, and must never write them. */
  private doomed(): Fields {
    const { random, targets } = this;
    const plain = { value: toBytes(DOOMED), condition: ConditionKind.None, ifVersion: 0 };
    const keys = this.some(1, 3, () => {
      return this.identity === HOSTILE_USER ? this.key('hashed') : random.pick(targets.foreignKeys);
    });
    const never = { condition: ConditionKind.IfVersion, ifVersion: NO_SUCH_VERSION };
    const writes = [
      { ...plain, ...never, key: this.key('hashed') },
      ...keys.map((key) => ({ ...plain, key })),
    ];
    return { kind: OperationKind.SetR, key: '', writes };
  }

  private setr(): Fields {
    const { random } = this;
    const writes = this.some(1, 4, () => this.key('hashed')).map((key): ConditionalWrite => {
      const value = random.chance(0.1) ? null : toDecimal(this.sequence);
      const { None, Add, IfNotNegative, Check } = ConditionKind;
      const condition = random.pick([None, None, None, None, Add, IfNotNegative, Check]);
      if (condition !== Check) return { key, value, condition, ifVersion: 0 };
      // A check with a value is malformed, as is an add without one.
      return { key, value: random.chance(0.1) ? value : null, condition, ifVersion: this.number() };
    });
    const lock = { key: this.key('ordered'), value: null, condition: ConditionKind.IfHeld };
    if (random.chance(0.1)) writes.unshift({ ...lock, ifVersion: this.number() });
    return { kind: OperationKind.SetR, key: '', writes, isQueued: random.chance(0.2) };
  }

  private fields(): Fields {
    const { random, targets } = this;
    const Kind = OperationKind;
    if (random.chance(0.25)) return this.setr();
    const kind = random.chance(0.35) ? Kind.OrderedWrite : random.pick(Object.values(Kind));
    const bucket = random.whole(0, targets.buckets - 1);
    const value = toDecimal(this.number());
    switch (kind) {
      case Kind.Get:
      case Kind.ConfirmedGet:
        return { kind, key: this.anyKey(), ...this.ofUpdate() };
      case Kind.GetR: {
        const reads = { keys: [this.key('hashed'), this.anyKey()], holdMs: 0 };
        return { kind, key: '', reads, ...this.ofUpdate() };
      }
      case Kind.Set:
      case Kind.Delete: {
        const stamp = random.chance(0.5) ? null : { clock: this.number(), isFirm: false };
        const condition = random.chance(0.7) ? 0 : random.pick(Object.values(ConditionKind));
        const key = this.key('hashed', 'causal', 'causal', 'ordered');
        return { kind, key, value, stamp, condition, ifVersion: this.number() };
      }
      case Kind.Add:
      case Kind.Expire:
        return { kind, key: this.key('hashed'), value, ttlMs: random.pick([0, 1, 100]) };
      case Kind.SetR:
        return this.setr();
      case Kind.ScanLog: {
        const key = this.anyKey();
        const prefix = random.pick([key.slice(0, 4), this.anyKey()]);
        return { kind, key, prefix, bucket, limit: random.whole(0, 9) };
      }
      case Kind.Count:
        return { kind, key: this.anyKey(), end: this.range().end, bucket };
      case Kind.Clear:
        return {
          kind,
          key: this.key('hashed', 'hashed', 'ordered'),
          end: this.range().end,
          bucket,
        };
      case Kind.Follow: {
        const position = { after: this.number(), epoch: this.number(), log: 0, server: 0 };
        const ordered = { type: 'follow', ...this.watch(), ...position } as const;
        return { kind, key: random.pick([this.space('hashed'), this.anySpace()]), bucket, ordered };
      }
      case Kind.Snapshot: {
        const ids = { id: random.pick(this.snapshots), server: random.whole(0, 5) };
        const rest = { sequence: this.number(), keys: this.some(0, 1, () => this.anyKey()) };
        const snapshot = snapshotRequest(random.pick(Object.values(SnapshotStep)), {
          ...ids,
          ...rest,
        });
        return { kind, key: '', bucket, snapshot };
      }
      case Kind.OrderedRead: {
        const key = this.anySpace();
        return { kind, key, ordered: this.read(key), ...this.ofUpdate() };
      }
      case Kind.OrderedWrite: {
        const isRestore = random.chance(0.15);
        const key = this.space(
          isRestore || (this.sequence > 100 && random.chance(0.3)) ? 'restored' : 'ordered',
        );
        const ordered = isRestore ? this.restore(key) : this.ordered(key);
        return { kind: kindOf(ordered), key, ordered };
      }
    }
  }

  /** Returns the fields with which the read of an update queues, or ends its reservation. */
  private ofUpdate(): Partial<Fields> {
    const { random } = this;
    if (random.chance(0.6)) return {};
    return { ticket: this.number(), isQueued: random.chance(0.5), keysOnly: random.chance(0.2) };
  }

  private watch(): { range: KeyRange; waitMs: number; previous: boolean } {
    const { random } = this;
    return { range: this.range(), waitMs: random.pick([0, 200]), previous: random.chance(0.5) };
  }

  private revision(space: Key): number {
    return this.random.chance(0.2) ? this.number() : this.near(this.revisions.get(space) ?? 1);
  }

  private options(space: Key): ReadOptions {
    const { random } = this;
    return {
      ...PLAIN_READ,
      revision: random.pick([0, this.revision(space)]),
      countOnly: random.chance(0.2),
      holdsHistory: random.chance(0.2),
      ...(random.chance(0.3) && { sortBy: random.pick(Object.values(Field)) }),
      ...(random.chance(0.2) && { after: random.pick(KEYS) }),
    };
  }

  private read(space: Key): OrderedRequest {
    if (this.random.chance(0.5))
      return { type: 'read', range: this.range(), options: this.options(space) };
    const within = this.some(0, 2, () => this.range());
    return { type: 'changes', ...this.watch(), after: this.revision(space), within };
  }

  private grant(): { lease: number; ttlMs: number } {
    return { lease: this.random.whole(1, 3), ttlMs: this.random.pick([1, 100, 1000]) };
  }

  private ordered(space: Key): OrderedRequest {
    const { random } = this;
    const { lease, ttlMs } = this.grant();
    if (random.chance(0.55)) {
      const lock = random.chance(0.05) && {
        under: { key: random.pick(KEYS), created: this.revision(space) },
      };
      const forms = { isPaged: random.chance(0.3), isStepwise: random.chance(0.3) };
      return { type: 'transact', ...this.branches(space), ...forms, ...lock };
    }
    return random.pick<OrderedRequest>([
      this.read(space),
      this.read(space),
      { type: 'grant', lease, ttlMs },
      { type: 'revoke', lease },
      { type: 'renew', leases: [lease, this.grant().lease, this.number()] },
      { type: 'leases', after: this.number() },
      { type: 'timeToLive', lease, withKeys: true, after: this.range().start },
      { type: 'compact', revision: this.revision(space) },
    ]);
  }

  private branches(space: Key): Branches {
    const { random } = this;
    const conditions = this.some(0, 1, () => ({
      range: this.range(),
      field: random.pick(Object.values(Field)),
      relation: random.pick(Object.values(Relation)),
      number: this.revision(space),
      value: toDecimal(1),
    }));
    const step = (): Step => this.step(space);
    return { conditions, success: this.some(1, 3, step), failure: conditions.map(step) };
  }

  private step(space: Key): Step {
    const { random } = this;
    if (random.chance(0.05)) return { type: 'transact', ...this.branches(space) };
    const [key, range, grant] = [random.pick(KEYS), this.range(), this.grant()];
    const put = { type: 'put', key, value: toDecimal(this.number()), lease: 0 } as const;
    if (random.chance(0.08))
      return random.pick<Step>([
        { type: 'expire', key, grant },
        { type: 'clear', range },
      ]);
    return random.pick<Step>([
      put,
      { ...put, ...grant },
      { ...put, lease: grant.lease },
      { type: 'add', key, amount: this.number(), ifNew: grant },
      { type: 'delete', range, countOnly: random.chance(0.5) },
      { type: 'read', range, options: this.options(space) },
    ]);
  }

  private restore(space: Key): OrderedRequest {
    const { random } = this;
    const oldest = 3;
    const part = { type: 'restore', backup: 1, oldest, keys: [], changes: [], leases: [] } as const;
    if (random.chance(0.1)) return { ...part, isLast: true };
    const version = (modified: number): KeyVersion => {
      const key = random.pick(KEYS);
      if (random.chance(0.2))
        return { key, value: null, modified, created: 0, writes: 0, lease: 0 };
      const lineage = { created: random.whole(1, modified), writes: random.whole(1, 5) };
      return { key, value: toDecimal(1), modified, ...lineage, lease: random.whole(0, 3) };
    };
    const revision = this.revision(space) + 1;
    const ranges = random.chance(0.2) && { deleted: [this.range()] };
    return {
      ...part,
      keys: this.some(0, 2, () => version(random.whole(1, oldest))),
      changes: this.some(0, 1, () => ({
        revision,
        versions: this.some(1, 3, () => version(revision)),
        ...ranges,
      })),
      leases: this.some(0, 2, () => ({
        ...this.grant(),
        owner: '',
        endsWithKeys: random.chance(0.5),
      })),
      isLast: false,
    };
  }
}
