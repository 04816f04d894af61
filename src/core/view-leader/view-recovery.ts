import { BUILD, protocolProblem } from '../common/build.js';
import { EPOCHS_SKIPPED } from '../view/later-view.js';
import type { Ordinal } from '../common/ids.js';
import { FIRST_ORDERED, Mode, MOST_NAMESPACES } from '../view/namespace.js';
import { mayResume, withoutSeal } from '../view/seals.js';
import {
  isGivenUp,
  type Member,
  MemberState,
  protocolOf,
  tableOf,
  type View,
} from '../view/view.js';

/** Namespace numbers of each kind that a recovery leaves unused. */
const NUMBERS_SKIPPED = 256;

/** What a server that registers contributes. */
export interface Offer {
  readonly id: string;
  /** '' for a server that never belonged to a cluster. */
  readonly clusterId: string;
  /** The newest view that it holds durably. */
  readonly view: View | null;
}

/**
 * Rebuilds the view from the copies that the servers keep, when the view leader lost its own.
 *
 * The newest copy is final once all servers have registered that hold a bucket in it, or should. A
 * server adopts a view durably before it acts under it, and a newer view gives a bucket only to
 * servers that held it, or were to hold it, before. So a newer view under which anything was done
 * is held by one of them.
 */
export class ViewRecovery {
  private newest: View | null = null;
  /** The members of that view. */
  private byId = new Map<string, Member>();
  private readonly heard = new Set<string>();

  constructor(
    /** Ids of servers that are gone for good. Views that only they have are given up. */
    private readonly without: ReadonlySet<string>,
  ) {}

  /** Takes a server's copy into account. Returns why that is impossible, or ''. */
  offer({ id, clusterId, view }: Offer): string {
    const known = this.newest?.clusterId ?? '';
    if (clusterId === '')
      return "a new server cannot join while the view leader rebuilds the cluster's configuration";
    if (known !== '' && clusterId !== known) {
      return `this server belongs to cluster ${clusterId}, but the other servers to ${known}`;
    }
    if (view === null || view.rows.length === 0)
      return (
        "this server has no copy of the cluster's configuration, which the view leader is " +
        'rebuilding from the servers'
      );
    const problem = protocolProblem(
      "this server's cluster",
      protocolOf(view),
      BUILD,
      'the view leader',
    );
    if (problem !== null) return problem.text;
    this.heard.add(id);
    if (view.epoch <= (this.newest?.epoch ?? -1)) return '';
    this.newest = view;
    this.byId = new Map(Array.from(view.members.values(), (member) => [member.id, member]));
    return '';
  }

  /** Ids of the servers that must still register; null while none has. */
  missing(): string[] | null {
    const { newest } = this;
    if (newest === null) return null;
    const concerned = new Set<Ordinal>();
    for (const row of newest.logs.values()) {
      for (const server of [...row.replicas, ...row.target, ...mayResume(row)])
        concerned.add(server);
    }
    return Array.from(newest.members.values())
      .filter(({ ordinal }) => concerned.has(ordinal) && !isGivenUp(newest, ordinal))
      .map(({ id }) => id)
      .filter((id) => !this.heard.has(id) && !this.without.has(id));
  }

  /** Names a server by its number and address if the newest view has it, and by its id. */
  nameOf(id: string): string {
    const known = this.byId.get(id);
    return known ? `server ${known.ordinal} (${known.address}, id ${id})` : `server ${id}`;
  }

  /** Returns the view once no server is missing; all servers in it have yet to register. */
  result(atMs: number): View | null {
    const { newest } = this;
    if (newest === null || this.missing()?.length !== 0) return null;
    const members = Array.from(newest.members.values(), (member) => {
      const gone = this.without.has(member.id) && member.state === MemberState.Up;
      return { ...member, state: gone ? MemberState.Down : member.state };
    });
    return {
      ...newest,
      // A server that is left out may have served after its seal.
      ...tableOf(Array.from(newest.logs.values(), withoutSeal)),
      epoch: newest.epoch + EPOCHS_SKIPPED,
      members: new Map(members.map((member) => [member.ordinal, member])),
      namespaces: withNumbersSkipped(newest.namespaces),
      reason: `recovered from ${this.heard.size} servers, which knew epoch ${newest.epoch}`,
      atMs,
    };
  }
}

/**
 * Adds a deleted namespace of each kind, after which new ones are numbered. Clients may hold the
 * numbers of namespaces that the lost view leader created and no server received (I1).
 */
function withNumbersSkipped(namespaces: View['namespaces']): View['namespaces'] {
  const all = new Map(namespaces);
  for (const [first, last] of [
    [1, FIRST_ORDERED - 1],
    [FIRST_ORDERED, MOST_NAMESPACES],
  ] as const) {
    const used = Array.from(namespaces.keys()).filter((one) => one >= first && one <= last);
    const number = Math.min(last, Math.max(first - 1, ...used) + NUMBERS_SKIPPED);
    const settings = { mode: Mode.Strong, ttlMs: 0, replicas: 0, pool: 0 };
    if (!all.has(number)) all.set(number, { number, name: 'lost', ...settings, deleted: true });
  }
  return all;
}
