import { LIMITS, MOST_BUCKETS } from '../../common/limits.js';
import type { NextView } from '../next-view.js';
import {
  FIRST_ORDERED,
  type HistoryLimits,
  keyIn,
  Mode,
  MOST_NAMESPACES,
  type Namespace,
  namespaceNamed,
  withDeleted,
} from '../../view/namespace.js';
import { type OperatorRefusal, unchanged } from '../operator-refusal.js';
import { withoutNamespace } from './user-commands.js';
import { firstOf, orderedBuckets, bucketInPool } from '../../view/key-location.js';

export type NamespaceAnswer =
  { readonly ok: true; readonly namespace: Namespace } | OperatorRefusal;

/** Allowed names; they appear in commands, paths and metrics. */
const NAME = /^[a-z0-9][a-z0-9._-]{0,62}$/;

/** Commands for namespaces, which are in the view like everything that must be agreed. */
export class NamespaceCommands {
  constructor(
    private readonly draft: NextView,
    /** Gives every pool its buckets. */
    private readonly found: () => void,
    /** Gives every bucket the servers that it should have. */
    private readonly plan: () => void,
  ) {}

  /**
   * Creates a namespace. Changes nothing if it exists with the same settings. `maxBytes` 0 matches
   * any quota, so that a program that creates its namespace still starts after an operator set one.
   */
  create(
    name: string,
    mode: Mode,
    ttlMs: number,
    replicas: number,
    history: HistoryLimits | null = null,
    previous = false,
    maxBytes = 0,
  ): NamespaceAnswer {
    const { draft } = this;
    const badName = nameProblem(name);
    if (badName !== '') return unchanged('INVALID', badName);
    if (mode !== Mode.Strong && mode !== Mode.Causal) {
      return unchanged('INVALID', 'the mode of a namespace must be strong or causal');
    }
    if (!(ttlMs >= 0 && ttlMs <= LIMITS.ttlMs)) {
      return unchanged('INVALID', 'the time to live must be at most 10 years');
    }
    if (history !== null && (mode !== Mode.Strong || ttlMs > 0)) {
      const why =
        mode === Mode.Strong
          ? 'an ordered namespace cannot have a default time to live; omit --ttl'
          : 'a namespace cannot be both ordered and causal';
      return unchanged('INVALID', why);
    }
    if (previous && (mode !== Mode.Strong || history !== null)) {
      const why =
        history === null
          ? 'a causal namespace cannot be watched'
          : 'an ordered namespace always keeps previous values';
      return unchanged('INVALID', `--previous does not apply, because ${why}; omit the option`);
    }
    const problem = this.objectionTo(replicas);
    if (problem !== null) return problem;
    const all = Array.from(draft.namespaces.values());
    const present = this.find(name);
    if (present !== null) {
      const isSame =
        present.mode === mode &&
        present.ttlMs === ttlMs &&
        (maxBytes === 0 || present.maxBytes === maxBytes) &&
        (present.previous ?? false) === previous &&
        present.history?.ms === history?.ms &&
        present.history?.bytes === history?.bytes;
      if (isSame && present.replicas === replicas) return { ok: true, namespace: present };
      return unchanged('EXISTS', `namespace ${name} already exists, with different settings`);
    }
    const [first, last] =
      history === null ? [1, FIRST_ORDERED - 1] : [FIRST_ORDERED, MOST_NAMESPACES];
    const numbers = all.map((one) => one.number).filter((one) => one >= first && one <= last);
    const unused = Math.max(first - 1, ...numbers) + 1;
    const number = history === null ? unused : this.withOwnBucket(unused);
    if (number > last) {
      const what =
        `the cluster has reached its limit of ${last - first + 1} namespaces of this kind, ` +
        'which counts deleted ones';
      return unchanged('TOO_MANY', `${what}; clear an existing one and use it again`);
    }
    const pool = this.poolFor(replicas);
    const kept = { ...(history !== null && { history }), ...(previous && { previous }) };
    const settings = { ttlMs, replicas, pool, ...kept, ...(maxBytes > 0 && { maxBytes }) };
    const { versionFloor: firstRevision = 0 } = draft.parameters;
    const raised = history !== null && firstRevision > 0 && { firstRevision };
    const namespace = { number, name, mode, ...settings, ...raised, deleted: false };
    const next = new Map(draft.namespaces).set(number, namespace);
    const isUsed = pool === 0 || this.isUsed(pool);
    draft.setNamespaces(next, { kind: 'namespace-created', namespace: name });
    this.found();
    if (!isUsed) this.plan();
    return { ok: true, namespace };
  }

  /** Sets the quota of a namespace; 0 removes it. One below the present size deletes nothing. */
  setQuota(name: string, maxBytes: number): NamespaceAnswer {
    const { draft } = this;
    const present = this.find(name);
    if (present === null) return unchanged('NOT_FOUND', `there is no namespace ${name}`);
    const { maxBytes: before = 0, ...settings } = present;
    const namespace = { ...settings, ...(maxBytes > 0 && { maxBytes }) };
    if (before === maxBytes) return { ok: true, namespace };
    const reason = { kind: 'quota-set', namespace: name, maxBytes } as const;
    if (present.number > 0) {
      draft.setNamespaces(new Map(draft.namespaces).set(present.number, namespace), reason);
    } else {
      const { defaultMaxBytes: _, ...others } = draft.parameters;
      draft.setParameters(
        { ...others, ...(maxBytes > 0 && { defaultMaxBytes: maxBytes }) },
        reason,
      );
    }
    return { ok: true, namespace };
  }

  /**
   * Deletes a namespace with all permissions for it: operations on it are refused, and the servers
   * remove its records.
   */
  delete(name: string): NamespaceAnswer {
    const { draft } = this;
    const present = this.find(name);
    if (present === null) return unchanged('NOT_FOUND', `there is no namespace ${name}`);
    if (present.number === 0) {
      return unchanged(
        'INVALID',
        'the default namespace cannot be deleted; clear its keys instead',
      );
    }
    const namespace = { ...present, deleted: true };
    draft.setNamespaces(withDeleted(draft.namespaces, present), {
      kind: 'namespace-deleted',
      namespace: name,
    });
    const users = withoutNamespace(draft.users, namespace.number);
    if (users !== null) draft.setUsers(users);
    // Its buckets now get as many replicas as those of the cluster.
    if (present.pool > 0 && !this.isUsed(present.pool)) this.plan();
    return { ok: true, namespace };
  }

  /**
   * Returns the next number whose bucket has no ordered namespace. Numbers are never used again, so
   * none is skipped once more than half of the buckets are taken.
   */
  private withOwnBucket(unused: number): number {
    const { parameters } = this.draft;
    const taken = new Set(orderedBuckets(this.draft).map((one) => one % parameters.bucketCount));
    if (2 * taken.size > parameters.bucketCount) return unused;
    for (let number = unused; number <= MOST_NAMESPACES; number += 1) {
      if (!taken.has(bucketInPool(keyIn(number, ''), parameters))) return number;
    }
    return unused;
  }

  private isUsed(pool: number): boolean {
    return Array.from(this.draft.namespaces.values()).some((one) => {
      return one.pool === pool && !one.deleted;
    });
  }

  private objectionTo(replicas: number): OperatorRefusal | null {
    const { bucketCount, policy } = this.draft.parameters;
    if (!Number.isInteger(replicas) || replicas < 0 || replicas > LIMITS.replicas) {
      return unchanged('INVALID', `a namespace must have 1 to ${LIMITS.replicas} replicas`);
    }
    if (replicas > 0 && policy === 'shards') {
      return unchanged(
        'NOT_WITH_SHARDS',
        'with --policy shards, each server of a shard is a replica, so a namespace cannot ' +
          'set a number of replicas',
      );
    }
    if (firstOf(this.poolFor(replicas) + 1, bucketCount) <= MOST_BUCKETS) return null;
    return unchanged(
      'TOO_MANY_BUCKETS',
      `a namespace with its own number of replicas needs another ${bucketCount} buckets, and a ` +
        `cluster has at most ${MOST_BUCKETS}`,
    );
  }

  /** Pool for this number of replicas. It is never removed, and serves later namespaces, too. */
  private poolFor(replicas: number): number {
    if (replicas === 0) return 0;
    const all = Array.from(this.draft.namespaces.values());
    const present = all.find((one) => one.replicas === replicas);
    return present?.pool ?? all.reduce((most, { pool }) => Math.max(most, pool), 0) + 1;
  }

  private find(name: string): Namespace | null {
    return namespaceNamed(this.draft, name) ?? null;
  }
}

/** Returns why a namespace cannot have this name, or ''. */
export function nameProblem(name: string): string {
  if (NAME.test(name)) return '';
  const rule = "1 to 63 of a-z, 0-9, '.', '_' and '-', beginning with a letter or a digit";
  return `${JSON.stringify(name)} is not a valid name for a namespace: ${rule}`;
}
