import { clock as realClock, type Timer } from '../../../runtime/clock.js';
import { thisProcess } from '../../../runtime/this-process.js';
import { PLAIN } from '../../../transport/security/credentials.js';
import type { Prng } from '../../checkers/prng.js';
import type { Clock } from '../clock.js';

/** A simulated process, as far as its event loop depends on it. */
export interface Runner {
  readonly alive: boolean;
  /** Runs `action` now or after a pause, unless the process dies before. */
  whenRunning(action: () => void): void;
}

/** Everything that shipped code reads from outside. */
interface Surroundings {
  readonly clock: typeof realClock;
  readonly process: typeof thisProcess;
  readonly connect: typeof PLAIN.connect;
  readonly random: () => number;
}

const REAL: Surroundings = {
  clock: { ...realClock },
  process: { ...thisProcess },
  connect: PLAIN.connect,
  random: Math.random,
};

let installed = REAL;

/** Assigns each field by name, because that happens twice for most events. */
function install(wanted: Surroundings): void {
  const { clock, process, connect, random } = wanted;
  installed = wanted;
  realClock.now = clock.now;
  realClock.wallMs = clock.wallMs;
  realClock.setTimeout = clock.setTimeout;
  realClock.setInterval = clock.setInterval;
  realClock.setImmediate = clock.setImmediate;
  realClock.clear = clock.clear;
  thisProcess.values = process.values;
  thisProcess.randomBytes = process.randomBytes;
  PLAIN.connect = connect;
  Math.random = random;
}

const restore = (): void => install(REAL);

class VirtualTimer implements Timer {
  isCleared = false;

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }
}

/** What only the process of a client has. */
export interface ClientSurroundings {
  readonly wallMs: () => number;
  readonly random: Prng;
  readonly connect: typeof PLAIN.connect;
}

/**
 * The event loop of a simulated process that runs shipped code. During each of its events, that
 * code has the virtual clock, and the sockets, random numbers and shared values of this process.
 */
export class EventLoop {
  private readonly own: Surroundings;

  constructor(
    private readonly clock: Clock,
    private readonly runner: Runner,
    /** Absent for a listener, which uses only the clock, and no promises. */
    private readonly client?: ClientSurroundings,
  ) {
    const { wallMs = () => clock.now, connect = REAL.connect, random } = client ?? {};
    const randomBytes = (count: number): Buffer =>
      Buffer.from(Array.from({ length: count }, () => random!.whole(0, 255)));
    this.own = {
      clock: {
        now: () => clock.now,
        wallMs,
        setTimeout: (run, ms) => this.start(new VirtualTimer(), run, ms, false),
        setInterval: (run, ms) => this.start(new VirtualTimer(), run, ms, true),
        setImmediate: (run) => this.after(0, run),
        clear: (timer) => {
          if (timer instanceof VirtualTimer) timer.isCleared = true;
        },
      },
      process: { values: new Map(), randomBytes },
      connect,
      random: () => random!.real(),
    };
  }

  /** Runs `action` in the process. An event of the simulation may enter only one client. */
  enter(action: () => void): void {
    const { clock, runner, client, own } = this;
    runner.whenRunning(() => {
      const former = installed;
      install(own);
      try {
        action();
      } catch (error) {
        clock.fail(error);
      }
      if (client === undefined) install(former);
      else clock.afterPromises(restore);
    });
  }

  after(delayMs: number, action: () => void): void {
    this.clock.after(delayMs, () => this.enter(action));
  }

  private start(timer: VirtualTimer, run: () => void, ms: number, repeats: boolean): Timer {
    this.clock.after(Math.max(1, ms), () => {
      if (timer.isCleared) return;
      this.enter(() => {
        // It may have been cleared after a pause.
        if (timer.isCleared) return;
        if (repeats) this.start(timer, run, ms, true);
        run();
      });
    });
    return timer;
  }
}
