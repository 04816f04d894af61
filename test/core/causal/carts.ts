// A causal namespace on a few server machines, and sessions that ask a server of their choice.
import { type Context, NO_CONTEXT, STEPS } from '../../../src/core/common/session-context.js';
import type { Ordinal } from '../../../src/core/common/ids.js';
import { keyIn, Mode, type Namespace } from '../../../src/core/view/namespace.js';
import { Operation, type Result, type WriteStamp } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { MemberState, type View } from '../../../src/core/view/view.js';
import { Cluster, text } from '../cluster.js';
import { rowOf, viewOf } from '../views.js';

const CARTS: Namespace = {
  number: 1,
  name: 'carts',
  mode: Mode.Causal,
  ttlMs: 0,
  replicas: 0,
  pool: 0,
  deleted: false,
};

const ATTEMPT_MS = 5000;

/** A view in which the servers of `target` are to hold the one bucket. */
export function viewOfCarts(
  epoch: number,
  replicas: readonly Ordinal[],
  target: readonly Ordinal[] = replicas,
  members: readonly Ordinal[] = target,
): View {
  const view = viewOf(epoch, rowOf(epoch, replicas, target), members);
  return { ...view, namespaces: new Map([[CARTS.number, CARTS]]) };
}

/** The view with one server shown as down. */
export function withDown(view: View, server: Ordinal): View {
  const down = { ...view.members.get(server)!, state: MemberState.Down };
  return { ...view, members: new Map(view.members).set(server, down) };
}

/** Servers that hold the bucket, know each other's clocks, and can be cut apart. */
export class Carts {
  readonly cluster: Cluster;
  private readonly apart = new Set<Ordinal>();

  constructor(
    readonly servers: readonly Ordinal[],
    newcomers: readonly Ordinal[] = [],
    view = viewOfCarts(1, servers, servers, [...servers, ...newcomers]),
  ) {
    this.cluster = new Cluster([...servers, ...newcomers]);
    this.cluster.isCut = (from, to) => from !== to && (this.apart.has(from) || this.apart.has(to));
    this.cluster.lost = ({ from, to }) => this.cluster.isCut(from, to);
    this.cluster.adopt(view);
    this.cluster.pass(1100);
  }

  /** The servers hear no other server, and no other hears them. */
  cut(...servers: Ordinal[]): void {
    for (const server of servers) this.apart.add(server);
  }

  /** The servers hear the others again, and no time passes. */
  reconnect(...servers: Ordinal[]): void {
    for (const server of servers) this.apart.delete(server);
  }

  heal(): void {
    this.apart.clear();
    this.cluster.pass(3000);
  }

  /** What each server holds for a session that has seen nothing; null for nothing. */
  held(key: string): (string | null)[] {
    return this.servers.map((server) => new Session(this, 'reader').get(server, key));
  }
}

let sessions = 0;

/** A session whose context goes from server to server with it. */
export class Session {
  context: Context = NO_CONTEXT;
  private readonly client: string;
  private writes = 0;

  constructor(
    private readonly carts: Carts,
    name: string,
  ) {
    sessions += 1;
    this.client = `${name} ${sessions}`.padEnd(16, '.');
  }

  /** Not sent yet. The clock is chosen once: attempts of the write differ in `isFirm`. */
  write(key: string, value: string | null, ttlMs = 0, clock = this.clock()): Operation {
    this.writes += 1;
    return this.operation(
      value === null ? OperationKind.Delete : OperationKind.Set,
      key,
      value,
      ttlMs,
      { clock, isFirm: false },
    );
  }

  /** Undefined when the write is not answered. */
  send(at: Ordinal, write: Operation, isFirm = false): Result | undefined {
    const { stamp } = write;
    const attempt = { ...write, stamp: stamp === null ? null : { ...stamp, isFirm } };
    return this.take(this.carts.cluster.run(at, attempt));
  }

  set(at: Ordinal, key: string, value: string, ttlMs = 0): Result | undefined {
    return this.send(at, this.write(key, value, ttlMs));
  }

  delete(at: Ordinal, key: string): Result | undefined {
    return this.send(at, this.write(key, null));
  }

  /** Not sent yet. */
  read(key: string): Operation {
    return this.operation(OperationKind.Get, key, null, 0, null);
  }

  ask(at: Ordinal, key: string): Result | undefined {
    return this.take(this.carts.cluster.run(at, this.read(key)));
  }

  /** The value; null where there is none, or no answer. */
  get(at: Ordinal, key: string): string | null {
    return text(this.ask(at, key));
  }

  /** The time of the test, or just after what the session has seen. */
  private clock(): number {
    return Math.max(this.carts.cluster.now * STEPS, this.context.clock + 1);
  }

  private take(result: Result | undefined): Result | undefined {
    this.context = result?.context ?? this.context;
    return result;
  }

  private operation(
    kind: OperationKind,
    key: string,
    value: string | null,
    ttlMs: number,
    stamp: WriteStamp | null,
  ): Operation {
    return Operation.of({
      kind,
      key: keyIn(CARTS.number, key),
      value: value === null ? null : new TextEncoder().encode(value),
      client: this.client,
      clientSequence: kind === OperationKind.Get ? 0 : this.writes,
      timeoutMs: ATTEMPT_MS,
      context: this.context,
      ttlMs,
      stamp,
    });
  }
}
