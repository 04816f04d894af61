import { createHash } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';

import { type KvsClient, KvsError } from '../../client/index.js';
import { type DetailedEntry, type Internals, internals } from '../../client/internal.js';
import { int64Of } from '../../core/common/int64.js';
import { NO_TTL } from '../../core/common/operation.js';
import { type KeyVersion, PROBE, RAISE, type RestorePart } from '../../core/common/ordered.js';
import { STEPS } from '../../core/common/session-context.js';
import { SnapshotStep } from '../../core/common/snapshot.js';
import { deletionOf } from '../../core/records/range-lists.js';
import { ETCD_NAMESPACE, liveNamespaces, Mode, namespaceNamed } from '../../core/view/namespace.js';
import { isAhead } from '../../core/common/version-floor.js';
import { NO_VIEW, type View } from '../../core/view/view.js';
import { required } from '../../wire/binary.js';
import { deletedFromWire, versionFromWire } from '../../wire/convert-ordered.js';
import { usersToWire } from '../../wire/convert-view.js';
import type { BackupBlock, BackupHistory, BackupVersion } from '../../wire/gen/kvs/v1/backup.js';
import { CommandError, Exit } from '../exit-code.js';
import { NewKeys } from '../files/new-keys.js';
import { WritePool } from '../files/write-pool.js';
import { keysIn } from '../client/keys.js';
import { plural } from '../output.js';
import type { BackupCallbacks } from './backup.js';
import { badBackup, blocksOf } from './blocks.js';
import { askEachLog } from './cluster-snapshot.js';
import { type Contents, recordsIn, type SavedRecord } from './contents.js';
import {
  addsBuckets,
  bucketsAdded,
  isOriginal,
  kindOf,
  refuseOlderCluster,
  refuseOtherKind,
  type RestoreOptions,
  settingsOf,
  type RestoreTarget,
  targetsOf,
  userLine,
  usersOf,
  versionFloorOf,
  versionsAhead,
} from './restore-plan.js';
import type { BackupSource } from './storage.js';

/** Most times that one command is sent to the view leaders. */
const ATTEMPTS = 5;

/** Throws what `Restore.run` would throw in a new embedded store, so that none is left empty. */
export function checkForNewStore(
  contents: Contents,
  options: RestoreOptions,
  source: BackupSource,
): void {
  for (const target of targetsOf(contents, options)) refuseOtherKind(target, NO_VIEW);
  acceptedOf(contents, options, source, { view: NO_VIEW, isNew: options.namespace === undefined });
}

/**
 * Returns what the backup may change outside of its namespaces (S3), and the flags with which
 * another attempt may do the same. Throws if it needs more.
 */
function acceptedOf(
  contents: Contents,
  options: RestoreOptions,
  source: BackupSource,
  { view, isNew }: { view: View; isNew: boolean },
): { withUsers: boolean; withVersions: boolean; versionFloor: number; flags: string[] } {
  const isTrusted = isNew && source.isAuthenticated === true;
  const { withUsers = isTrusted, withVersions = isTrusted } = options;
  const flags = withUsers ? ['--with-users'] : [];
  const wider = targetsOf(contents, options).find((target) => addsBuckets(target, view));
  if (wider !== undefined && !isNew && !options.withReplicas) throw bucketsAdded(wider);
  if (wider !== undefined) flags.push('--with-replicas');
  const wallMs = Date.now();
  const versionFloor = versionFloorOf(contents, wallMs);
  const isFileAhead = isAhead(versionFloor, view.parameters.versionFloor, wallMs);
  if (isFileAhead && !withVersions) throw versionsAhead(versionFloor);
  if (isFileAhead || options.withVersions) flags.push('--with-versions');
  return { withUsers, withVersions, versionFloor, flags };
}

/**
 * Writes a backup into a cluster (B1). It keeps no state of its own: each step completes what an
 * earlier attempt has begun, and succeeds if that attempt has finished it or any later step.
 *
 * A backup decides nothing outside of its namespaces, unless the cluster is new and the backup is
 * authenticated, or the options accept more (S3).
 */
export class Restore {
  /** Number of records written. */
  records = 0;
  /** Size of their keys and values in bytes. */
  bytes = 0;
  /** Number of existing records that were kept. */
  kept = 0;
  /** Number of records that had expired. */
  expired = 0;
  /** Number of transactions in the restored histories. */
  transactions = 0;
  users = 0;
  /** Number of users that were not accepted. */
  usersLeftOut = 0;
  /** The options with which another attempt has the same result. */
  readonly resumeWith: string[];
  /** True once the cluster may have been changed. */
  hasBegun = false;
  readonly targets: readonly RestoreTarget[];
  private readonly inside: Internals;
  /** The namespaces that get records as new writes, by their numbers in the backup. */
  private readonly spaces = new Map<number, NewKeys>();
  /** The ordered namespaces that get their history. */
  private readonly histories = new Map<number, Internals>();
  /** The clock of causal records, so that the writes of applications from now on win. */
  private readonly startClock = Date.now() * STEPS;
  private readonly writes = new WritePool();
  private failure: unknown = null;

  constructor(
    private readonly client: KvsClient,
    private readonly contents: Contents,
    private readonly options: RestoreOptions,
    private readonly callbacks: BackupCallbacks,
  ) {
    this.inside = internals(client);
    this.targets = targetsOf(contents, options);
    this.resumeWith = [`--existing ${options.existing ?? 'keep'}`];
  }

  /** Identifies the history of one namespace of this backup. */
  private idOf(number: number): number {
    const name = `${this.contents.view.clusterId} ${this.contents.createdMs} ${number}`;
    return 1 + createHash('sha256').update(name).digest().readUIntBE(0, 6);
  }

  /** Rejects with the first failure. */
  async run(source: BackupSource): Promise<void> {
    const { inside, targets, contents } = this;
    const { existing, namespace } = this.options;
    const view = await inside.wholeView((await inside.view()).epoch);
    refuseOlderCluster(contents, view);
    for (const target of targets) refuseOtherKind(target, view);
    const isOther = view.clusterId !== contents.view.clusterId;
    const hasOwn = liveNamespaces(view).some(
      (one) => one.number > 0 && one.name !== ETCD_NAMESPACE,
    );
    const mayBeNew = namespace === undefined && isOther && !hasOwn;
    const use = existing === undefined || mayBeNew ? await this.useOf(view) : '';
    if (use !== '' && existing === undefined) throw notEmpty(use);
    const isNew = mayBeNew && use === '';
    const accepted = acceptedOf(contents, this.options, source, { view, isNew });
    const { withUsers, withVersions, versionFloor } = accepted;
    this.resumeWith.push(...accepted.flags);
    let epoch = await repeated(() =>
      inside.restoreView({ versionFloor, users: [], replace: false, mayBeAhead: withVersions }),
    );
    this.hasBegun = true;
    await askEachLog(inside, SnapshotStep.Check, epoch);
    // Only an existing namespace can be refused, so those come before the other changes.
    const missing = targets.filter(({ name }) => namespaceNamed(view, name) === undefined);
    for (const target of targets) if (!missing.includes(target)) await this.open(target, view);
    if (namespace === undefined) await this.raiseOthers(epoch);
    if (namespace === undefined) await this.changeSettings(view, isNew && withUsers);
    for (const target of missing) epoch = Math.max(epoch, await this.open(target, view));
    await this.writeAll(source);
    // Applications get access last, and a namespace may have been above its quota.
    const now = await inside.wholeView(epoch);
    await this.setQuotas(now);
    await this.addUsers(now, withUsers);
  }

  /** Returns what the namespaces that count have already, or ''. */
  private async useOf(view: View): Promise<string> {
    const isTarget = (name: string): boolean => this.targets.some((one) => one.name === name);
    for (const { name, history } of liveNamespaces(view)) {
      if (this.options.namespace !== undefined && !isTarget(name)) continue;
      const { keys, inside } = await keysIn(this.client, name);
      const records = await keys.count().catch(nullIfDamaged);
      if (records === null) return `namespace ${name} has damaged records`;
      if (records > 0) return `namespace ${name} has ${plural(records, 'record')} already`;
      if (history === undefined || !isTarget(name) || this.options.existing !== undefined) continue;
      if (!(await inside.restore(PROBE))) return `namespace ${name} has already been written to`;
    }
    return '';
  }

  /**
   * Raises the revisions of the ordered namespaces that the backup lacks, because the lost cluster
   * may have created them later. Those that are created after `epoch` begin at the floor.
   */
  private async raiseOthers(epoch: number): Promise<void> {
    for (const { name, history } of liveNamespaces(await this.inside.wholeView(epoch))) {
      if (history === undefined || this.targets.some((one) => one.name === name)) continue;
      await internals(this.client.namespace(name)).restore(RAISE);
    }
  }

  private async changeSettings(view: View, areAccepted: boolean): Promise<void> {
    const saved = settingsOf(this.contents.view, view);
    if (isDeepStrictEqual(saved, settingsOf(view, view))) return;
    if (!areAccepted) {
      this.callbacks.note(
        'the cluster keeps its settings, although the backup has different ones: ' +
          JSON.stringify(saved),
      );
      return;
    }
    // The backup of an embedded store has one replica. Only an operator lowers the protection.
    const replicas = Math.max(saved.replicas, view.parameters.replicaCount);
    const minInSync = Math.max(saved.minInSync, view.parameters.minInSync);
    if (replicas > saved.replicas || minInSync > saved.minInSync) {
      this.callbacks.note(
        `the cluster keeps replicas=${replicas} and min-in-sync=${minInSync}; for the lower ` +
          'settings of the backup, run `kvs-client settings set ' +
          `replicas=${saved.replicas} min-in-sync=${saved.minInSync}\``,
      );
    }
    const wanted = { ...saved, replicas, minInSync };
    const { effects } = await repeated(() => this.client.admin.settings.change(wanted));
    for (const effect of effects) this.callbacks.note(`settings of the backup: ${effect}`);
  }

  /** Creates a namespace if it is missing. Resolves to an epoch that has it. */
  private async open({ saved, name }: RestoreTarget, view: View): Promise<number> {
    const { number, ttlMs, history, previous = false } = saved.space;
    const replicas = view.parameters.policy === 'shards' ? 0 : saved.space.replicas;
    const settings = {
      kind: kindOf(saved.space),
      ttlMs,
      replicas,
      previous,
      ...(history && { history }),
    };
    const isThere = namespaceNamed(view, name) !== undefined;
    const { epoch } = isThere
      ? view
      : await repeated(() => this.client.admin.namespaces.create(name, settings));
    const keys = await keysIn(this.client, name);
    // The first part closes the namespace to clients, and adds nothing to it.
    const backup = this.idOf(number);
    const first = { backup, oldest: saved.oldest, keys: [], changes: [], leases: [] };
    const isClosed =
      history !== undefined && (await keys.inside.restore({ ...first, isLast: false }));
    if (isClosed) {
      this.histories.set(number, keys.inside);
      return epoch;
    }
    this.spaces.set(number, await NewKeys.of(keys));
    if (history !== undefined) {
      if (this.options.existing === undefined) throw usedMeanwhile(name);
      // Otherwise it would repeat fencing tokens of a cluster that an earlier restore has filled.
      await keys.inside.restore(RAISE);
      this.callbacks.note(
        `namespace ${name} has already been written to, so only the backup's current keys ` +
          'without a lease are restored, as new writes; this run restores no history or leases',
      );
    }
    return epoch;
  }

  private async writeAll(source: BackupSource): Promise<void> {
    const { start, createdMs, bytes } = this.contents;
    let isComplete = false;
    try {
      for await (const { block, end } of blocksOf(source)) {
        this.callbacks.interrupted.throwIfAborted();
        const isSame = end === start ? block.header?.createdMs === createdMs : !block.header;
        if (this.failure !== null || (end >= start && !isSame)) break;
        if (end > start) await this.writeBlock(block);
        isComplete = block.end !== undefined && end === bytes;
      }
    } finally {
      await this.writes.end();
    }
    if (this.failure !== null) throw this.failure;
    if (!isComplete) throw badBackup(`${source.name} has changed since it was checked`);
  }

  private async writeBlock(block: BackupBlock): Promise<void> {
    const { page, history } = block;
    const target = history && this.histories.get(history.namespace);
    if (target === undefined) {
      const passedMs = Math.max(0, Date.now() - (page?.readMs ?? 0));
      for (const record of recordsIn(block)) await this.start(record, passedMs);
      return;
    }
    // The file may have changed since its revisions were checked.
    if (history!.oldest !== this.contents.spaces.get(history!.namespace)!.oldest) {
      throw badBackup(
        "the backup is inconsistent: the blocks of one namespace's history begin at " +
          'different revisions',
      );
    }
    // False if another restore of this backup has finished the namespace.
    const isWritten = await target.restore(partOf(history!, this.idOf(history!.namespace)));
    if (isWritten) this.transactions += history!.changes.length;
    for (const record of recordsIn(block)) this.count(record, isWritten);
  }

  private async start(record: SavedRecord, passedMs: number): Promise<void> {
    const { namespace, key, value, ttlMs, lease = '0' } = record;
    const space = this.spaces.get(namespace);
    if (space === undefined || lease !== '0') return;
    if (ttlMs > 0 && ttlMs <= passedMs) {
      this.expired += 1;
      return;
    }
    const name = `${namespace} ${key.toString('latin1')}`;
    await this.writes.add(name, key.length + value.length, async () => {
      try {
        this.count(record, await this.write(space, record, ttlMs > 0 ? ttlMs - passedMs : 0));
      } catch (error) {
        this.failure ??= error;
      }
    });
  }

  private count({ key, value }: SavedRecord, isWritten: boolean): void {
    if (isWritten) {
      this.records += 1;
      this.bytes += key.length + value.length;
    } else this.kept += 1;
    this.callbacks.onProgress();
  }

  /**
   * Writes a record in one step, so no write of an application comes in between. `ttlMs`: 0 if it
   * does not expire. Returns false if the cluster had it.
   */
  private async write(together: NewKeys, record: SavedRecord, ttlMs: number): Promise<boolean> {
    const space = together.keys;
    const { keys, inside, isOrdered } = space;
    const { key, value } = record;
    const replaces = this.options.existing === 'replace';
    const options = {
      ttlMs: ttlMs || (space.space.ttlMs > 0 ? NO_TTL : undefined),
      ...(!replaces && { ifMissing: this.startClock }),
    };
    if (await together.create({ key: key.toString('latin1'), value, ttlMs: options.ttlMs }))
      return true;
    const isThere = async (): Promise<boolean> => {
      const present = await keys.get(key).catch(nullIfDamaged);
      if (!replaces) return present !== null;
      const expires = record.ttlMs > 0;
      return hasValueOf(present, record) && present.lease === 0 && present.ttlMs > 0 === expires;
    };
    // A causal write does not report that it yielded. Each ordered one would add a revision.
    const readsFirst = replaces ? isOrdered : space.space.mode === Mode.Causal;
    if (readsFirst && (await isThere())) return false;
    const send = (): Promise<void> => inside.write(key, value, options);
    try {
      // The first attempt may be what finds the record damaged. The second then replaces it (D7).
      await send().catch((error: unknown) => nullIfDamaged(error) ?? send());
    } catch (error) {
      const { code = '' } = error instanceof KvsError ? error : {};
      if (code === 'CONDITION_NOT_MET') return false;
      // An earlier attempt may have filled the namespace, and set its quota.
      if (code === 'QUOTA_EXCEEDED' && (await isThere())) return false;
      throw error;
    }
    return true;
  }

  private async setQuotas(view: View): Promise<void> {
    for (const target of this.targets) {
      const { maxBytes } = target.saved.space;
      const hasOwn = namespaceNamed(view, target.name)?.maxBytes !== undefined;
      const isKept = hasOwn || isOriginal(target, this.contents.view, view);
      if (maxBytes === undefined || (isKept && this.options.existing !== 'replace')) continue;
      await repeated(() => this.client.admin.namespaces.change(target.name, { maxBytes }));
    }
  }

  private async addUsers(view: View, areAccepted: boolean): Promise<void> {
    const users = usersOf(this.contents.view, view, this.targets, this.options);
    if (users.length === 0) return;
    for (const user of users) {
      this.callbacks.note(`${areAccepted ? 'adding' : 'left out:'} ${userLine(user, view)}`);
    }
    if (!areAccepted) {
      const again = [...this.resumeWith, '--with-users'].join(' ');
      this.callbacks.note(
        `to add these users and permissions, run the restore again with ${again}`,
      );
      this.usersLeftOut = users.length;
      return;
    }
    const sent = usersToWire(new Map(users.map((user) => [user.name, user])));
    const replace = this.options.existing === 'replace';
    const epoch = await repeated(() =>
      this.inside.restoreView({ versionFloor: 0, users: sent, replace, mayBeAhead: false }),
    );
    // Their tokens work when the command has finished.
    await askEachLog(this.inside, SnapshotStep.Check, epoch);
    this.users = users.length;
  }
}

/** Sends an idempotent command again if its answer is lost, as when a standby takes over. */
async function repeated<T>(send: () => Promise<T>): Promise<T> {
  for (let attempt = 1; attempt < ATTEMPTS; attempt += 1) {
    const answer = await send().catch(nullIf('OUTCOME_UNKNOWN'));
    if (answer !== null) return answer;
  }
  return send();
}

/** Converts a part of a backup into the request that restores it. */
export function partOf(history: BackupHistory, backup: number): RestorePart {
  const { oldest, last: isLast } = history;
  const keys = history.keys.map(versionOf).filter(({ modified }) => modified <= oldest);
  const changes = history.changes.map(({ revision, versions: saved, deleted, recreated }) => {
    const versions = saved.map(versionOf);
    const previous = recreated.map((at) =>
      deletionOf(required(versions[at], 'version').key, revision),
    );
    const change = { revision, versions, previous };
    return deleted.length === 0 ? change : { ...change, deleted: deleted.map(deletedFromWire) };
  });
  const passedMs = Math.max(0, Date.now() - history.readMs);
  const leases = history.leases.map(({ lease, leftMs, ...rest }) => {
    return { ...rest, lease: int64Of(lease), leftMs: leftMs && Math.max(0, leftMs - passedMs) };
  });
  return { backup, oldest, keys, changes, leases, isLast };
}

function versionOf({ version }: BackupVersion): KeyVersion {
  return versionFromWire(required(version, 'version'));
}

function hasValueOf(entry: DetailedEntry | null, { value }: SavedRecord): entry is DetailedEntry {
  return entry?.value.equals(value) === true;
}

function nullIf(code: KvsError['code']): (error: unknown) => null {
  return (error) => {
    if (error instanceof KvsError && error.code === code) return null;
    throw error;
  };
}

const nullIfDamaged = nullIf('DAMAGED');

const ADD_EXISTING =
  'add `--existing keep` to write only what is missing, or `--existing replace`; ' +
  '`--namespace NAME --as OTHER` restores one namespace beside the present one';

function notEmpty(use: string): CommandError {
  return new CommandError('NOT_EMPTY', `${use}; nothing was written`, ADD_EXISTING, Exit.Refused);
}

function usedMeanwhile(name: string): CommandError {
  const what = `namespace ${name} was written to while the restore began; no record was written`;
  return new CommandError('NOT_EMPTY', what, ADD_EXISTING, Exit.Refused);
}
