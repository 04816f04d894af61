import { BUILD } from '../core/common/build.js';
import { slowAfterText } from '../core/view-leader/commands/cluster-settings.js';
import type { ViewParameters } from '../core/view/view.js';

/** Options of the view leader that become settings of the cluster when it is founded. */
export interface FoundingOptions {
  readonly buckets: number;
  readonly replicas: number;
  readonly policy: string;
  /** Only for the policy `shards`; otherwise 0. */
  readonly shards: number;
  readonly shardSpread: string;
  readonly minInSync: number;
  /** If shorter than `downAfterMs`, a take-over rarely waits for the lease. */
  readonly leaseMs: number;
  /** Most that a monotonic clock may run faster than another. */
  readonly maxDriftPercent: number;
  readonly rebalanceRateBytes: number;
  /** 0: slow servers stay in the write path. */
  readonly slowAfterMs: number;
}

/** Returns the settings of a new cluster. */
export function parametersOf(options: FoundingOptions): ViewParameters {
  return {
    bucketCount: options.buckets,
    replicaCount: options.replicas,
    minInSync: options.minInSync,
    policy: options.policy,
    shardCount: options.shards,
    shardSpread: options.shardSpread,
    leaseMs: options.leaseMs,
    graceMs: Math.ceil(options.leaseMs * (1 + options.maxDriftPercent / 100)),
    rebalanceRateBytes: options.rebalanceRateBytes,
    rebalancePaused: false,
    slowAfterMs: options.slowAfterMs,
    protocol: BUILD.newestProtocol,
  };
}

/** The setting that an option determines, and the command that changes it later, or ''. */
interface Decision {
  readonly of: (settings: ViewParameters) => string | number;
  readonly command: string;
}

const FIXED = '';

/** Decisions by the flag of the option. */
const DECISIONS: Readonly<Record<string, Decision>> = {
  buckets: { of: (settings) => settings.bucketCount, command: FIXED },
  replicas: { of: (settings) => settings.replicaCount, command: 'settings set replicas=' },
  policy: { of: (settings) => settings.policy, command: FIXED },
  shards: { of: (settings) => settings.shardCount, command: 'shards reshard ' },
  'shard-spread': { of: (settings) => settings.shardSpread, command: FIXED },
  'min-in-sync': { of: (settings) => settings.minInSync, command: 'settings set min-in-sync=' },
  lease: { of: (settings) => `${settings.leaseMs}ms`, command: FIXED },
  'max-drift': { of: driftOf, command: FIXED },
  'slow-after': { of: slowAfterText, command: 'settings set slow-after=' },
  'rebalance-rate': {
    of: (settings) => settings.rebalanceRateBytes,
    command: 'settings set rebalance-rate=',
  },
};

/** Flags, without dashes, of the options that apply only when a cluster is founded. */
export const FOUNDING_FLAGS: readonly string[] = Object.keys(DECISIONS);

function driftOf({ leaseMs, graceMs }: ViewParameters): number {
  return Math.round((graceMs / leaseMs - 1) * 100);
}

/**
 * Returns a message for each given option that differs from the cluster's setting. It is ignored,
 * and the message names the command that changes the setting. `given`: some of `FOUNDING_FLAGS`.
 */
export function ignoredOptions(
  given: readonly string[],
  options: FoundingOptions,
  settings: ViewParameters,
): string[] {
  const wanted = parametersOf(options);
  return given.flatMap((flag) => {
    const decision = DECISIONS[flag];
    if (decision === undefined) return [];
    const [now, value] = [decision.of(settings), decision.of(wanted)];
    if (now === value) return [];
    const change =
      decision.command === FIXED
        ? 'this setting cannot change after the cluster was created'
        : `to change it: kvs-client ${decision.command}${value}`;
    return [`--${flag} ${value} is ignored: the cluster has ${now}; ${change}`];
  });
}
