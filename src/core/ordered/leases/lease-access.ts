import { Code } from '../../common/codes.js';
import type { Key } from '../../common/ids.js';
import type { Operation } from '../../common/operation.js';
import type { LeaseId, Space } from '../../common/ordered.js';
import type { HostWith } from '../../protocol/server-context.js';
import { mayChange, type Users } from '../../view/access.js';
import type { OrderedLog } from '../ordered-log.js';
import type { RangeReader } from '../range-reader.js';
import type { LeaseRow } from '../rows.js';
import type { SpaceWriter } from '../space-writer.js';
import { keysShownBy } from '../transaction-writes.js';
import { walkHeld } from './held-keys.js';

/** For each lease whose keys were read for a request: true if its user may use the lease. */
interface Verdicts {
  readonly request: number;
  readonly users: Users;
  readonly byLease: Map<LeaseId, boolean>;
}

/**
 * Returns why a user may not give a key this lease, or null. The key of another user would keep the
 * owner from renewing the lease.
 */
export function attachObjection(
  users: Users,
  user: string,
  { prefix }: Space,
  lease: LeaseId,
  row: LeaseRow | null,
): string | null {
  if (row === null || row.owner === user || mayChange(users, user, prefix)) return null;
  return `${user} may not attach keys to lease ${lease}, which was granted to another user`;
}

/**
 * Decides which leases a user may renew, revoke or inspect (S2): those whose keys the user may all
 * write. A lease without keys belongs to its owner. The number of a lease is no secret, because
 * every reader of a key sees it.
 */
export class LeaseAccess {
  /** Set while a request is routed again after keys were read for it. */
  private verdicts: Verdicts | null = null;

  constructor(
    private readonly spaces: Pick<SpaceWriter, 'rows'>,
    private readonly log: Pick<OrderedLog, 'id'>,
    private readonly host: HostWith<'requests' | 'integrity'>,
    private readonly reader: RangeReader,
  ) {}

  /**
   * Returns those of the leases that the request may use. Null if it was refused because there is
   * none, or if it is routed again once their keys are read.
   */
  admitted(
    request: number,
    operation: Operation,
    space: Space,
    leases: readonly LeaseId[],
  ): readonly LeaseId[] | null {
    const { host, verdicts } = this;
    const { users } = host.view;
    const { identity } = operation;
    if (leases.length === 0 || mayChange(users, identity, space.prefix)) return leases;
    const isKnown = verdicts?.request === request && verdicts.users === users;
    const byLease = isKnown ? verdicts.byLease : new Map<LeaseId, boolean>();
    const unread = new Set<LeaseId>();
    const allowed = leases.filter((lease) => {
      const verdict = this.verdictOfRow(identity, space, lease) ?? byLease.get(lease);
      if (verdict === undefined) unread.add(lease);
      return verdict;
    });
    if (unread.size > 0) this.read(operation, space, [...unread], { request, users, byLease });
    else if (allowed.length > 0) return allowed;
    else {
      const why =
        'the lease has keys that this user may not write, or is empty and belongs to another user';
      const detail = `${identity} may not use lease ${leases[0]}: ${why}`;
      host.requests.refuse(request, this.log.id, Code.NotAllowed, detail);
    }
    return null;
  }

  /** True if the user may delete these keys by revoking their lease. */
  mayDelete(users: Users, user: string, { prefix }: Space, keys: readonly Key[]): boolean {
    return keys.every((key) => mayChange(users, user, prefix + key));
  }

  /** Returns null if the row of the lease does not decide it. */
  private verdictOfRow(user: string, space: Space, lease: LeaseId): boolean | null {
    const row = this.spaces.rows.leaseOf(space, lease);
    if (row === null) return true;
    if (row.keys === 0) return row.owner === user;
    if (this.mayDelete(this.host.view.users, user, space, [row.start])) return true;
    return keysShownBy(row) === null ? null : false;
  }

  private read(operation: Operation, space: Space, unread: LeaseId[], verdicts: Verdicts): void {
    const { host } = this;
    const { request, byLease } = verdicts;
    const lease = unread.pop();
    if (lease === undefined) {
      this.verdicts = verdicts;
      host.requests.route(request, operation);
      this.verdicts = null;
      return;
    }
    const { identity } = operation;
    let isAllowed = this.spaces.rows.leaseOf(space, lease)?.owner === identity;
    const visit = (keys: readonly Key[]): boolean =>
      (isAllowed = this.mayDelete(verdicts.users, identity, space, keys));
    walkHeld(this.reader, space, lease, visit, (damage) => {
      if (damage) return host.integrity.onDamaged(damage, request, operation, this.log.id);
      byLease.set(lease, isAllowed);
      this.read(operation, space, unread, verdicts);
    });
  }
}
