// A simulated cluster with the default settings under an open-loop load, for tests of H2.
import { Prng } from '../../../src/tools/checkers/prng.js';
import { Code } from '../../../src/core/common/codes.js';
import { Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { DEFAULT_SERVER_SETTINGS } from '../../../src/core/protocol/server-context.js';
import { isSlow } from '../../../src/core/view/slow-members.js';
import type { LogRow, ViewParameters } from '../../../src/core/view/view.js';
import { CALM, CLIENTS, LEADER_NODE } from '../../../src/tools/sim/network.js';
import { HONEST } from '../../../src/tools/sim/sabotage/sabotage.js';
import type { Settings } from '../../../src/tools/sim/settings.js';
import { type Host, World } from '../../../src/tools/sim/world.js';

export const SETTINGS: Settings = {
  servers: 3,
  locations: [{ zone: '', machine: '' }],
  joinsLater: 0,
  clients: 0,
  keys: 0,
  accounts: 0,
  lists: 0,
  view: {
    bucketCount: 1,
    replicaCount: 3,
    minInSync: 2,
    policy: 'ring',
    shardCount: 0,
    shardSpread: 'even',
    leaseMs: 700,
    graceMs: 805,
    rebalanceRateBytes: 0,
    rebalancePaused: false,
    slowAfterMs: 100,
  },
  server: DEFAULT_SERVER_SETTINGS,
  leader: {
    startupGraceMs: 10_000,
    joinWindowMs: 500,
    handoverWindowMs: 200,
    downAfterMs: 1000,
    replaceAfterMs: 30_000,
  },
  disk: { minFlushMs: 0.5, maxFlushMs: 3, stall: 0 },
  weather: CALM,
  orderedLinks: true,
  wireBytes: false,
  shortChunks: 0,
  drift: 1.01,
  checkpointEveryMs: 1e9,
  chaosMs: 0,
  faultEveryMs: 0,
  thinkMs: 0,
  attemptMs: 0,
};
/** An unanswered operation is sent again when there is another primary, checked at this interval. */
const LOOK_MS = 20;

/** Latencies of the operations of a period, ms. One without an answer counts as infinite. */
export interface Latencies {
  readonly median: number;
  readonly longest: number;
  readonly longestRead: number;
}

interface Call {
  readonly isWrite: boolean;
  tookMs: number;
}

export class Weather {
  readonly world: World;
  readonly random: Prng;
  /** Interval between two writes, and between two reads; Infinity for none. */
  writeEveryMs = 5;
  readEveryMs = 5;
  private calls: Call[] = [];
  private writes = 0;
  private readonly open = new Set<number>();
  /** Repeated faults end when this changes. */
  private healings = 0;

  constructor(view: Partial<ViewParameters> = {}, servers = 3, seed = 1, viewLeaders = 1) {
    this.random = new Prng(seed);
    const settings = { ...SETTINGS, servers, viewLeaders, view: { ...SETTINGS.view, ...view } };
    this.world = new World(settings, this.random.fork('world'), HONEST);
    for (const host of this.world.hosts) host.start();
    this.world.clock.run(3000);
    this.keepCalling(true);
    this.keepCalling(false);
  }

  get row(): LogRow {
    return this.world.view.rows[0]!;
  }

  get epoch(): number {
    return this.world.view.epoch;
  }

  get slow(): number[] {
    const { view } = this.world;
    return Array.from(view.members.keys()).filter((server) => isSlow(view, server));
  }

  host(server: number): Host {
    return this.world.host(server)!;
  }

  /** Lets time pass, and returns the latencies of the operations that began and ended in it. */
  pass(ms: number): Latencies {
    const { clock, network } = this.world;
    const calls: Call[] = [];
    this.calls = calls;
    network.sent = 0;
    clock.run(clock.now + ms - 500);
    this.calls = [];
    clock.run(clock.now + 500);
    const of = (isWrite: boolean): number[] =>
      calls.flatMap((one) => (one.isWrite === isWrite ? one.tookMs : [])).toSorted((a, b) => a - b);
    const writes = of(true);
    const [longest = 0, longestRead = 0] = [writes.at(-1), of(false).at(-1)];
    return { median: writes[writes.length >> 1] ?? 0, longest, longestRead };
  }

  /** Pauses a server again and again, until `heal`. */
  stutter(server: number, pauseMs: () => number, runMs: () => number): void {
    const { healings } = this;
    const pause = (): void => {
      if (this.healings !== healings) return;
      const forMs = pauseMs();
      this.host(server).process?.pause(forMs);
      this.world.clock.after(forMs + runMs(), pause);
    };
    pause();
  }

  /** Lets the load clock of a server run from now on. Call the result to stop it for a time. */
  saturate(server: number): (stoppedMs: number) => void {
    const { clock } = this.world;
    const process = this.host(server).process!;
    let fromMs = clock.now;
    process.machine.loadMs = () => Math.max(0, clock.now - fromMs);
    return (stoppedMs) => {
      fromMs += stoppedMs;
      process.pause(stoppedMs);
    };
  }

  /** Delays the messages to a server, and if `isBothWays` those from it. */
  delay(server: number, ms: number, isBothWays: boolean): void {
    const { network } = this.world;
    const { node } = this.host(server);
    for (const other of this.nodesBut(node)) {
      network.slowDown(other, node, ms);
      if (isBothWays) network.slowDown(node, other, ms);
    }
  }

  cutOff(server: number): void {
    const { node } = this.host(server);
    for (const other of this.nodesBut(node)) {
      this.world.network.cut(other, node);
      this.world.network.cut(node, other);
    }
  }

  heal(): void {
    this.healings += 1;
    this.world.network.calm();
    for (const host of this.world.hosts) {
      host.disk.log.extraMs = 0;
      host.start();
    }
  }

  private nodesBut(node: number): number[] {
    const all = [LEADER_NODE, CLIENTS, ...this.world.hosts.map((host) => host.node)];
    return all.filter((other) => other !== node);
  }

  private keepCalling(isWrite: boolean): void {
    const everyMs = isWrite ? this.writeEveryMs : this.readEveryMs;
    if (everyMs < Infinity) this.call(isWrite);
    this.world.clock.after(Math.min(everyMs, 100), () => this.keepCalling(isWrite));
  }

  private call(isWrite: boolean): void {
    const { world, open } = this;
    const { clock } = world;
    const call = { isWrite, tookMs: Infinity };
    this.calls.push(call);
    const number = isWrite ? ++this.writes : 0;
    if (isWrite) open.add(number);
    const [resolvedBelow = 0] = open;
    const operation = operationOf(number, isWrite ? resolvedBelow : 0);
    const dueMs = clock.now;
    let sentTo = 0;
    const send = (): void => {
      if (call.tookMs < Infinity) return;
      clock.after(LOOK_MS, send);
      if (sentTo === this.row.replicas[0]) return;
      sentTo = this.row.replicas[0]!;
      world.operate(CLIENTS, sentTo, operation, ({ code }) => {
        if (code !== Code.Ok) sentTo = 0;
        else {
          call.tookMs = Math.min(call.tookMs, clock.now - dueMs);
          open.delete(number);
        }
      });
    };
    send();
  }
}

/** Returns the write with that number, or a read for 0. */
function operationOf(number: number, resolvedBelow: number): Operation {
  const kind = number === 0 ? OperationKind.Get : OperationKind.Set;
  const value = number === 0 ? null : new Uint8Array(1);
  return Operation.of({
    kind,
    key: 'k',
    value,
    client: 'test-client-0001',
    clientSequence: number,
    resolvedBelow,
    timeoutMs: 5000,
  });
}
