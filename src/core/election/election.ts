import type { Build } from '../common/build.js';
import { assert } from '../common/assert.js';
import type { Ordinal } from '../common/ids.js';
import type { FailureDomains } from '../view/failure-domains.js';
import type { LeaderMessage } from '../protocol/messages.js';
import { isExpected, type View } from '../view/view.js';
import type { RegisterAnswer, Registrant } from '../view-leader/registration.js';
import type { LeaderOutbox, ViewLeader } from '../view-leader/view-leader.js';
import { Callers } from './callers.js';
import { type Candidate, lacksView, soundView, type StoreRecord, withView } from './record.js';
import { Standbys } from './standbys.js';
import { type Found, type Learned, type StoreCalls, StoreLink } from './store-link.js';
import { type Probe, type ProbeResult, Succession } from './succession.js';
import { type OnStored, type Reply, Tenure } from './tenure.js';

/** Interval of ticks, and the longest one at rest, which must not look like a stall, ms. */
const TICK_MS = 50;
const RESTING_MS = 250;
/** A view leader may rest after this time without a command, a registration or an epoch, ms. */
const REST_AFTER_MS = 2000;
/** At most this much of the time between two inputs counts, because the rest is a stall, ms. */
const MOST_STEP_MS = 150;
/** Verdicts expire when the store has been away for this many times `storeMs`. */
const STALE = 5;

export interface ElectionSettings {
  readonly self: Candidate;
  /** False for a store that only one process can open. That process claims it at once. */
  readonly isShared: boolean;
  /** Silence of the active view leader after which a standby takes over, ms. */
  readonly silenceMs: number;
  /** Time within which a healthy store answers, ms. The other times are multiples of it. */
  readonly storeMs: number;
  /** True if this process is to rebuild a lost view, and pass it to `Election.recover`. */
  readonly recovers: boolean;
}

/** `moved`: to another store · `foreign`: another cluster took its place · `sound`: not lost */
export type Halt = 'moved' | 'foreign' | 'sound';

/** Effects of the election. `publish` and `send` are called when their epoch is stored (V1). */
export interface ElectionOutbox extends StoreCalls, LeaderOutbox {
  /** Asks the active view leader how it is. `Election.onProbed` gets the result, if any. */
  probe(probe: Probe): void;
  /** Creates the machine of a new tenure. `isTakeover`: a view leader was active just before. */
  begin(view: View | null, isTakeover: boolean): ViewLeader;
  /** The tenure is over. Streams must close, so that servers and clients find the active one. */
  end(): void;
  /** The process must exit, because of the view that the store has. */
  halt(why: Halt): void;
  /** A sentence for the log. */
  note(what: string, isFault?: boolean): void;
}

/**
 * Decides whether this process is the active view leader, and stores its views (H1, V1).
 *
 * Safety rests on the store's compare-and-set alone. A claim replaces the record, so every later
 * write of the former view leader fails. Nothing is sent before it is stored, and no request is
 * answered before a later call has shown that this process is still active. See
 * docs/internals/failures.md.
 */
export class Election {
  /** Null while this process does not lead. */
  tenure: Tenure | null = null;
  readonly standbys: Standbys;
  /** Time for which this process has run, without its stalls, ms. All waits count in it. */
  ranMs = 0;
  private readonly link: StoreLink;
  private readonly succession: Succession;
  private readonly callers: Callers;
  private inputMs = Infinity;
  private wallMs = 0;
  /** `ranMs` when something last waited for the store. */
  private activeMs = 0;
  /** True while the record is one that this process has written, and names it as active. */
  private holds = false;
  private recovers: boolean;
  private recovered: View | null = null;
  /** True while the wanted record is a claim that `succession` has advised. */
  private isClaiming = false;
  private isHalted = false;

  constructor(
    private readonly settings: ElectionSettings,
    private readonly outbox: ElectionOutbox,
  ) {
    const { self, silenceMs, storeMs } = settings;
    this.link = new StoreLink(self.id, storeMs, outbox);
    this.succession = new Succession(silenceMs, storeMs);
    this.callers = new Callers(Math.max(silenceMs, storeMs));
    this.standbys = new Standbys(self.address);
    this.recovers = settings.recovers;
  }

  /** The newest record that this process knows. */
  get record(): StoreRecord {
    return this.link.record;
  }

  /** True if this process believes that it is active. It has no tenure while the view is lost. */
  get isActive(): boolean {
    return this.holds;
  }

  /** False until the store has answered once. */
  get isKnown(): boolean {
    return this.link.isKnown;
  }

  /** True while changes wait for the store. */
  get isWriting(): boolean {
    return this.link.wanted !== null || Boolean(this.tenure?.next);
  }

  get isRecovering(): boolean {
    return this.recovers;
  }

  /** Why the store counts as away; '' if it does not. */
  get problem(): string {
    return this.link.problem(this.ranMs);
  }

  /** Interval from the last tick to the next. Read it after each `flush`, which may shorten it. */
  get tickMs(): number {
    const isCalm = !this.settings.isShared && this.ranMs - this.activeMs >= REST_AFTER_MS;
    const restMs = isCalm ? (this.tenure?.leader.restMs ?? 0) : 0;
    return Math.max(TICK_MS, Math.min(RESTING_MS, restMs));
  }

  /** Call at the interval `tickMs`, with both clocks read at the same moment, and then `flush`. */
  tick(now: number, wallMs: number): void {
    if (!this.advance(now)) return;
    const { link, tenure, ranMs } = this;
    this.wallMs = wallMs;
    link.tick(ranMs);
    tenure?.tick(now, wallMs);
    if (this.problem === '') return;
    this.succession.onStoreAway(this.isLongAway, ranMs);
    tenure?.onStoreAway();
    if (this.holds && this.mayBeReplaced()) {
      this.resign('it cannot use the view store, and a standby may have taken over');
    } else if (tenure?.isStale === false && this.isLongAway) {
      tenure.expire();
      this.claim(this.record);
    }
  }

  /** Finishes a batch of inputs: claims the store, or stores what has changed, if that is due. */
  flush(now: number, wallMs: number): void {
    if (!this.advance(now) || !this.link.isKnown) return;
    const { link, tenure, ranMs, record } = this;
    if (!this.holds) {
      assert(tenure === null, 'a standby has no tenure');
      this.standBy();
      return;
    }
    assert(record.active?.id === this.settings.self.id, 'the store names the active view leader');
    if (link.wanted !== null) return;
    const needsCall = tenure?.flush(link.calls, now, wallMs) === true;
    if (needsCall || this.isWriting) this.activeMs = ranMs;
    const leaders = this.standbys.addresses(ranMs);
    // It yields only to a standby with more servers, so the role cannot go round in a circle.
    const answersChallenge =
      link.challengedMs < Infinity &&
      (tenure === null || this.callers.count(ranMs) >= link.challengers);
    if (tenure?.next && !tenure.awaitsServers(this.settings.storeMs, ranMs)) {
      const follows = tenure.next.delta.fromEpoch === (record.view?.epoch ?? 0);
      assert(follows, 'a stored view is replaced only by the next one');
      link.write(withView({ ...record, leaders }, tenure.next.view), ranMs);
    } else if (this.recovered !== null) {
      link.write(
        withView({ ...record, active: this.settings.self, loss: '' }, this.recovered),
        ranMs,
      );
    } else if (leaders.join() !== record.leaders.join() || answersChallenge) {
      link.write({ ...record, leaders }, ranMs);
    } else if (needsCall) link.read(ranMs);
  }

  /**
   * Calls `done` when all changes so far are stored. `isPatient`: it also waits while the store is
   * away, until the tenure expires.
   */
  whenStored(done: OnStored, isPatient = true): void {
    if (this.tenure === null) done(false);
    else this.tenure.wait(done, isPatient);
  }

  /** Registers a server. `done` gets null if the server must try again. */
  register(
    request: Registrant,
    certificate: string | null,
    now: number,
    done: (answer: RegisterAnswer | null) => void,
  ): void {
    const { tenure } = this;
    if (tenure === null || tenure.isStale || this.revealsLoss(request)) {
      done(null);
      return;
    }
    this.onServer(request.id);
    const answer = tenure.leader.registrar.register(request, certificate, now);
    if (answer.ok) tenure.onRegistered(request.id, this.ranMs);
    const onStored: OnStored = (isStored) => {
      if (isStored) done(answer.ok ? { ...answer, view: tenure.view } : answer);
      else done(null);
    };
    tenure.wait(onStored, true, answer.ok ? answer.ordinal : null);
  }

  /** Handles a message of a server. Answers go to `reply`. */
  step(from: Ordinal, message: LeaderMessage, now: number, reply: Reply): void {
    const { tenure } = this;
    if (tenure === null) return;
    const member = tenure.view.members.get(from);
    if (member !== undefined) this.onServer(member.id);
    if (message.type === 'heartbeat' && message.epoch > tenure.view.epoch) {
      // The registration shows whether there is a successor, or the store has lost epochs.
      const what = `this server has a newer epoch (${message.epoch}) than the view leader`;
      reply({ type: 'refusal', code: 'REGISTER_AGAIN', message: what });
    } else tenure.step(from, message, now, reply);
  }

  /** Takes the view that was rebuilt from the servers' copies. */
  recover(view: View): void {
    if (this.recovers) this.recovered = view;
  }

  /** A server has turned to this process. Call it if one reports that it misses the active one. */
  onServer(id: string): void {
    if (this.settings.isShared) this.callers.heard(id, this.ranMs);
  }

  /** A standby has sent a probe. */
  onProbe({ id, address }: Candidate, location?: FailureDomains, build?: Build): void {
    if (this.holds && this.settings.isShared)
      this.standbys.heard(id, address, this.ranMs, location, build);
  }

  onProbed(probe: Probe, result: ProbeResult, now: number): void {
    if (!this.advance(now) || this.needsRole) return;
    // Reports from before a takeover or the end of a stall must have expired.
    const isLasting = this.ranMs - this.callers.grownMs > 2 * this.callers.keptMs;
    if (result === 'healthy' && isLasting && this.hasMostServers) this.succession.onDeserted();
    else this.succession.onProbed(probe, result, this.ranMs);
  }

  onRead(call: number, found: Found, now: number): void {
    if (!this.advance(now)) return;
    const { record, isKnown } = this.link;
    const learned = this.link.onRead(call, found, this.ranMs);
    if (learned === 'replaced') this.onReplaced(record, isKnown);
    else this.onLearned(call, learned);
  }

  /** `version`: null if the comparison failed. */
  onWritten(call: number, version: string | null, now: number): void {
    if (this.advance(now)) this.onLearned(call, this.link.onWritten(call, version, this.ranMs));
  }

  /** See `StoreLink.onFailed`. */
  onFailed(call: number, why: string, isRefusal: boolean): void {
    this.link.onFailed(call, why, isRefusal);
  }

  /** Steps down, and ignores all later inputs. */
  stop(): void {
    this.isHalted = true;
    this.holds = false;
    this.endTenure();
  }

  /** True if the store has been away for `STALE` × `storeMs`, so verdicts are out of date. */
  private get isLongAway(): boolean {
    return this.link.waitedMs(this.ranMs) >= STALE * this.settings.storeMs;
  }

  /** A process that is to recover the view must get the role, also from a healthy view leader. */
  private get needsRole(): boolean {
    return this.recovers && this.record.active?.recovers !== true;
  }

  private get hasMostServers(): boolean {
    const servers = Array.from(soundView(this.record)?.members.values() ?? []).filter(isExpected);
    return servers.length > 0 && 2 * this.callers.count(this.ranMs) > servers.length;
  }

  /** Returns false if the machine has stopped. */
  private advance(now: number): boolean {
    if (this.isHalted) return false;
    const stepMs = Math.max(0, now - this.inputMs);
    this.inputMs = now;
    this.ranMs += Math.min(stepMs, MOST_STEP_MS);
    // A standby may have taken over during a stall.
    if (this.holds && stepMs > 2 * MOST_STEP_MS) this.link.read(this.ranMs);
    if (stepMs > this.settings.silenceMs) this.succession.onStalled(stepMs, this.holds, this.ranMs);
    return true;
  }

  /**
   * True if all standbys have stopped probing since about the last answer of the store. A weaker
   * sign is not enough, because clients cannot start while no view leader is active.
   */
  private mayBeReplaced(): boolean {
    const { silenceMs, storeMs } = this.settings;
    const { heardMs } = this.standbys;
    return heardMs < this.ranMs - 2 * silenceMs && heardMs > this.link.answeredMs - STALE * storeMs;
  }

  private standBy(): void {
    const { link, succession, ranMs, record } = this;
    const { self } = this.settings;
    if (record.active?.id === self.id) {
      if (link.wanted === null) this.claim(record);
      return;
    }
    const before = record.leaders.filter((other) => other < self.address);
    const rank = before.filter((other) => other !== record.active?.address).length;
    if (succession.awaitsStore(rank, link.answeredMs, ranMs)) link.refresh(ranMs);
    const probe = succession.probe(rank, link.answeredMs, ranMs);
    if (probe !== null) this.outbox.probe(probe);
    const mustWait = this.isLongAway || this.challenge();
    // A standby that no server has called may reach none, so the other standbys claim first.
    const turn = this.callers.count(ranMs) > 0 ? rank : Infinity;
    const why = mustWait ? '' : succession.verdict(turn, link.answeredMs, ranMs);
    if (why !== '' && link.wanted === null) {
      const reason = this.recovers ? 'this view leader was started with --recover' : why;
      this.outbox.note(`claiming the active role, because ${reason}`);
      this.claim(record);
      this.isClaiming = true;
    } else if (why === '' && this.isClaiming) {
      link.withdraw();
      this.isClaiming = false;
    }
  }

  /** Challenges the active view leader if that is due. Returns true if a claim must wait for it. */
  private challenge(): boolean {
    const { link, succession, ranMs } = this;
    // The address of this process belongs to no other live one, unless that has deposed it.
    const isFormerStart =
      this.record.active?.address === this.settings.self.address && !succession.isWary(ranMs);
    if (this.needsRole || isFormerStart || link.wanted !== null || succession.trustsProbes(ranMs))
      return false;
    const servers = this.callers.count(ranMs);
    const grownMs = servers > 0 ? this.callers.grownMs : -Infinity;
    const alarmedMs = this.hasMostServers ? ranMs : grownMs;
    if (succession.isChallengeDue(alarmedMs, ranMs)) link.challenge(servers, ranMs);
    const dueMs = link.challengedMs + succession.challengeMs(ranMs) + 2 * link.usualMs;
    if (link.answeredMs >= dueMs) return false;
    if (ranMs >= dueMs) link.refresh(ranMs);
    return true;
  }

  private claim(record: StoreRecord): void {
    this.isClaiming = false;
    const { self, isShared } = this.settings;
    const claim = Math.max(record.claim + 1, this.wallMs);
    const others = isShared ? record.leaders.filter((address) => address !== self.address) : [];
    const leaders = [self.address, ...others].toSorted();
    const active: Candidate = this.recovers ? { ...self, recovers: true } : self;
    this.link.write({ ...record, active, claim, leaders }, this.ranMs);
  }

  private onLearned(call: number, learned: Learned): void {
    if (learned === 'nothing') return;
    const { tenure, record, settings } = this;
    if (tenure?.isStale === false) tenure.onConfirmed(call, record.view);
    if (learned !== 'stored' || tenure?.isStale === false) return;
    this.isClaiming = false;
    this.succession.follow(record.active, this.ranMs);
    if (record.active?.id !== settings.self.id) return;
    if (!this.holds) this.standbys.reset(settings.isShared ? record.leaders : [], this.ranMs);
    this.holds = true;
    this.endTenure();
    const wasRecovery = this.recovers;
    if (soundView(record) !== null) this.endRecovery();
    if (record.loss !== '' || this.recovers) return;
    const isTakeover = this.succession.hasSeenLeader && !wasRecovery;
    this.tenure = new Tenure(this.outbox.begin(record.view, isTakeover), this.outbox, this.ranMs);
    this.succession.hasSeenLeader = true;
  }

  /** The store has a record that this process did not expect. */
  private onReplaced(former: StoreRecord, wasKnown: boolean): void {
    const { record, succession, settings } = this;
    const { active, view } = record;
    this.isClaiming = false;
    const isOwn = active?.id === settings.self.id;
    if (this.holds && !isOwn) succession.onDeposed(this.ranMs);
    if (!isOwn && active?.id !== former.active?.id) this.callers.clear();
    if (this.holds) this.resign(active && !isOwn ? describe(active) : 'the view store was changed');
    succession.follow(active, this.ranMs);
    const [known, sound] = [soundView(former), soundView(record)];
    if (record.movedTo !== '') this.halt('moved');
    else if (known !== null && sound !== null && known.clusterId !== sound.clusterId) {
      this.halt('foreign');
    } else if (known !== null && record.loss === '' && (view?.epoch ?? 0) < known.epoch) {
      const loss = `its epoch fell from ${known.epoch} to ${view?.epoch ?? 0}`;
      // The active one stays, because it may be recovering the view already.
      this.link.write({ ...former, active, loss }, this.ranMs);
    } else if (this.recovers && sound !== null) {
      if (wasKnown) this.endRecovery();
      else this.halt('sound');
    } else if (!settings.isShared || (this.recovers && !wasKnown)) this.claim(record);
  }

  /**
   * True if the server has a view that the record lacks. Either a successor made it, or the store
   * has lost it. The write decides, because it succeeds only if there is no successor.
   */
  private revealsLoss({ id, clusterId, epoch, viewAtMs }: Registrant): boolean {
    const { record } = this;
    if (record.view?.clusterId !== clusterId || viewAtMs === undefined) return false;
    if (!lacksView(record, epoch, viewAtMs)) return false;
    const known = record.view.members.values().find((one) => one.id === id);
    const server = known?.ordinal ?? id;
    this.resign(`server ${server} has a cluster configuration that is not in the view store`);
    const loss = `it has epoch ${record.view.epoch}, and lacks epoch ${epoch} of server ${server}`;
    this.claim({ ...record, loss });
    return true;
  }

  private resign(why: string): void {
    this.outbox.note(`this view leader is no longer active, because ${why}`, true);
    this.holds = false;
    this.link.withdraw();
    this.endTenure();
  }

  private endTenure(): void {
    const { tenure } = this;
    if (tenure === null) return;
    this.tenure = null;
    tenure.expire();
    this.outbox.end();
  }

  private endRecovery(): void {
    this.recovers = false;
    this.recovered = null;
  }

  private halt(why: Halt): void {
    this.stop();
    this.outbox.halt(why);
  }
}

function describe({ address }: Candidate): string {
  return `the view leader at ${address} has taken over`;
}
