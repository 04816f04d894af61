import type { NextView } from '../next-view.js';
import { cannot, type OperatorRefusal } from '../operator-refusal.js';
import type { Planner } from '../rebalance/planner.js';
import { type PreviewAnswer, previewOf } from '../rebalance/preview.js';
import type { BucketId, Version } from '../../common/ids.js';
import { LIMITS } from '../../common/limits.js';
import { AHEAD_MS, floorAfterLoss, floorAfterReport, isAhead } from '../../common/version-floor.js';
import { bucketOf } from '../../view/key-location.js';
import { keyIn, liveNamespaces } from '../../view/namespace.js';
import type { View, ViewParameters } from '../../view/view.js';

/** The settings that an operator may change while the cluster runs; what is absent stays. */
export interface SettingsChange {
  readonly replicas?: number | undefined;
  readonly minInSync?: number | undefined;
  /** Bytes per second that one server may fetch for a move; 0: as fast as the load allows. */
  readonly rebalanceRateBytes?: number | undefined;
  /** Least wait for a replica after which it counts as slow; 0: no server ever does. */
  readonly slowAfterMs?: number | undefined;
}

/** Effects of the change, one sentence each. */
export type SettingsAnswer =
  { readonly ok: true; readonly effects: readonly string[] } | OperatorRefusal;

/**
 * The settings of the cluster are part of its view. They are taken from the options of the view
 * leader when the cluster is founded, and change only by a command after that.
 */
export class ClusterSettings {
  /** The last floor that this process set for a restore or a loss, and when, monotonic ms. */
  private raised: { readonly floor: Version; readonly atMs: number } | null = null;

  constructor(
    private readonly draft: NextView,
    private readonly planner: Planner,
  ) {}

  /** Changes the settings. `dryRun`: only returns the effects. */
  change(wanted: SettingsChange, dryRun: boolean): SettingsAnswer {
    const { draft } = this;
    const { parameters } = draft;
    const changed = withSettings(parameters, wanted);
    const refusal = objectionTo(changed, parameters);
    if (refusal !== null) return refusal;
    // The draft may have a change that this one takes back.
    const effects = effectsOf(changed, { ...draft.view, parameters });
    if (dryRun || effects.length === 0) return { ok: true, effects };
    const addsCopies = changed.replicaCount > parameters.replicaCount;
    const tooLarge = addsCopies ? this.planner.spaceObjection(draft.candidates(), changed) : null;
    if (tooLarge !== null) return tooLarge;
    draft.setParameters(changed, {
      kind: 'settings-changed',
      settings: settingsIn(changed, parameters),
    });
    if (changed.minInSync !== parameters.minInSync) this.settleFloors(changed.minInSync);
    if (changed.replicaCount !== parameters.replicaCount) this.planner.plan();
    return { ok: true, effects };
  }

  /** Returns how much data other settings would move, or why they would be refused. */
  preview(wanted: SettingsChange): PreviewAnswer {
    const answer = this.change(wanted, true);
    if (!answer.ok) return answer;
    const { view } = this.draft;
    const parameters = withSettings(view.parameters, wanted);
    return previewOf({ ...view, parameters }, this.planner.disks);
  }

  /** True if this floor of versions is above the present one, and ahead of the clock. */
  isAhead(versionFloor: number): boolean {
    return isAhead(versionFloor, this.floor, this.draft.flushed.wallMs + AHEAD_MS);
  }

  /** Raises the floor of versions. It never falls. */
  raiseVersions(versionFloor: number, cause: 'restore' | 'loss' = 'restore'): void {
    if (this.setFloor(versionFloor, cause)) {
      this.raised = { floor: versionFloor, atMs: this.draft.flushed.now };
    }
  }

  /** Call with the highest version that a server reports. */
  onVersion(reported: Version): void {
    this.setFloor(floorAfterReport(this.floor, reported), 'report');
  }

  private get floor(): Version {
    return this.draft.parameters.versionFloor ?? 0;
  }

  /** Returns false if the floor is already as high. */
  private setFloor(versionFloor: Version, cause: 'restore' | 'report' | 'loss'): boolean {
    if (versionFloor <= this.floor) return false;
    const reason = { kind: 'versions-raised', cause, floor: versionFloor } as const;
    this.draft.setParameters({ ...this.draft.parameters, versionFloor }, reason);
    return true;
  }

  /** Raises the floor above all versions and revisions that the logs of these buckets lost (D6). */
  skipLostVersions(buckets: ReadonlySet<BucketId>): void {
    const { draft, floor, raised } = this;
    const { now, wallMs } = this.draft.flushed;
    const firstRevision = Math.max(
      raised === null ? 0 : floorAfterLoss(raised.floor, now - raised.atMs, wallMs),
      raised?.floor === floor ? 0 : floorAfterLoss(floor, null, wallMs),
    );
    this.raiseVersions(firstRevision, 'loss');
    const lost = liveNamespaces(draft).filter(({ number, history }) => {
      return history !== undefined && buckets.has(bucketOf(keyIn(number, ''), draft));
    });
    if (lost.length === 0) return;
    const namespaces = new Map(draft.namespaces);
    for (const space of lost) namespaces.set(space.number, { ...space, firstRevision });
    draft.setNamespaces(namespaces);
  }

  /** Records the instant of a good backup, in ms since 1970. */
  recordBackup(backupMs: number): void {
    this.draft.setParameters({ ...this.draft.parameters, backupMs }, { kind: 'backup-completed' });
  }

  /** Sets floors to the in-sync replicas that buckets have or needed before, up to the setting. */
  private settleFloors(minInSync: number): void {
    for (const row of this.draft.rows()) {
      const floor = floorOf(row, minInSync);
      if (floor !== row.floor) this.draft.setRow(row, { ...row, floor, sets: false });
    }
  }
}

function withSettings(before: ViewParameters, wanted: SettingsChange): ViewParameters {
  const { replicas = before.replicaCount, minInSync = before.minInSync } = wanted;
  const { rebalanceRateBytes = before.rebalanceRateBytes, slowAfterMs = before.slowAfterMs } =
    wanted;
  return { ...before, replicaCount: replicas, minInSync, rebalanceRateBytes, slowAfterMs };
}

/** Returns the setting `slow-after` as the command line takes it. */
export function slowAfterText({ slowAfterMs }: ViewParameters): string {
  return slowAfterMs === 0 ? 'off' : `${slowAfterMs}ms`;
}

function floorOf(row: View['rows'][number], minInSync: number): number {
  return Math.min(minInSync, Math.max(row.floor, row.replicas.length));
}

function objectionTo(changed: ViewParameters, before: ViewParameters): OperatorRefusal | null {
  const { replicaCount, minInSync, policy } = changed;
  if (policy === 'shards' && replicaCount !== before.replicaCount) {
    const hint =
      'add servers, or change the number of shards with `kvs-client shards reshard COUNT`';
    const why = 'each server of a shard is a replica';
    const what = `the number of replicas cannot be set with --policy shards, where ${why}`;
    return cannot('NOT_WITH_SHARDS', `${what}; ${hint}`);
  }
  if (replicaCount < 1 || replicaCount > LIMITS.replicas || minInSync < 1) {
    const range = `replicas must be from 1 to ${LIMITS.replicas}, and min-in-sync at least 1`;
    return cannot('INVALID', `${range}; nothing was changed`);
  }
  if (minInSync <= replicaCount) return null;
  const what = `min-in-sync=${minInSync} is more than replicas=${replicaCount}`;
  const count = replicaCount === before.replicaCount ? minInSync : replicaCount;
  const both = `\`kvs-client settings set replicas=${count} min-in-sync=${count}\``;
  const hint = policy === 'shards' || count > LIMITS.replicas ? '' : `; to change both: ${both}`;
  return cannot('INVALID', `${what}: no write could succeed; nothing was changed${hint}`);
}

/** The settings that differ, as the command line names them. */
function settingsIn(changed: ViewParameters, before: ViewParameters): string {
  const [now, then] = [namesOf(changed), namesOf(before)];
  const differing = Object.entries(now).filter(([name, value]) => value !== then[name]);
  return differing.map(([name, value]) => `${name}=${value}`).join(' ');
}

function namesOf(parameters: ViewParameters): Record<string, string | number> {
  return {
    replicas: parameters.replicaCount,
    'min-in-sync': parameters.minInSync,
    'rebalance-rate': parameters.rebalanceRateBytes,
    'slow-after': slowAfterText(parameters),
  };
}

/** What changes for data and clients, so that no promise gets weaker unnoticed (D2). */
function effectsOf(changed: ViewParameters, { parameters: before, rows }: View): string[] {
  const { replicaCount, minInSync, rebalanceRateBytes } = changed;
  const effects: string[] = [];
  const replicas = `${replicaCount} instead of ${before.replicaCount} replicas`;
  if (replicaCount > before.replicaCount) {
    effects.push(`buckets get ${replicas}, if there are enough servers: data is copied`);
  } else if (replicaCount < before.replicaCount) {
    effects.push(`buckets keep ${replicas}: copies are deleted, and fewer failures are survived`);
  }
  const acknowledged = `a write needs ${minInSync} instead of ${before.minInSync} in-sync replicas`;
  if (minInSync > before.minInSync) {
    effects.push(`${acknowledged}, except in buckets that have never had that many`);
  } else if (minInSync < before.minInSync) {
    const waiting = rows.filter(({ replicas: { length }, floor }) => length < floor);
    const freed = waiting.filter((row) => row.replicas.length >= floorOf(row, minInSync));
    const servers = minInSync === 1 ? 'one server' : `${minInSync} servers`;
    const lost = `losing ${servers} can lose acknowledged writes`;
    const again = freed.length > 0 ? `; ${freed.length} buckets take writes again` : '';
    effects.push(`${acknowledged}: ${lost}${again}`);
  }
  if (rebalanceRateBytes !== before.rebalanceRateBytes) {
    const limit =
      rebalanceRateBytes === 0 ? 'as fast as the load allows' : `at ${rebalanceRateBytes} bytes/s`;
    effects.push(`in a rebalance, each server copies data ${limit}`);
  }
  if (changed.slowAfterMs !== before.slowAfterMs) {
    effects.push(
      changed.slowAfterMs === 0
        ? 'writes wait for a slow replica until it is down'
        : `writes stop waiting for a replica that is ${changed.slowAfterMs} ms late`,
    );
  }
  return effects;
}
