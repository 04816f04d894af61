import type { Prng } from '../../checkers/prng.js';
import { PermissionChecker } from '../../checkers/permissions.js';
import { Code } from '../../../core/common/codes.js';
import { Operation, refused, type Result } from '../../../core/common/operation.js';
import type { StepResult } from '../../../core/common/ordered.js';
import type { PermissionChange } from '../../../core/view-leader/commands/user-commands.js';
import { CLIENTS, type Node } from '../network.js';
import type { Users, World } from '../world.js';
import { BACKUP_NODE } from './backup-client.js';
import { INTRUDER, INTRUDER_NODE } from './intruder.js';
import { LONE_NODE } from './lone-writer.js';
import { ORDERED_OWNER_NODE } from './ordered-owner.js';

const NAMES = ['ann', 'bob', 'cid'];
/** Beginnings of the keys of all kinds of clients. */
const PREFIXES = ['a', 'a\0', 'b', 'c', 'c1', 'key', 'key1', 'l', 'lock', 's', '\0'];
/** Interval at which the operator repeats commands that the view does not show yet, ms. */
const REPEAT_MS = 40;

/** What a user may do in each namespace. */
type Profile = 'admin' | readonly Pick<PermissionChange, 'prefix' | 'read' | 'write'>[];

const EVERYTHING: Profile = [{ prefix: '', read: true, write: true }];

/**
 * Gives the clients of a run users, whose permissions an operator revokes and grants again during
 * the faults. Clients treat a refusal like an outage and retry, so all other checkers still apply,
 * and they find a refused write that took effect. After the faults requests have no user, because
 * the checks of liveness must not depend on the view leader.
 */
export class SimulatedUsers implements Users {
  readonly checker = new PermissionChecker();
  private readonly wanted = new Map<string, Profile>(NAMES.map((name) => [name, EVERYTHING]));
  /** Number of the last write that each client has sent with a user. */
  private readonly named = new Map<string, number>();

  constructor(
    private readonly world: World,
    private readonly random: Prng,
  ) {
    this.wanted.set(INTRUDER, [{ prefix: `${INTRUDER}/`, read: true, write: true }]);
    this.repeat();
    for (const name of NAMES) this.revokeLater(name);
  }

  sentBy(node: Node, operation: Operation): Operation {
    const identity = this.nameOf(node);
    if (identity === '') return operation;
    const { client, clientSequence } = operation;
    this.named.set(client, Math.max(clientSequence, this.named.get(client) ?? 0));
    const copy = Object.create(Operation.prototype) as Operation;
    return Object.assign(copy, operation, { identity });
  }

  seenBy(node: Node, operation: Operation, result: Result): Result {
    const { identity, ordered, client, clientSequence } = operation;
    // The attempts of a write share their outcome, and an earlier one may have had a user.
    const hadUser = clientSequence > 0 && clientSequence <= (this.named.get(client) ?? 0);
    if (node < CLIENTS || (identity === '' && !hadUser)) return result;
    if (result.code === Code.NotAllowed) return refused(Code.Unavailable, result.detail, result);
    if (identity === '') return result;
    // Other checkers need the replaced values, which a user that may only write does not get.
    const isPartial = ordered?.type === 'transact' && result.ordered?.results.some(isCut) === true;
    return isPartial ? refused(Code.OutcomeUnknown, 'values are missing', result) : result;
  }

  private nameOf(node: Node): string {
    if (node === INTRUDER_NODE) return INTRUDER;
    // Only an administrator may restore.
    if (node === ORDERED_OWNER_NODE) return '';
    // The lone writer must get an answer in time, and a backup reads all keys.
    if (node < CLIENTS || node === LONE_NODE || node === BACKUP_NODE || this.isOver) return '';
    return NAMES[node % NAMES.length]!;
  }

  private get isOver(): boolean {
    return this.world.clock.now >= this.world.settings.chaosMs;
  }

  private revokeLater(name: string): void {
    const { random, world, wanted } = this;
    world.clock.after(random.between(200, 2500), () => {
      if (this.isOver) return;
      wanted.set(name, this.drawProfile());
      world.clock.after(random.pick([50, 150, 400, 1000]), () => {
        wanted.set(name, random.chance(0.2) ? 'admin' : EVERYTHING);
        this.revokeLater(name);
      });
    });
  }

  private drawProfile(): Profile {
    const { random } = this;
    const some = PREFIXES.filter(() => random.chance(0.5));
    const parts = some.map((prefix) => ({ prefix, read: true, write: true }));
    const reader = { prefix: '', read: true, write: false };
    const writer = { prefix: '', read: false, write: true };
    return random.pick([[], parts, [reader, ...parts], [reader, ...parts], [writer, ...parts]]);
  }

  private repeat(): void {
    const { clock, leader, view } = this.world;
    if (this.isOver) return;
    const spaces = Array.from(view.namespaces.values()).filter(({ deleted }) => !deleted);
    const names = ['', ...spaces.map(({ name }) => name)];
    for (const [user, profile] of view.rows.length > 0 ? this.wanted : []) {
      const parts = profile === 'admin' ? [{ prefix: '', read: false, write: false }] : profile;
      const admin = profile === 'admin';
      const all = names.flatMap((namespace) => parts.map((one) => ({ ...one, namespace, admin })));
      leader.setAccess(user, all);
    }
    clock.after(REPEAT_MS, () => this.repeat());
  }
}

function isCut({ versions, count }: StepResult): boolean {
  return versions.length < count || versions.some(({ value }) => value?.length === 0);
}
