import { NO_CONTEXT } from '../../../core/common/session-context.js';
import type { Key } from '../../../core/common/ids.js';
import { keyIn, Mode } from '../../../core/view/namespace.js';
import { Operation, type Result } from '../../../core/common/operation.js';
import { OperationKind } from '../../../core/common/operation-kinds.js';
import { bucketOf } from '../../../core/view/key-location.js';
import { Code } from '../../../core/common/codes.js';
import type { View } from '../../../core/view/view.js';
import { toBytes, toText } from '../../checkers/history.js';
import { CAUSAL_NAMESPACE } from './causal-client.js';
import { cutGroups, type Injector } from '../faults/injector.js';
import { CLIENTS } from '../network.js';
import type { ServerProcess } from '../server-process.js';
import type { Host, World } from '../world.js';

/** Time until a server accepts a causal write after it left the in-sync set, ms. */
const WRITTEN_WITHIN_MS = 1500;
export const LONE_NODE = CLIENTS + 300;
const EVERY_MS = 50;
const KEYS = 64;
/** With a higher loss of messages, every attempt of a client may fail. */
const MOST_LOSS = 0.1;

/**
 * A client of a causal replica that no other server can reach. After the view leader has removed
 * the replica from the in-sync set, it must accept a write, and the client must read it back there
 * (D5). The check is skipped if anything else happens to the server meanwhile.
 */
export class LoneWriter {
  private readonly node = LONE_NODE;
  private readonly key: Key | undefined;
  private isAnswered = false;
  private isDisturbed = false;
  /** When the write must be accepted; Infinity while the replica is in the in-sync set. */
  private dueMs = Infinity;

  constructor(
    private readonly world: World,
    private readonly host: Host,
    private readonly process: ServerProcess,
    private readonly untilMs: number,
  ) {
    const keys = Array.from({ length: KEYS }, (_, at) => keyIn(CAUSAL_NAMESPACE, `lone${at}`));
    this.key = keys.find((key) => this.isHeld(key, process.machine.view, 'replicas'));
  }

  begin(): void {
    if (this.key !== undefined) this.next(this.key);
  }

  private isHeld(key: Key, view: View, by: 'replicas' | 'target'): boolean {
    // In a run without causal clients, a strong namespace may have this number.
    if (view.namespaces.get(CAUSAL_NAMESPACE)?.mode !== Mode.Causal) return false;
    return view.rows[bucketOf(key, view)]?.[by].includes(this.process.machine.self) === true;
  }

  private next(key: Key): void {
    const { world, host, process } = this;
    const { clock, network } = world;
    const isCalm =
      host.process === process && !process.isPaused && network.canConnect(this.node, host.node);
    const isWanted = [process.machine.view, world.view].every((view) =>
      this.isHeld(key, view, 'target'),
    );
    const isHindered = host.disk.isFull || network.weather.loss > MOST_LOSS;
    if (!isCalm || !isWanted || isHindered) this.isDisturbed = true;
    if (this.isAnswered || this.isDisturbed || clock.now >= this.untilMs) return;
    if (this.isHeld(key, process.machine.view, 'replicas')) {
      clock.after(EVERY_MS, () => this.next(key));
      return;
    }
    this.dueMs = Math.min(this.dueMs, clock.now + WRITTEN_WITHIN_MS);
    if (clock.now >= this.dueMs) {
      const what = `server ${process.machine.self}, which no other server hears, takes no writes`;
      world.watch.violations.push({ promise: 'D5', what, keys: [] });
      return;
    }
    const value = `${clock.now}`;
    this.ask(OperationKind.Set, key, value, null, (written) => {
      this.ask(OperationKind.Get, key, null, written, (read) => {
        if (toText(read.value) === value) this.isAnswered = true;
      });
    });
    clock.after(EVERY_MS, () => this.next(key));
  }

  private ask(
    kind: OperationKind,
    key: Key,
    value: string | null,
    before: Result | null,
    onAnswer: (result: Result) => void,
  ): void {
    const operation = Operation.of({
      kind,
      key,
      value: value === null ? null : toBytes(value),
      timeoutMs: 1000,
      context: before?.context ?? NO_CONTEXT,
    });
    this.world.operate(this.node, this.process.machine.self, operation, (result) => {
      if (result.code === Code.Ok) onAnswer(result);
    });
  }
}

/** Cuts a server off from all other servers, but not from the view leader and the clients. */
export const loneServer: Injector = (world, random) => {
  const host = random.pick(world.hosts);
  const forMs = random.pick([4_000, 8_000]);
  const others = world.hosts.filter((other) => other !== host).map(({ node }) => node);
  cutGroups(world, [host.node], others, forMs, false);
  const { process } = host;
  if (process !== null) new LoneWriter(world, host, process, world.clock.now + forMs).begin();
  return `server on host ${host.node} cut off from other servers for ${forMs} ms`;
};
