import { Buffer } from 'node:buffer';
import { performance } from 'node:perf_hooks';

import { shellLine } from '../core/common/advice.js';
import { BUILD } from '../core/common/build.js';
import type { Ordinal } from '../core/common/ids.js';
import {
  Election,
  type ElectionOutbox,
  type ElectionSettings,
  type Halt,
} from '../core/election/election.js';
import type { StoreRecord } from '../core/election/record.js';
import type { Found } from '../core/election/store-link.js';
import type { Probe } from '../core/election/succession.js';
import { type FailureDomains, NO_LOCATION } from '../core/view/failure-domains.js';
import type { View, ViewDelta } from '../core/view/view.js';
import type { LeaderReply, ViewLeader } from '../core/view-leader/view-leader.js';
import { Histogram } from '../runtime/histogram.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { Logger } from '../runtime/logger.js';
import { LoggedProblem } from '../runtime/logged-problem.js';
import type { Credentials } from '../transport/security/credentials.js';
import type { ViewStore } from '../viewstore/port.js';
import { decodeRecord, encodeRecord, FULL_RECORD_BYTES } from '../viewstore/record-codec.js';
import type { ListLeadersRequest, ViewLeaderStatus } from '../wire/gen/kvs/v1/leader.js';
import type { LeaderDriver, TenureHost } from './driver.js';
import { StandbyProber } from './standby-prober.js';
import type { LeaderList, Roles } from './roles.js';

/** Time after which a call to the store is given up, ms. Later calls do not wait for that. */
const CALL_MS = 4000;

export interface ElectionCallbacks {
  /** Creates the driver of a new tenure. */
  begin(view: View | null, isTakeover: boolean): LeaderDriver;
  /** Called after each batch of inputs. */
  onFlushed(): void;
  /** The process cannot continue. */
  onFatal(error: Error): void;
}

/** Runs the `Election` on the real clock, store and network. */
export class ElectionDriver implements ElectionOutbox, Roles, TenureHost {
  readonly election: Election;
  /** Null while this process has no tenure. */
  driver: LeaderDriver | null = null;
  /** The error of the last call to the store that failed. */
  failure: KvsError | null = null;
  readonly loopDelay = new Histogram();
  readonly storeCalls = new Histogram();
  private readonly prober: StandbyProber;
  private ticker: NodeJS.Timeout | undefined;
  /** When the timer last fired, and when it is to fire next. */
  private tickedMs = performance.now();
  private dueMs = Infinity;
  private readonly calls = new Set<AbortController>();
  /** The last result of a read, so that an unchanged value is not decoded again. */
  private last: { readonly bytes: Uint8Array; readonly found: Found } | null = null;
  /** When the last successful call to the store began. */
  private confirmedMs = 0;
  private recordBytes = 0;
  private isFlushDue = false;
  private isStopped = false;
  private readonly storeProblem: LoggedProblem;
  /** Id of the other view leader that was logged as active last. */
  private loggedActive = '';
  private wasActive = false;
  private roleSinceMs = Date.now();

  constructor(
    private readonly settings: ElectionSettings & { readonly location: FailureDomains },
    private readonly store: ViewStore,
    credentials: Credentials,
    private readonly log: Logger,
    private readonly callbacks: ElectionCallbacks,
  ) {
    this.storeProblem = new LoggedProblem(log);
    this.election = new Election(settings, this);
    this.prober = new StandbyProber(
      { ...settings.self, ...settings.location, build: BUILD },
      credentials,
    );
    this.tickSoon();
    this.election.tick(performance.now(), Date.now());
  }

  get isStoreFull(): boolean {
    return this.settings.isShared && this.recordBytes >= FULL_RECORD_BYTES;
  }

  /** Time since the store last answered. Unlike the times of the election, it includes stalls. */
  get viewAgeMs(): number {
    return Math.round(performance.now() - this.confirmedMs);
  }

  tick(): void {
    this.election.tick(performance.now(), Date.now());
    this.flush();
  }

  /** Inputs that arrive together share one epoch. */
  flushSoon(): void {
    if (this.isFlushDue) return;
    this.isFlushDue = true;
    setImmediate(() => {
      this.isFlushDue = false;
      this.flush();
    });
  }

  /** Stops after the commands under way are stored, or after `mostMs`. */
  async finish(mostMs: number): Promise<void> {
    await new Promise((resolve) => {
      setTimeout(resolve, mostMs).unref();
      this.election.whenStored(resolve, false);
      this.flushSoon();
    });
    // The answers leave first.
    await new Promise(setImmediate);
    this.stop();
  }

  /** Gives up the role. A standby takes over with its next probe, so no write is needed. */
  stop(): void {
    this.isStopped = true;
    clearTimeout(this.ticker);
    this.election.stop();
    this.prober.close();
    for (const call of this.calls) call.abort();
  }

  // Roles

  list(): LeaderList {
    const { election, settings } = this;
    const { isActive, record, problem } = election;
    const { self, isShared: shared } = settings;
    const role = isActive ? 'active' : 'standby';
    const own = {
      ...self,
      ...settings.location,
      build: BUILD,
      role,
      silentMs: 0,
      sinceMs: this.roleSinceMs,
    };
    const others = this.others().filter(({ address }) => address !== self.address);
    const named = record.active?.address ?? '';
    return {
      id: this.isStopped ? '' : self.id,
      role,
      active: isActive || named !== self.address ? named : '',
      leaders: [own, ...others].toSorted((one, other) => one.address.localeCompare(other.address)),
      store: { name: this.store.name, shared, problem },
      takeovers: record.claim,
    };
  }

  onProbe({ id, address, zone, machine, build, seeker }: ListLeadersRequest): void {
    if (seeker) this.election.onServer(seeker);
    if (id !== '') this.election.onProbe({ id, address }, { zone, machine }, build);
  }

  // ElectionOutbox

  read(call: number): void {
    void this.call(call, async (signal) => {
      const value = await this.store.read(signal);
      return () => {
        const { last } = this;
        const isSame =
          value !== null &&
          value.version === last?.found.version &&
          Buffer.compare(value.bytes, last.bytes) === 0;
        const found = isSame ? last.found : decodeRecord(value, this.store.name);
        this.last = value === null ? null : { bytes: value.bytes, found };
        this.election.onRead(call, found, performance.now());
      };
    });
  }

  write(call: number, expected: string | null, record: StoreRecord): void {
    const bytes = encodeRecord(record);
    this.recordBytes = bytes.length;
    void this.call(call, async (signal) => {
      const version = await this.store.write(expected, bytes, signal);
      return () => {
        if (version !== null) this.last = { bytes, found: { version, record } };
        this.election.onWritten(call, version, performance.now());
      };
    });
  }

  probe(probe: Probe): void {
    this.prober.probe(probe, (result) => {
      this.election.onProbed(probe, result, performance.now());
      this.flushSoon();
    });
  }

  begin(view: View | null, isTakeover: boolean): ViewLeader {
    this.prober.close();
    this.driver = this.callbacks.begin(view, isTakeover);
    return this.driver.machine;
  }

  end(): void {
    const { driver } = this;
    this.driver = null;
    driver?.end();
  }

  publish(delta: ViewDelta, view: View): void {
    this.driver?.publish(delta, view);
    const level = this.driver?.epochs.isFault(view.epoch) === true ? 'warn' : 'info';
    this.log[level]({ epoch: view.epoch }, view.reason);
  }

  send(to: Ordinal, message: LeaderReply): void {
    this.driver?.send(to, message);
  }

  tryConnect(to: Ordinal, address: string): void {
    this.driver?.tryConnect(to, address);
  }

  halt(why: Halt): void {
    this.callbacks.onFatal(haltError(why, this.store.name, this.election.record));
  }

  note(what: string, isFault = false): void {
    if (this.settings.isShared) this.log[isFault ? 'warn' : 'info'](what);
  }

  /** Makes one call to the store. `start` resolves to the function that handles its result. */
  private async call(
    call: number,
    start: (signal: AbortSignal) => Promise<() => void>,
  ): Promise<void> {
    const abort = new AbortController();
    const timer = setTimeout(() => abort.abort(), CALL_MS);
    this.calls.add(abort);
    const beganMs = performance.now();
    const answered = start(abort.signal).then((result) => {
      this.confirmedMs = Math.max(this.confirmedMs, beganMs);
      return result;
    });
    const handle = await answered.catch((error: unknown) => () => {
      // Stores reject with a `KvsError` if a later call may succeed.
      if (!(error instanceof KvsError)) throw error;
      this.failure = error;
      this.election.onFailed(call, `${error.message}; ${error.hint}`, !error.retryable);
    });
    this.storeCalls.observe(performance.now() - beganMs);
    clearTimeout(timer);
    this.calls.delete(abort);
    if (this.isStopped) return;
    try {
      handle();
    } catch (error) {
      this.stop();
      this.callbacks.onFatal(error instanceof Error ? error : new Error(String(error)));
    }
    this.flushSoon();
  }

  private flush(): void {
    if (this.isStopped) return;
    this.election.flush(performance.now(), Date.now());
    this.logChanges();
    this.callbacks.onFlushed();
    this.tickSoon();
  }

  /** Sets the timer, unless it fires in time already. */
  private tickSoon(): void {
    const now = performance.now();
    const dueMs = Math.max(now, this.tickedMs + this.election.tickMs);
    if (this.isStopped || dueMs >= this.dueMs) return;
    this.dueMs = dueMs;
    clearTimeout(this.ticker);
    const fire = (): void => {
      this.tickedMs = performance.now();
      this.loopDelay.observe(Math.max(0, this.tickedMs - dueMs));
      this.dueMs = Infinity;
      this.tick();
    };
    this.ticker = setTimeout(fire, Math.ceil(dueMs - now));
  }

  private logChanges(): void {
    const { storeProblem, election } = this;
    const { problem, isActive, record } = election;
    if (problem === '') storeProblem.resolve('the view store works again');
    else
      storeProblem.report(
        'error',
        `the cluster's configuration cannot change until its store works: ${problem}`,
      );
    const other = record.active?.id === this.settings.self.id ? null : record.active;
    if (isActive !== this.wasActive) this.roleSinceMs = Date.now();
    if (isActive && !this.wasActive) this.note('this view leader is active');
    if (other !== null && other.id !== this.loggedActive) {
      this.note(`standing by for the view leader at ${other.address}`);
    }
    this.wasActive = isActive;
    this.loggedActive = other?.id ?? '';
  }

  private others(): ViewLeaderStatus[] {
    const { isActive, standbys, ranMs, record } = this.election;
    if (isActive) {
      return Array.from(standbys.all, ([address, { id, heardMs, location, build }]) => {
        return {
          id,
          address,
          ...location,
          build,
          role: 'standby',
          silentMs: Math.round(ranMs - heardMs),
          sinceMs: 0,
        };
      });
    }
    const { answer, answeredMs } = this.prober;
    const ageMs = Math.round(performance.now() - answeredMs);
    if (answer !== null && answer.id === record.active?.id) {
      return answer.leaders.map((one) => ({ ...one, silentMs: one.silentMs + ageMs }));
    }
    return record.leaders.map((address) => {
      const role = address === record.active?.address ? 'active' : 'standby';
      return { id: '', address, ...NO_LOCATION, role, silentMs: ageMs, sinceMs: 0 };
    });
  }
}

function haltError(why: Halt, store: string, { view, movedTo }: StoreRecord): KvsError {
  const cluster = `cluster ${view?.clusterId}`;
  switch (why) {
    case 'moved':
      return KvsError.ofProcess(
        'VIEW_MOVED',
        `the configuration of ${cluster} has moved from ${store} to ${movedTo}`,
        `start with --view-store ${shellLine([movedTo ?? ''])}; if the move was interrupted, add ` +
          `--move-from ${shellLine([store])}`,
      );
    case 'foreign':
      return KvsError.ofProcess(
        'FOREIGN_CLUSTER',
        `${store} now holds another cluster, ${view?.clusterId}; nothing was changed`,
        "give each cluster its own --view-store; to rebuild this cluster's configuration in " +
          'an empty store, use --recover',
      );
    case 'sound':
      return KvsError.ofProcess(
        'NOTHING_TO_RECOVER',
        `there is nothing to recover: ${store} holds the configuration of ${cluster}; nothing ` +
          'was changed',
        'start without --recover; to recover another cluster, name an empty store or directory',
      );
  }
}
