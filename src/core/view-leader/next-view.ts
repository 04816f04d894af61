import { assert, violated } from '../common/assert.js';
import type { Epoch, LogId, Ordinal } from '../common/ids.js';
import type { EpochEvent } from '../reports/epoch-event.js';
import { reasonOf } from '../reports/event-texts.js';
import { FIRST_LOG, groupOf } from '../view/log-layout.js';
import type { Users } from '../view/access.js';
import type { Namespace } from '../view/namespace.js';
import {
  applyDelta,
  bucketsIn,
  candidates,
  ChangePhase,
  dropForgotten,
  type EndingLog,
  learnersOf,
  type LogRow,
  type Member,
  MemberState,
  protocolOf,
  type Seal,
  stageOf,
  type View,
  type ViewChange,
  type ViewDelta,
  type ViewParameters,
} from '../view/view.js';
import type { RowChange } from '../view/replica-set-changes.js';
import { mayResume, withoutSeal } from '../view/seals.js';
import { type Term, termOf } from '../view/terms.js';
import type { Membership } from '../view/slow-members.js';

/** A log that is to be made. */
export type NewLog = Omit<LogRow, 'log' | 'epoch' | 'ending'>;

/**
 * The next view while it is being made: the present one and what changed since. Readers see the
 * changes at once; `makeEpoch` makes one epoch of them.
 */
export class NextView {
  /** Last epoch in which each server completed or lost a copy, since this process runs. */
  readonly copiesChangedAt = new Map<Ordinal, Epoch>();
  /** The newest mark of each log, also of those that are ending. The view may have older ones. */
  readonly marks = new Map<LogId, Term>();
  /** The events of the newest epoch. */
  lastEvents: readonly EpochEvent[] = [];
  /** Both clocks at the last call of `makeEpoch`. */
  flushed = { now: 0, wallMs: 0 };
  private readonly changedMembers = new Map<Ordinal, Member>();
  /** Result of `members`; null after a change. */
  private listed: readonly Member[] | null = null;
  /** Every log as it will be. */
  private readonly logs: Map<LogId, LogRow>;
  private readonly changedLogs = new Set<LogId>();
  /** The highest number that any log was given. */
  private lastLog: LogId;
  /** Logs that get a new epoch: their replica set changed, or earlier proposals must be void. */
  private readonly newSets = new Set<LogId>();
  /** Logs that begin again, empty or from an older copy. */
  private readonly founded = new Set<LogId>();
  private newParameters: ViewParameters | null = null;
  private newChange: ViewChange | null = null;
  private newNamespaces: ReadonlyMap<number, Namespace> | null = null;
  private newUsers: Users | null = null;
  private changes = 0;
  /** Why the next epoch is made. The keys remove repetitions. */
  private readonly events = new Map<string, EpochEvent>();
  private dueMs = Infinity;
  /** Epoch in which each member got its state; without an entry: `firstEpoch`. */
  private readonly stateEpochs = new Map<Ordinal, Epoch>();
  private readonly firstEpoch: Epoch;
  /** Epoch in which each log changed last; without an entry: `firstEpoch`. */
  private readonly rowEpochs = new Map<LogId, Epoch>();
  /** Servers whose disks have no space for more data. */
  private readonly full = new Set<Ordinal>();
  /** Servers by whether they have no processor time left. */
  private readonly busy = new Map<Ordinal, boolean>();

  /** By bucket: the replicas, and former replicas that still keep their copy (M2). */
  private readonly keepers: (readonly Ordinal[])[];

  private readonly lookup = { get: (ordinal: Ordinal) => this.member(ordinal) };

  constructor(private base: View) {
    this.firstEpoch = base.epoch;
    this.keepers = base.rows.map((row) => {
      const { replicas, target, before } = row;
      if (learnersOf(row).length === 0) return replicas;
      return [...replicas, ...(before.length > 0 ? before : target)];
    });
    this.logs = new Map(base.logs);
    this.lastLog = Math.max(0, ...base.logs.keys());
    for (const { log, mark } of base.logs.values().flatMap(withFormer)) {
      if (mark !== undefined) this.marks.set(log, mark);
    }
  }

  /** The newest view that is published, or about to be. */
  get view(): View {
    return this.base;
  }

  get parameters(): ViewParameters {
    return this.newParameters ?? this.base.parameters;
  }

  get membership(): Membership {
    return { parameters: this.parameters, members: this.lookup };
  }

  get change(): ViewChange {
    return this.newChange ?? this.base.change;
  }

  /** The epoch that the draft will have. */
  get nextEpoch(): Epoch {
    return this.base.epoch + 1;
  }

  /** Grows with each change of a member or of a row. */
  get revision(): number {
    return this.changes;
  }

  /** False before the cluster has buckets, those of the draft not counted. */
  get isFounded(): boolean {
    return this.base.rows.length > 0;
  }

  get changesRows(): boolean {
    return this.changedLogs.size > 0;
  }

  /** Voids proposals to admit these learners, because they may have lost data since. */
  voidProposals(isConcerned: (learner: Ordinal) => boolean): void {
    for (const row of this.rows()) {
      if (!learnersOf(row).some(isConcerned) || this.changesSet(row.log)) continue;
      this.setRow(row, { ...row, sets: true });
    }
  }

  /** Returns the wall clock at this monotonic time. */
  wallAt(now: number): number {
    return now + (this.flushed.wallMs - this.flushed.now);
  }

  /** True when the log gets a new epoch with the next view. */
  changesSet(log: LogId): boolean {
    return this.newSets.has(log);
  }

  row(log: LogId): LogRow | undefined {
    return this.logs.get(log);
  }

  /** Every log, also those that the draft adds. A copy: callers may change rows meanwhile. */
  rows(): LogRow[] {
    return Array.from(this.logs.values());
  }

  /** Number of buckets, those of the draft included. */
  get buckets(): number {
    return bucketsIn(this.logs.values());
  }

  /** Servers that hold a bucket, or are to hold one. */
  holders(): Set<Ordinal> {
    const holders = new Set<Ordinal>();
    for (const { replicas, target } of this.logs.values()) {
      for (const server of replicas) holders.add(server);
      for (const server of target) holders.add(server);
    }
    return holders;
  }

  /** Number of the row's buckets that are new to a learner. In the others it only catches up. */
  newBuckets({ buckets }: LogRow, learner: Ordinal): number {
    return buckets.filter((bucket) => this.keepers[bucket]?.includes(learner) !== true).length;
  }

  member(ordinal: Ordinal): Member | undefined {
    return this.changedMembers.get(ordinal) ?? this.base.members.get(ordinal);
  }

  members(): readonly Member[] {
    this.listed ??= Array.from(new Map([...this.base.members, ...this.changedMembers]).values());
    return this.listed;
  }

  /**
   * Servers that may get buckets. One whose disk is full may only if it has some already. Before
   * the cluster is founded, only servers that are up may.
   */
  candidates(): Member[] {
    const known = candidates(this.members());
    const all = this.isFounded ? known : known.filter(({ ordinal }) => this.isUp(ordinal));
    return this.full.size === 0 ? all : all.filter(({ ordinal }) => !this.isClosed(ordinal));
  }

  isFull(server: Ordinal): boolean {
    return this.full.has(server);
  }

  /** True if the server is full and in sync nowhere, so that it gets no buckets. */
  isClosed(server: Ordinal): boolean {
    return this.full.has(server) && !this.rows().some(({ replicas }) => replicas.includes(server));
  }

  /** Sets the state of a server's disk. True when that changes which servers may get buckets. */
  noteDiskSpace(server: Ordinal, isFull: boolean): boolean {
    if (this.full.has(server) === isFull) return false;
    const wasClosed = this.isClosed(server);
    if (isFull) this.full.add(server);
    else this.full.delete(server);
    return wasClosed !== this.isClosed(server);
  }

  /** Notes whether a server has no processor time left. Returns true if that was not known. */
  noteBusy(server: Ordinal, isBusy: boolean): boolean {
    const wasBusy = this.busy.get(server);
    this.busy.set(server, isBusy);
    return wasBusy !== isBusy;
  }

  /** Returns undefined if the server has not reported yet. */
  isBusy(server: Ordinal): boolean | undefined {
    return this.busy.get(server);
  }

  memberById(id: string): Member | undefined {
    return this.members().find((member) => member.id === id);
  }

  nextOrdinal(): Ordinal {
    return this.members().reduce((most, { ordinal }) => Math.max(most, ordinal), 0) + 1;
  }

  readonly isUp = (ordinal: Ordinal): boolean => this.member(ordinal)?.state === MemberState.Up;

  /** The epoch in which the first view without these servers was made. */
  epochWithout(servers: readonly Ordinal[]): Epoch {
    const gone = servers.filter((server) => !this.isUp(server));
    return Math.max(0, ...gone.map((server) => this.stateEpochs.get(server) ?? this.firstEpoch));
  }

  /** The epoch in which the log's row changed last: its replicas or its target. */
  epochOf(log: LogId): Epoch {
    return this.rowEpochs.get(log) ?? this.firstEpoch;
  }

  setMember(member: Member, reason?: EpochEvent): void {
    this.changes += 1;
    const before = this.member(member.ordinal);
    if (before !== undefined) {
      assert(member.id === before.id, 'an ordinal is never reused');
      const isSame = member.givenUp === before.givenUp && member.state === before.state;
      assert(isSame || stageOf(before) !== 'removed', 'a removed server never returns');
    }
    if (before?.state !== member.state) this.stateEpochs.set(member.ordinal, this.nextEpoch);
    this.changedMembers.set(member.ordinal, member);
    this.listed = null;
    this.because(reason);
    this.dueMs = -Infinity;
  }

  /** Makes the stage of the server `removed`. */
  removeMember(member: Member, reason?: EpochEvent): void {
    const givenUp = member.givenUp || this.nextEpoch;
    this.setMember({ ...member, state: MemberState.Replaced, drained: false, givenUp }, reason);
  }

  setParameters(parameters: ViewParameters, reason?: EpochEvent): void {
    const { bucketCount, leaseMs, graceMs } = this.parameters;
    assert(parameters.bucketCount === bucketCount, 'the number of buckets is fixed');
    assert(parameters.leaseMs === leaseMs && parameters.graceMs === graceMs, 'the lease is fixed');
    assert(protocolOf({ parameters }) >= protocolOf(this), 'the protocol version never falls');
    this.newParameters = parameters;
    this.because(reason);
    this.dueMs = -Infinity;
  }

  get namespaces(): ReadonlyMap<number, Namespace> {
    return this.newNamespaces ?? this.base.namespaces;
  }

  setNamespaces(namespaces: ReadonlyMap<number, Namespace>, reason?: EpochEvent): void {
    this.newNamespaces = namespaces;
    this.because(reason);
    this.dueMs = -Infinity;
  }

  get users(): Users {
    return this.newUsers ?? this.base.users;
  }

  setUsers(users: Users, reason?: EpochEvent): void {
    this.newUsers = users;
    this.because(reason);
    this.dueMs = -Infinity;
  }

  /** Sets the state of the view change. `dueMs`: it may wait until then for its epoch. */
  setChange(change: ViewChange, dueMs = -Infinity): void {
    this.newChange = change;
    this.dueMs = Math.min(this.dueMs, dueMs);
  }

  /** `dueMs`: until then, the change may wait for others to share its epoch; by default not. */
  setRow({ log }: LogRow, change: RowChange, reason?: EpochEvent, dueMs = -Infinity): void {
    const row = this.logs.get(log) ?? violated('only a log of the view is changed');
    const { replicas, target, floor, sets, before = row.before } = change;
    const kept = replicas.join() === row.replicas.join() ? row : withoutSeal(row);
    this.enter({ ...kept, replicas, target, floor, before }, reason, dueMs);
    for (const server of [...row.replicas, ...row.target, ...replicas]) {
      const isHeld = replicas.includes(server) || target.includes(server);
      const isSame = isHeld && row.replicas.includes(server) === replicas.includes(server);
      if (!isSame) this.copiesChangedAt.set(server, this.nextEpoch);
    }
    if (!sets) return;
    this.newSets.add(log);
    // Former logs must log End under one primary, whichever of their successors the change is for.
    for (const other of groupOf(row, this.logs.values())) {
      this.enter({ ...other, replicas }, undefined, dueMs);
      this.newSets.add(other.log);
    }
  }

  /** Sets or removes the seal of a log. A change of its replicas removes it, too. */
  setSeal({ log }: LogRow, seal: Seal | null, reason?: EpochEvent): void {
    const row = this.logs.get(log) ?? violated('only a log of the view is sealed');
    this.enter(seal === null ? withoutSeal(row) : { ...row, seal }, reason);
  }

  /** Puts the newest marks of a row into the next view, as any other change of the row does. */
  storeMark(row: LogRow, reason?: EpochEvent): void {
    const isOld = withFormer(row).some(({ log, mark }) => mark !== this.marks.get(log));
    if (isOld) this.enter(this.logs.get(row.log)!, reason);
  }

  /**
   * Gives the buckets of logs with the same replicas to new logs, which begin when these have
   * logged End.
   */
  replaceLogs(former: readonly LogRow[], successors: readonly NewLog[], reason?: EpochEvent): void {
    const ending = former.map(({ log, buckets, target }) => ({ log, buckets, target }));
    const followsLoss = former.some(({ log }) => this.founded.has(log));
    for (const { log } of former) {
      this.logs.delete(log);
      this.changedLogs.delete(log);
      this.newSets.delete(log);
    }
    this.because(reason);
    for (const successor of successors) {
      this.addLog(successor, ending);
      if (followsLoss) this.foundAfterLoss(this.lastLog);
    }
  }

  /** Notes that the former logs of this one have logged End, so that it can change on its own. */
  begin(log: LogId): void {
    const row = this.logs.get(log);
    if (row === undefined || row.ending === null) return;
    this.because({ kind: 'logs-begun' });
    for (const one of groupOf(row, this.logs.values())) {
      // Until an entry is reported, the mark only excludes a disk from before this log.
      this.marks.set(one.log, termOf(one.log, 0, 1));
      this.enter({ ...one, ending: null });
    }
  }

  /** Adds a log for buckets that have none. */
  addLog(row: NewLog, ending: LogRow['ending'] = null): void {
    // Higher than every number that was used, also in views that a recovery has lost.
    this.lastLog = Math.max(FIRST_LOG + this.nextEpoch, this.lastLog + 1);
    this.enter({ ...row, log: this.lastLog, epoch: 0, ending });
    this.newSets.add(this.lastLog);
  }

  private enter(row: LogRow, reason?: EpochEvent, dueMs = -Infinity): void {
    this.changes += 1;
    this.logs.set(row.log, row);
    this.changedLogs.add(row.log);
    this.because(reason);
    this.dueMs = Math.min(this.dueMs, dueMs);
  }

  /** Makes all copies of the log from before the next epoch void. */
  foundAfterLoss(log: LogId): void {
    this.founded.add(log);
  }

  /** Adds a reason for this epoch. */
  because(reason?: EpochEvent): void {
    if (reason !== undefined) this.events.set(JSON.stringify(reason), reason);
  }

  /** Makes the changes the next view, if they are due. */
  makeEpoch(now: number, wallMs: number): ViewDelta | null {
    this.flushed = { now, wallMs };
    if (now < this.dueMs) return null;
    this.dueMs = Infinity;
    const { clusterId, epoch } = this.base;
    const toEpoch = epoch + 1;
    for (const log of this.newSets) {
      const row = this.logs.get(log);
      if (row === undefined) continue;
      const founded = this.founded.has(log) ? toEpoch : row.founded;
      this.logs.set(log, { ...row, epoch: toEpoch, founded });
      if (this.founded.has(log)) for (const one of withFormer(row)) this.marks.delete(one.log);
    }
    this.enterMarks();
    this.refill();
    const members = new Map([...this.base.members, ...this.changedMembers]);
    if (this.events.size === 0) this.because({ kind: 'sets-changed' });
    const events = Array.from(this.events.values());
    const delta: ViewDelta = {
      clusterId,
      fromEpoch: epoch,
      toEpoch,
      parameters: this.newParameters,
      members: Array.from(this.changedMembers.values()),
      rows: Array.from(this.changedLogs).flatMap((log) => this.logs.get(log) ?? []),
      change: this.newChange === null ? null : dated(this.newChange, wallMs),
      namespaces: this.newNamespaces,
      users: this.newUsers,
      reason: reasonOf(events, members),
      atMs: wallMs,
    };
    const next = applyDelta(this.base, delta) ?? violated('every bucket has a log');
    assert(bucketsIn(this.logs.values()) === next.rows.length, 'no bucket has two logs');
    for (const row of delta.rows) assertRow(row, this.base.logs.get(row.log), next);
    for (const row of delta.rows) this.noteKeepers(row);
    this.base = next;
    this.lastEvents = events;
    for (const log of this.changedLogs) this.rowEpochs.set(log, toEpoch);
    for (const log of this.rowEpochs.keys()) if (!next.logs.has(log)) this.rowEpochs.delete(log);
    dropForgotten(next, this.copiesChangedAt, this.stateEpochs, this.full, this.busy);
    this.changedMembers.clear();
    this.listed = null;
    this.changedLogs.clear();
    this.newSets.clear();
    this.founded.clear();
    this.newParameters = null;
    this.newChange = null;
    this.newNamespaces = null;
    this.newUsers = null;
    this.events.clear();
    return delta;
  }

  /** Gives the changed rows their newest marks, and forgets those of logs that are gone. */
  private enterMarks(): void {
    const { logs, marks } = this;
    if (this.changedLogs.size === 0) return;
    const marked = <Log extends EndingLog>(row: Log): Log => {
      const { mark: _, ...one } = row;
      return { ...one, ...(marks.has(one.log) && { mark: marks.get(one.log) }) } as Log;
    };
    for (const row of this.changedLogs.values().flatMap((log) => [logs.get(log) ?? []].flat())) {
      logs.set(row.log, { ...marked(row), ending: row.ending?.map(marked) ?? null });
    }
    const present = new Set(
      logs
        .values()
        .flatMap(withFormer)
        .map(({ log }) => log),
    );
    for (const log of marks.keys()) if (!present.has(log)) marks.delete(log);
  }

  /** Clears `Member.emptied` in the view that lets the server take data again. */
  private refill(): void {
    for (const { emptied: _, ...member } of this.members().filter((one) => one.emptied)) {
      const { ordinal } = member;
      const takesData = ({ replicas, target }: LogRow): boolean =>
        replicas.includes(ordinal) || (target.includes(ordinal) && this.isUp(ordinal));
      if (this.rows().some(takesData)) this.changedMembers.set(ordinal, member);
    }
  }

  private noteKeepers(row: LogRow): void {
    const isComplete = learnersOf(row).length === 0;
    // Most buckets of a log share one list. Writes wait for this view, so each list is built once.
    const lists = new Map<readonly Ordinal[], readonly Ordinal[]>();
    for (const bucket of row.buckets) {
      const former = isComplete ? row.replicas : (this.keepers[bucket] ?? row.replicas);
      if (!lists.has(former)) lists.set(former, Array.from(new Set([...row.replicas, ...former])));
      this.keepers[bucket] = lists.get(former)!;
    }
  }
}

function withFormer(row: LogRow): EndingLog[] {
  return [row, ...(row.ending ?? [])];
}

/** Asserts the invariants of a row that `view` has changed. `before`: undefined if it is new. */
function assertRow(row: LogRow, before: LogRow | undefined, view: View): void {
  const { replicas, target } = row;
  assert(replicas.length > 0, 'a replica set is never empty');
  assert(new Set(replicas).size === replicas.length, 'a replica set has no server twice');
  const areMembers = [...replicas, ...target].every((server) => view.members.has(server));
  assert(areMembers, 'only members hold a log');
  const isEmptied = replicas.some((server) => view.members.get(server)?.emptied);
  assert(!isEmptied, 'a server that counts as empty takes no writes');
  if (row.epoch === view.epoch) {
    const isAlike = (other: LogRow): boolean =>
      other.epoch === row.epoch && other.replicas.join() === replicas.join();
    assert(groupOf(row, view.logs.values()).every(isAlike), 'one primary ends the former logs');
  }
  if (before === undefined) return;
  if (row.epoch === before.epoch) {
    assert(replicas.join() === before.replicas.join(), 'another replica set has another epoch');
    const areKept = learnersOf(before).every((learner) => target.includes(learner));
    assert(areKept, 'a log that loses a learner gets another epoch');
  } else if (before.ending === null && row.founded !== view.epoch) {
    const held = [...before.replicas, ...before.target, ...mayResume(before)];
    const hasData = replicas.every((server) => held.includes(server));
    assert(hasData, 'only a learner becomes a replica, unless a loss of data was accepted');
  }
}

/** Adds the time at which the change began, and at which it finished if it has. */
function dated(change: ViewChange, atMs: number): ViewChange {
  const { phase, beganAtMs, endedAtMs } = change;
  const began = beganAtMs === 0 ? atMs : beganAtMs;
  const ended = phase === ChangePhase.Done && endedAtMs === 0 ? atMs : endedAtMs;
  return { ...change, beganAtMs: began, endedAtMs: ended };
}
