import type { Injector } from '../faults/injector.js';
import type { LastingKind } from '../faults/lasting-faults.js';
import { CALM } from '../network.js';
import type { ProcessSabotage } from '../server-process.js';
import type { Settings } from '../settings.js';

/**
 * A deliberate violation of one promise, installed from outside, so the production code does not
 * contain it. The simulator must catch each one; otherwise its checks prove nothing.
 */
export interface Sabotage extends ProcessSabotage {
  readonly name: string;
  /** The promise that is broken, and how. */
  readonly breaks: string;
  /** Changes the settings if the violation is rare with others. */
  settings?(drawn: Settings): Settings;
  /** The faults that reveal the violation; drawn at random if absent. */
  readonly faults?: readonly Injector[];
  /** The lasting fault that reveals it; drawn at random, and in some runs only, if absent. */
  readonly lasting?: LastingKind;
  /** Number of clients of a causal namespace that are needed. */
  readonly causal?: number;
  /** Number of clients of an ordered namespace that are needed. */
  readonly ordered?: number;
  /** Number of clients that are needed to watch hashed keys. */
  readonly watchers?: number;
  /** True if clients need users with changing permissions. Other sabotages run without users. */
  readonly users?: boolean;
  /** True if a client is needed that sends operations behind unanswered writes. */
  readonly pipelines?: boolean;
  /** True if transactions must come in bursts: see `formGroups`. */
  readonly groups?: boolean;
  /** True if a client must expire and clear keys. Other sabotages run without it. */
  readonly rangeOwner?: boolean;
  /** True if a client must take backups. Other sabotages run without it. */
  readonly backups?: boolean;
  /** True if a `HostileClient` is needed. */
  readonly hostile?: boolean;
  /** True if a `LongMove` is needed. Other sabotages run without it. */
  readonly longMove?: boolean;
  /** True if `SmallDisks` are needed. Other sabotages run without them. */
  readonly smallDisks?: boolean;
  /** True if a `Contention` is needed. Other sabotages run without it. */
  readonly contention?: boolean;
  /** True if `Stops` are needed. Other sabotages run without them. */
  readonly stops?: boolean;
  /** True if only `OutdatedDisks` are needed. Other sabotages run without them. */
  readonly outdated?: boolean;
  /** True if only `CheckoutClients` are needed. Other sabotages run without them. */
  readonly checkouts?: boolean;
  /** Replaces methods for one run. The returned function restores them. */
  install?(): () => void;
}

/** No sabotage. */
export const HONEST: Sabotage = { name: '', breaks: '' };

/**
 * Returns the `settings` of a sabotage that shows only under frequent faults, with `more` changes.
 * A sabotage that is caught in a few seeds needs no first seed, which any change of a trace spoils.
 */
export function stormy(
  more: (drawn: Settings) => Partial<Settings> = () => ({}),
): (drawn: Settings) => Settings {
  return (drawn) => ({
    ...drawn,
    servers: Math.max(3, drawn.servers),
    faultEveryMs: 400,
    ...more(drawn),
  });
}

/** Like `stormy`, with three replicas of which one is enough for writes, and six clients. */
export function replicated(
  more: (drawn: Settings) => Partial<Settings> = () => ({}),
): (drawn: Settings) => Settings {
  return stormy((drawn) => ({
    clients: 6,
    thinkMs: 15,
    view: { ...drawn.view, replicaCount: 3, minInSync: 1, policy: 'ring', shardCount: 0 },
    ...more(drawn),
  }));
}

/** Two servers and replicas, one client, a calm network and rare digests, with `more` changes. */
export function quiet(more: Partial<Settings>, minInSync = 2): (drawn: Settings) => Settings {
  return ({ view, server, leader, disk, ...drawn }) => ({
    ...drawn,
    servers: 2,
    joinsLater: 0,
    clients: 1,
    chaosMs: 15_000,
    view: { ...view, replicaCount: 2, minInSync, policy: 'ring', shardCount: 0 },
    server: { ...server, digestEveryMs: 60_000 },
    leader: { ...leader, replaceAfterMs: 60_000 },
    disk: { ...disk, stall: 0 },
    weather: CALM,
    ...more,
  });
}

/** Six busy clients on three keys in different logs, with slow disks and without faults. */
export function contended({ view, ...drawn }: Settings): Settings {
  return {
    ...drawn,
    servers: 3,
    clients: 6,
    keys: 3,
    thinkMs: 4,
    attemptMs: 1_500,
    faultEveryMs: 100_000,
    view: {
      ...view,
      bucketCount: 16,
      replicaCount: 1,
      minInSync: 1,
      policy: 'ring',
      shardCount: 0,
    },
    disk: { minFlushMs: 20, maxFlushMs: 40, stall: 0 },
    weather: CALM,
  };
}
