import { murmur3 } from './hash.js';
import type { ClientId } from './ids.js';

/** A table, queue or budget that clients share (R2). `docs/internals/bounds.md` lists them. */
export interface Resource {
  /** Names it in refusals, in warnings and in the documents. */
  readonly name: string;
  /** Most that all users may hold together. */
  readonly bound: number;
  /** A user may hold this fraction of what the other users leave of the bound. */
  readonly share: number;
}

const MIB = 1024 * 1024;

/** The resources of a server's state machine. */
export const RESOURCES = {
  operations: { name: 'bytes of open operations', bound: 512 * MIB, share: 1 / 2 },
  watches: { name: 'bytes of waiting watches', bound: 256 * MIB, share: 1 / 2 },
  reserve: { name: 'bytes accepted while the disk is behind', bound: 16 * MIB, share: 1 / 2 },
  causalWrites: { name: 'bytes of unflushed causal writes', bound: 16 * MIB, share: 1 / 2 },
  clientIds: { name: 'client ids of a log', bound: 2 ** 18, share: 1 / 16 },
  prepared: { name: 'bytes of prepared transactions of a log', bound: 8 * MIB, share: 1 / 2 },
  votes: { name: 'bytes of waiting votes of a log', bound: 32 * MIB, share: 1 / 2 },
  collected: { name: 'bytes that `getr` has collected', bound: 64 * MIB, share: 1 / 2 },
  pages: { name: 'pages of ordered keys being read in a log', bound: 32, share: 1 / 2 },
  leases: { name: 'leases of a server', bound: 2 ** 21, share: 1 / 2 },
} as const satisfies Record<string, Resource>;

export type ResourceName = keyof typeof RESOURCES;

/** Bounds that replace those of `RESOURCES`, so that tests reach them. */
export type ResourceBounds = Partial<Record<ResourceName, number>>;

/** Memory that is counted for one lease at its primary. */
const LEASE_MEMORY_BYTES = 512;

/** Returns the bounds that depend on the memory of a server (`--memory`). */
export function boundsFor(memoryBytes: number): ResourceBounds {
  return { leases: Math.min(RESOURCES.leases.bound, Math.floor(memoryBytes / LEASE_MEMORY_BYTES)) };
}

/** A user's share of a resource that is nearly used up. */
export interface Usage {
  /** See `Resource.name`. */
  readonly resource: string;
  /** '' without certificates. */
  readonly user: string;
  readonly percent: number;
}

/** A share is reported from this percentage on. */
export const WARNING_PERCENT = 80;
/** Most shares that one process reports. */
export const MOST_USAGES = 16;

/**
 * Counts what each user holds of one resource. A user's limit is a fraction of what the others
 * leave, so some is always left for one more user, and nothing is reserved for idle users
 * (Choudhury and Hahne, Dynamic queue length thresholds for shared-memory packet switches, 1998).
 *
 * Without certificates all clients are the user '', whose limit is all that the others leave.
 */
export class Shares {
  /** Amount that all users hold. Only this class changes it. */
  total = 0;
  /** Amount of the user '', which is not in `named`, so that it needs no lookup. */
  private unnamed = 0;
  /** Users stay when they hold nothing, because most operations would add and remove them. */
  private readonly named = new Map<string, number>();

  constructor(
    readonly resource: Resource,
    private bound = resource.bound,
    private share = resource.share,
  ) {}

  static of(name: ResourceName, bounds: ResourceBounds = {}): Shares {
    return new Shares(RESOURCES[name], bounds[name]);
  }

  /** Sets a bound, at most that of the resource. A user keeps its limit, up to half of it. */
  narrow(most: number): void {
    const { bound, share } = this.resource;
    this.bound = Math.min(bound, most);
    this.share = Math.min(1 / 2, (share * bound) / this.bound);
  }

  heldBy(user: string): number {
    return user === '' ? this.unnamed : (this.named.get(user) ?? 0);
  }

  /**
   * True while the user is below its limit, so its last entry may exceed it. `coming`: an amount of
   * the user that is not counted yet.
   */
  hasCapacity(user: string, coming = 0): boolean {
    return this.heldBy(user) + coming < this.limitOf(user);
  }

  /** Returns the detail of the refusal for a user without room. */
  refusal(user: string): string {
    const { name } = this.resource;
    const limit = Math.max(0, Math.ceil(this.limitOf(user)));
    const whose = user === '' ? 'all clients together have reached' : 'this user has reached';
    return `${whose} the limit of ${limit} ${name}; see "Shared resources" in docs/limits.md`;
  }

  /** Counts an amount for the user; a negative one gives it back. */
  add(user: string, amount: number): void {
    this.total += amount;
    if (user === '') this.unnamed += amount;
    else this.named.set(user, this.heldBy(user) + amount);
  }

  clear(): void {
    this.total = 0;
    this.unnamed = 0;
    this.named.clear();
  }

  /** Returns the shares that `status` warns of. */
  nearlyFull(): Usage[] {
    const { name: resource } = this.resource;
    if (100 * this.total < WARNING_PERCENT * this.share * this.bound) return [];
    return ['', ...this.named.keys()].flatMap((user) => {
      const percent = Math.floor(100 * this.fullnessOf(user));
      return percent < WARNING_PERCENT ? [] : [{ resource, user, percent }];
    });
  }

  /** The largest part of its limit that a user holds, from 0 to 1. */
  get fullness(): number {
    let most = this.fullnessOf('');
    for (const user of this.named.keys()) most = Math.max(most, this.fullnessOf(user));
    return most;
  }

  private fullnessOf(user: string): number {
    return Math.min(1, this.heldBy(user) / Math.max(1, this.limitOf(user)));
  }

  private limitOf(user: string): number {
    const left = this.bound - this.total + this.heldBy(user);
    return user === '' ? left : left * this.share;
  }
}

/** Begins the tag of a user. The random id of a client without a user rarely begins with it. */
const TAG_MARK = '\xff\x01';
const TAG_BYTES = 6;

/**
 * Returns the bytes that the client ids of a user begin with. Log entries have no user but a client
 * id, so with the tag each replica counts the shares of replicated state, also after a restart.
 */
export function tagOf(user: string): string {
  if (user === '') return '';
  const hash = murmur3(user);
  const bytes = [0, 8, 16, 24].map((shift) => (hash >>> shift) & 0xff);
  return TAG_MARK + String.fromCharCode(...bytes);
}

/** Returns the tag of the user that has the client id; '' without certificates. */
export function ownerOf(client: ClientId): string {
  return client.startsWith(TAG_MARK) ? client.slice(0, TAG_BYTES) : '';
}

/** Replaces the tags in usages by the names of their users. */
export function withNames(usages: readonly Usage[], users: readonly string[]): Usage[] {
  return usages.map((usage) => {
    if (!usage.user.startsWith(TAG_MARK)) return usage;
    return { ...usage, user: users.find((name) => tagOf(name) === usage.user) ?? '(removed)' };
  });
}
