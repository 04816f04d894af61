import { Code } from '../../core/common/codes.js';
import { Operation } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import { NO_CONTEXT } from '../../core/common/session-context.js';
import { causalStore } from '../../core/protocol/causal-record.js';
import { isTight } from '../../core/protocol/disk-use.js';
import { FIRST_ORDERED, keyIn, Mode } from '../../core/view/namespace.js';
import { isDrained, isUp, learnersOf } from '../../core/view/view.js';
import type { Violation } from '../checkers/history.js';
import type { Prng } from '../checkers/prng.js';
import { checkCausalReplicas, checkReplicas, type RecordsOf } from '../checkers/replicas.js';
import { FileSystem, MIN_FREE_BYTES } from './disk.js';
import { calmSettings } from './long-move.js';
import { CLIENTS } from './network.js';
import type { ProcessSabotage } from './server-process.js';
import { orderedFields } from './stops.js';
import { type Host, World } from './world.js';

const CAUSAL = 1;
const HISTORY = { ms: 3_600_000, bytes: 1e6 };
const VALUE = new Uint8Array(200);
/**
 * Keys of each kind of namespace. A causal bucket and a block of history are copied in one message,
 * which must be small beside `MIN_FREE_BYTES`, as on a real disk.
 */
const KEYS = [
  [0, 300],
  [FIRST_ORDERED, 6],
  [CAUSAL, 8],
] as const;
const EVENTS = 3;
/** A cluster rests if it makes no epoch for this time. That exceeds the planner's first waits. */
const QUIET_MS = 25_000;
const RESTS_WITHIN_MS = 150_000;

/**
 * Servers die, join and are drained on disks of unequal sizes, while clients add no data. No move
 * may take the space of clients, and the cluster must come to rest (M4). In the end all disks are
 * enlarged, and then every copy must be made.
 */
export class SmallDisks {
  private readonly world: World;
  private readonly violations: Violation[] = [];
  /** True while the planner's estimate is exact, so that no copy has to stop. */
  private isExact: boolean;
  /** The servers that had space for copies when the disks were sized. */
  private roomy: Host[] = [];
  private readonly done: string[] = [];

  constructor(
    private readonly random: Prng,
    sabotage: ProcessSabotage,
  ) {
    const calm = calmSettings(random.fork('settings'));
    const servers = random.whole(3, 6);
    const policy = random.pick(['ring', 'ring', 'ring', 'modulo', 'shards']);
    const shardCount = policy === 'shards' ? Math.floor(servers / 2.5) : 0;
    const replicaCount = random.whole(2, 3);
    const settings = {
      ...calm,
      servers,
      view: { ...calm.view, policy, shardCount, replicaCount, rebalanceRateBytes: 20_000 },
      server: { ...calm.server, heartbeatIntervalMs: 250 },
      leader: { ...calm.leader, replaceAfterMs: 3000 },
    };
    this.world = new World(settings, random.fork('world'), sabotage);
    this.isExact = random.chance(0.6);
  }

  run(): Violation[] {
    const { world, random, violations } = this;
    for (const host of world.hosts.slice(1)) host.start();
    this.pass(3000);
    world.leader.createNamespace('causal', Mode.Causal, 0, 0);
    world.leader.createNamespace('ordered', Mode.Strong, 0, 0, HISTORY);
    this.pass(2000);
    this.fill();
    const records = this.countRecords();
    this.sizeDisks();
    for (let left = EVENTS; left > 0 && violations.length === 0; left -= 1) {
      this.done.push(random.pick(this.events)(random.pick(world.hosts)));
      if (random.chance(0.3)) this.disturb();
      this.rest();
    }
    if (violations.length > 0) return violations;
    this.done.push('all disks grow');
    for (const host of world.hosts) {
      host.disk.fileSystem!.sizeBytes = 1e9;
      host.start();
    }
    this.rest(() => this.isComplete());
    if (this.countRecords() !== records) this.report(`not all ${records} records are left`);
    const { view, watch } = world;
    violations.push(...checkReplicas(view, this.recordsOf), ...watch.violations);
    return [...violations, ...checkCausalReplicas(view, this.recordsOf)];
  }

  /** Each changes the cluster, and returns what it did. */
  private readonly events: readonly ((host: Host) => string)[] = [
    (host) => {
      if (this.world.hosts.slice(1).every(({ up }) => up)) host.crash();
      else for (const one of this.world.hosts.slice(1)) one.start();
      return `host ${host.node} dies, or the dead return`;
    },
    () => {
      this.world.hosts[0]!.start();
      return 'a server joins';
    },
    ({ disk, node }) => {
      const { leader, view } = this.world;
      leader.drain(disk.id, view.members.get(disk.ordinal)?.drained === true);
      return `host ${node} is drained, or no longer`;
    },
    () => {
      const replicas = this.world.view.parameters.replicaCount + 1;
      this.world.leader.changeSettings({ replicas, minInSync: 2 });
      return `replicas=${replicas}`;
    },
  ];

  /** Restarts a process during the move, or lets another program take most of the free space. */
  private disturb(): void {
    const { world, random } = this;
    this.pass(random.between(0, 6000));
    const host = random.pick(world.hosts);
    if (random.chance(0.3)) {
      world.leader.crash();
      world.restartLeader();
    } else if (random.chance(0.5) && host.up) {
      host.crash();
      host.start();
    } else {
      this.isExact = false;
      const { freeBytes, dataBytes } = host.disk.use();
      const leftBytes = 1.6 * MIN_FREE_BYTES + 0.05 * dataBytes;
      host.disk.fileSystem!.sizeBytes -= Math.max(0, freeBytes - leftBytes);
    }
  }

  private fill(): void {
    const { world } = this;
    let sequence = 0;
    for (const [space, count] of KEYS) {
      for (let at = 0; at < count; at += 1) {
        const key = keyIn(space, `k${at}`);
        const put = { type: 'put', key: `k${at}`, value: VALUE, lease: 0, ttlMs: 0 } as const;
        const request = { type: 'transact', conditions: [], success: [put], failure: [] } as const;
        const { epoch } = world.view;
        const operation = Operation.of({
          ...(space === FIRST_ORDERED
            ? orderedFields(key, request)
            : { kind: OperationKind.Set, key, value: VALUE }),
          client: 'small disks'.padEnd(16),
          clientSequence: ++sequence,
          context: space === 0 ? null : { ...NO_CONTEXT, epoch },
          firstEpoch: epoch,
          timeoutMs: 2000,
        });
        world.operate(CLIENTS, world.hosts[1]!.disk.ordinal, operation, ({ code }) => {
          if (code !== Code.Ok) this.report(`a write has failed with code ${code}`);
        });
        if (sequence % 20 === 0) this.pass(50);
      }
    }
    this.pass(3000);
  }

  /** Gives each disk between little and ample free space. Two servers may share one. */
  private sizeDisks(): void {
    const { world, random } = this;
    const usualBytes = world.hosts[1]!.disk.store.bytes;
    let last: FileSystem | null = null;
    for (const { disk, node } of world.hosts) {
      const fileSystem: FileSystem = last && random.chance(0.15) ? last : new FileSystem(`${node}`);
      disk.fileRatio = this.isExact ? 1 : random.pick([1, 1, 1.5, 2]);
      fileSystem.add(disk);
      const spareBytes = usualBytes * random.pick([0.06, 0.2, 0.35, 0.6, 1, 3]);
      fileSystem.sizeBytes += disk.fileRatio * (disk.store.bytes + spareBytes) + 3 * MIN_FREE_BYTES;
      last = fileSystem;
    }
    this.roomy = world.hosts.filter(({ disk }) => !isTight(disk.use()));
    this.pass(1000);
  }

  /** Runs until the view has stayed the same for a while, and `isDone`. */
  private rest(isDone = (): boolean => true): void {
    const { world, violations } = this;
    const untilMs = world.clock.now + RESTS_WITHIN_MS;
    let [{ epoch }, changedMs] = [world.view, world.clock.now];
    while (violations.length === 0 && (world.clock.now - changedMs < QUIET_MS || !isDone())) {
      this.pass(100);
      if (world.view.epoch !== epoch) [{ epoch }, changedMs] = [world.view, world.clock.now];
      if (world.clock.now > untilMs) this.report(`no rest; the last epoch: ${world.view.reason}`);
      for (const host of world.hosts) this.checkSpace(host);
    }
    const isCopying = world.view.rows.some((row) => {
      const { replicas } = row;
      return isUp(world.view, replicas[0]!) && learnersOf(row).some((one) => isUp(world.view, one));
    });
    if (isCopying && violations.length === 0) this.report('a copy is neither made nor given up');
  }

  private checkSpace(host: Host): void {
    const use = host.disk.use();
    if (use.freeBytes < use.minFreeBytes) this.report(`copies have filled host ${host.node}`);
    else if (this.isExact && isTight(use) && this.roomy.includes(host)) {
      this.report(`a plan has left too little space on host ${host.node}`);
    }
  }

  private isComplete(): boolean {
    const { view, leader } = this.world;
    const status = leader.tenure?.leader.status(0);
    const drained = Array.from(view.members.values()).filter((one) => one.drained);
    const hasShare = status?.members.every(({ member, buckets }) => member.drained || buckets > 0);
    return hasShare === true && status?.space.obstacle === null && drained.every(isDrained);
  }

  private readonly recordsOf: RecordsOf = (server, bucket) =>
    this.world.host(server)!.disk.store.records(bucket);

  private countRecords(): number {
    return this.world.view.rows
      .flatMap(({ replicas: [primary = 0] }, bucket) => {
        return [bucket, causalStore(bucket)].flatMap((id) => this.recordsOf(primary, id));
      })
      .filter(({ value }) => value.length >= VALUE.length).length;
  }

  private pass(ms: number): void {
    const { clock, network } = this.world;
    network.sent = 0;
    clock.run(clock.now + ms);
  }

  private report(what: string): void {
    const when = `on small disks, after "${this.done.join('", "')}"`;
    this.violations.push({ promise: 'M4', what: `${when}: ${what}`, keys: [] });
  }
}
