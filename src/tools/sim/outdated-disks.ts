import { Buffer } from 'node:buffer';

import { Code } from '../../core/common/codes.js';
import { heldCopies } from '../../core/server/replica-report.js';
import type { Key } from '../../core/common/ids.js';
import { Operation, type Result } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import { NO_CONTEXT } from '../../core/common/session-context.js';
import { DEFAULT_SERVER_SETTINGS } from '../../core/protocol/server-context.js';
import { missingWrites } from '../../core/view-leader/status/copy-problems.js';
import { bucketOf } from '../../core/view/key-location.js';
import { FIRST_ORDERED, keyIn, Mode, namespaceOf, plainKey } from '../../core/view/namespace.js';
import { learnersOf } from '../../core/view/view.js';
import type { Coverage } from '../checkers/coverage.js';
import { toBytes, type Violation } from '../checkers/history.js';
import type { Prng } from '../checkers/prng.js';
import type { DiskCopy } from './disk.js';
import { calmSettings } from './long-move.js';
import { CLIENTS } from './network.js';
import type { ProcessSabotage } from './server-process.js';
import { type Host, World } from './world.js';

const HISTORY = { ms: 600_000, bytes: 1e6 };
const TIMEOUT_MS = 2000;
/** In this time a commit is reported to the view leader, and noted on every disk, ms. */
const WITNESSED_MS = 700;
/** A cluster without faults is whole again within this time, or waits for an operator, ms. */
const SETTLED_MS = 30_000;

/** The outcomes of an acknowledged write that `Coverage` counts. */
export const OUTCOMES = {
  readable: 'outdated disks: write is readable',
  refused: 'outdated disks: write is refused',
  kept: 'outdated disks: write is kept',
} as const;

/** An acknowledged write. Each has a key of its own. */
interface Write {
  readonly key: Key;
  readonly atMs: number;
  /** `leader`: the view leader knows of it. `disk`: a disk does. `none`: it may vanish. */
  witness: 'leader' | 'disk' | 'none';
}

/**
 * Any servers return from any earlier snapshots, in any order and after any delay, beside stops,
 * joins, replacements and restarts of the view leader (D2, D6).
 *
 * An acknowledged write must be readable, or its key is refused, or a server keeps it and `status`
 * reports that. No read may miss it while a view leader runs that knows of it. Only a write whose
 * every witness was destroyed may vanish. After the operator's command, the cluster is whole.
 */
export class OutdatedDisks {
  private readonly world: World;
  private readonly violations: Violation[] = [];
  private readonly snapshots = new Map<Host, DiskCopy[]>();
  private writes: Write[] = [];
  private sequence = 0;
  private isWriting = true;
  /** True once servers may have served with an old view, because no view leader ran. */
  private wasLeaderless = false;

  constructor(
    private readonly random: Prng,
    sabotage: ProcessSabotage,
    private readonly coverage: Coverage,
  ) {
    const calm = calmSettings(random.fork('settings'));
    const settings = {
      ...calm,
      servers: random.pick([1, 2, 3, 3, 3, 3, 4, 5]),
      drift: 1,
      view: { ...calm.view, bucketCount: 4, rebalanceRateBytes: 0 },
      server: DEFAULT_SERVER_SETTINGS,
      leader: { ...calm.leader, replaceAfterMs: random.pick([2000, 300_000]) },
      checkpointEveryMs: random.pick([300, 60_000]),
    };
    this.world = new World(settings, random.fork('world'), sabotage);
  }

  run(): Violation[] {
    const { world, random, violations } = this;
    for (const host of world.hosts.slice(0, -1)) host.start();
    this.pass(2000);
    world.leader.createNamespace('ordered', Mode.Strong, 0, 0, HISTORY);
    this.pass(500);
    this.keepBusy();
    for (let round = random.whole(1, 2); round > 0 && violations.length === 0; round -= 1) {
      this.isWriting = true;
      for (const host of this.members) this.snapshot(host);
      for (let events = random.whole(1, 6); events > 0; events -= 1) this.disturb();
      if (random.chance(0.25)) this.writeOnceAfterSnapshots();
      const isSound = this.goBack();
      this.isWriting = false;
      this.judge(isSound);
      this.resume();
    }
    const isLimit = ({ promise }: Violation): boolean => this.wasLeaderless && promise === 'V2';
    return [...violations, ...world.watch.violations.filter((one) => !isLimit(one))];
  }

  private get members(): Host[] {
    return this.world.hosts.filter(({ disk }) => disk.ordinal > 0);
  }

  private snapshot(host: Host): void {
    this.snapshots.getOrInsert(host, []).push(host.disk.copy());
  }

  private disturb(): void {
    const { world, random } = this;
    const host = random.pick(world.hosts);
    const event = random.pick(['snapshot', 'snapshot', 'host', 'host', 'host', 'leader']);
    if (event === 'snapshot') this.snapshot(random.pick(this.members));
    else if (event === 'leader') this.restartLeader(random.pick([0, 500]));
    else if (!host.up) host.start();
    else if (random.chance(0.5)) host.kill();
    else host.stop();
    this.pass(random.pick([20, 300, 1500, 4000]));
  }

  /** Then the snapshots lack only an entry that no later one shows as committed. */
  private writeOnceAfterSnapshots(): void {
    this.isWriting = false;
    this.pass(WITNESSED_MS);
    this.snapshots.clear();
    for (const host of this.members) this.snapshot(host);
    this.write();
  }

  private restartLeader(afterMs: number): void {
    const { world } = this;
    world.leader.crash();
    world.clock.after(afterMs, () => world.restartLeader());
    for (const write of this.writes) if (write.witness === 'leader') write.witness = 'disk';
  }

  /**
   * Cuts the power of some servers, and starts them again, some from snapshots. Returns true if the
   * cluster must recover by itself.
   */
  private goBack(): boolean {
    const { world, random, members } = this;
    const { clock } = world;
    world.restartLeader();
    this.pass(WITNESSED_MS);
    const witnessedMs = clock.now;
    const holders = new Map(this.writes.map((write) => [write, this.holdersOf(write)]));
    this.isWriting &&= random.chance(0.5);
    this.pass(WITNESSED_MS);
    const restored = members.filter((host) => this.snapshots.has(host) && random.chance(0.6));
    const stopped = members.filter((host) => restored.includes(host) || random.chance(0.8));
    const losesLeader = random.chance(0.5);
    for (const write of this.writes) {
      const present = this.holdersOf(write);
      const before = write.atMs < witnessedMs ? holders.get(write)! : [];
      const running = before.filter((host) => present.includes(host));
      const isKnown = !losesLeader && running.some(({ isVerified }) => isVerified);
      const isHeld = running.some((host) => !restored.includes(host));
      write.witness = isKnown ? 'leader' : isHeld || restored.length === 0 ? 'disk' : 'none';
    }
    const isSound = world.view.rows.every(({ replicas }) => {
      return replicas.some((server) => !restored.includes(world.host(server)!));
    });
    for (const host of stopped) host.crash();
    for (const host of restored) {
      host.disk.restore(random.pick(this.snapshots.get(host)!));
      world.watch.forget(host.disk.ordinal);
    }
    if (losesLeader) this.restartLeader(random.pick([0, 0, 5000]));
    this.wasLeaderless ||= losesLeader;
    this.isWriting = true;
    const delays = members.map((host) => {
      const delayMs = random.pick(restored.includes(host) ? [0, 0, 500, 4000] : [0, 4000, 25_000]);
      clock.after(delayMs + random.between(0, 300), () => host.start());
      return host.up ? 0 : delayMs;
    });
    // A join can take the place of a server that is late.
    if (random.chance(0.3)) world.hosts.at(-1)!.start();
    this.pass(Math.max(...delays, losesLeader ? 5000 : 0) + 1500);
    for (const host of members) host.start();
    return restored.length === 0 || (isSound && !losesLeader);
  }

  /** Returns the running servers that have applied the write to a complete copy. */
  private holdersOf({ key }: Write): Host[] {
    const bucket = bucketOf(key, this.world.view);
    return this.members.filter((host) => {
      const held = Array.from(host.process?.machine.held().values() ?? []);
      const isWhole = held.some(({ state }) => state.buckets.includes(bucket) && !state.isPartial);
      return isWhole && this.stores(host, key);
    });
  }

  private stores({ disk }: Host, key: Key): boolean {
    const name = plainKey(key);
    return disk.store.records(bucketOf(key, this.world.view)).some((record) => {
      return record.key.includes(name) || Buffer.from(record.value).includes(name);
    });
  }

  private judge(isSound: boolean): void {
    const { world, coverage } = this;
    this.settle();
    const keepers = missingWrites(world.view).map(({ server }) => world.host(server)!);
    for (const write of this.writes) {
      const { key, witness } = write;
      this.read(write, (result) => {
        if (result.code !== Code.Ok) {
          if (isSound) this.report('liveness', write, 'is refused, although a replica was sound');
          coverage.count(OUTCOMES.refused);
        } else if (result.found) coverage.count(OUTCOMES.readable);
        else if (keepers.some((host) => this.stores(host, key))) coverage.count(OUTCOMES.kept);
        else if (witness !== 'none') this.report('D2', write, 'is lost, and no server keeps it');
      });
    }
    this.pass(TIMEOUT_MS + 100);
    if (isSound && keepers.length > 0 && this.writes.every(({ witness }) => witness !== 'none')) {
      this.violations.push({ promise: 'D2', what: 'a copy is kept without a loss', keys: [] });
    }
  }

  /** Runs the command that `status` names, after which the cluster must be whole. */
  private resume(): void {
    const { world } = this;
    this.writes = [];
    // A server finds what it must keep only once the log has a primary.
    for (let left = 3; left > 0 && !this.isWhole; left -= 1) {
      world.leader.resumeServers(this.members.map(({ disk }) => disk.id));
      this.pass(500);
      this.settle();
    }
    if (this.isWhole) return;
    this.violations.push({
      promise: 'D6',
      what: 'an accepted loss does not end the wait',
      keys: [],
    });
  }

  /** Waits until the cluster is whole, or has not changed for a while. */
  private settle(): void {
    const { world } = this;
    const untilMs = world.clock.now + SETTLED_MS;
    let [epoch, changedMs] = [0, 0];
    do {
      if (world.view.epoch !== epoch) [epoch, changedMs] = [world.view.epoch, world.clock.now];
      this.pass(500);
    } while (!this.isWhole && world.clock.now < Math.min(untilMs, changedMs + 6000));
  }

  private get isWhole(): boolean {
    const { view } = this.world;
    const areWhole = view.rows.every((row) => learnersOf(row).length === 0 && !row.ending);
    return areWhole && missingWrites(view).length === 0 && this.members.every(isTidy);
  }

  private keepBusy(): void {
    const { world, random } = this;
    if (this.isWriting) {
      this.write();
      if (this.writes.length > 0) this.read(random.pick(this.writes));
    }
    world.clock.after(random.pick([20, 200, 900]), () => this.keepBusy());
  }

  private write(): void {
    const { world, random } = this;
    const number = ++this.sequence;
    const key = keyIn(random.pick([0, 0, FIRST_ORDERED]), `<${number}>`);
    const client = `write ${number}`.padEnd(16, '.');
    const fields = { kind: OperationKind.Set, key, value: toBytes('v'), client, clientSequence: 1 };
    const { writes } = this;
    const onAnswer = ({ code, server, bucket }: Result): void => {
      if (code !== Code.Ok) return;
      const write: Write = { key, atMs: world.clock.now, witness: 'disk' };
      writes.push(write);
      const view = world.host(server)?.process?.machine.view;
      if (world.settings.servers >= 3 && view?.rows[bucket]?.floor === 1) {
        this.report('D2', write, 'is acknowledged with one copy of three');
      }
    };
    this.send(fields, onAnswer);
  }

  private read(write: Write, onAnswer?: (result: Result) => void): void {
    const { writes } = this;
    this.send({ kind: OperationKind.Get, key: write.key }, (result) => {
      const isMissed = result.code === Code.Ok && !result.found && writes === this.writes;
      if (isMissed && write.witness === 'leader') {
        this.report('D1', write, 'is absent, although the view leader knows of it');
      }
      onAnswer?.(result);
    });
  }

  /** Sends an operation once to any server that runs. */
  private send(fields: Parameters<typeof Operation.of>[0], done: (result: Result) => void): void {
    const { world, random } = this;
    const running = this.members.filter(({ up }) => up);
    if (running.length === 0) return;
    const { epoch } = world.view;
    const context = namespaceOf(fields.key) === 0 ? null : { ...NO_CONTEXT, epoch };
    const operation = Operation.of({
      ...fields,
      context,
      firstEpoch: epoch,
      timeoutMs: TIMEOUT_MS,
    });
    world.operate(CLIENTS, random.pick(running).disk.ordinal, operation, done);
  }

  private report(promise: string, { key, atMs }: Write, what: string): void {
    const { clock } = this.world;
    const which = `the write of ${plainKey(key)} at ${atMs.toFixed(0)} ms`;
    this.violations.push({
      promise,
      what: `${which} ${what} (${clock.now.toFixed(0)} ms)`,
      keys: [],
    });
  }

  private pass(ms: number): void {
    const { clock } = this.world;
    clock.run(clock.now + ms);
  }
}

function isTidy({ process, isVerified }: Host): boolean {
  return isVerified && heldCopies(process!.machine.replicas, process!.machine).length === 0;
}
