import { BUILD, type Build, FIRST_PROTOCOL, protocolProblem } from '../common/build.js';
import type { Epoch, Ordinal } from '../common/ids.js';
import { BOOT_PREFIX, type FailureDomains } from '../view/failure-domains.js';
import type { Launch } from '../view/launch.js';
import { LIMITS } from '../common/limits.js';
import { candidates, mayHaveForgotten, type Member, stageOf, type View } from '../view/view.js';
import { cannot, type OperatorRefusal } from './operator-refusal.js';

/** Weights that a server may have. The share of a server is its weight by the sum of all. */
export const WEIGHTS = { least: 0.001, most: 1_000_000 } as const;

const UNSTATED: Build = {
  name: 'of an unknown version',
  oldestProtocol: FIRST_PROTOCOL,
  newestProtocol: FIRST_PROTOCOL,
};

/** What a server sends when it registers. */
export interface Registrant extends FailureDomains {
  readonly id: string;
  readonly address: string;
  readonly weight: number;
  readonly incarnation: number;
  /** Random, because two starts may have the same incarnation if the disk is an old copy. */
  readonly start: number;
  /** True until this process has been registered. */
  readonly isFirst?: boolean | undefined;
  /** '' for a server that never belonged to a cluster. */
  readonly clusterId: string;
  readonly epoch: Epoch;
  /** `View.atMs` of that epoch, if the server has a view. */
  readonly viewAtMs?: number | undefined;
  /** Absent: the server speaks only the first protocol version. */
  readonly build?: Build | undefined;
  readonly launch?: Launch | undefined;
}

export type RegisterAnswer =
  | {
      readonly ok: true;
      readonly ordinal: Ordinal;
      readonly clusterId: string;
      readonly view: View;
    }
  | OperatorRefusal;

export const GIVEN_UP = 'SERVER_IS_GIVEN_UP';
export const DUPLICATE = 'DUPLICATE_SERVER';
const STALE = 'STALE_INCARNATION';
/** Refusals after which even a running server exits, because the id is not its own any more. */
export const ENDING_REFUSALS: readonly string[] = [GIVEN_UP, DUPLICATE, STALE];

/** Code of the refusal of a server that the view leader does not find at its address. */
export const ADDRESS_REFUSED = 'ADDRESS_REFUSED';
/** Code of the refusal of a server whose id belongs to another certificate. */
export const WRONG_CERTIFICATE = 'WRONG_CERTIFICATE';
/** Code of the refusal of a registration at a server. */
export const NOT_LEADER = 'NOT_LEADER';

/**
 * Refusal of a server that may not join, or come back, in this view; null: it may. `certificate`:
 * name of its certificate; null if the cluster has none.
 */
export function refusalOf(
  request: Registrant,
  certificate: string | null,
  known: Member | undefined,
  { clusterId, epoch, members }: View,
): RegisterAnswer | null {
  const bound = known?.certificate ?? '';
  if (certificate !== null && bound !== '' && certificate !== bound) {
    return cannot(
      WRONG_CERTIFICATE,
      `server ${known!.ordinal} registered with the certificate ${bound} before, not with ` +
        `${certificate}; start it with a certificate for the original name, or with another ` +
        'data directory as a new server',
    );
  }
  if (request.clusterId !== '' && request.clusterId !== clusterId) {
    return cannot(
      'FOREIGN_CLUSTER',
      `this server belongs to cluster ${request.clusterId}, the view leader to ${clusterId}; ` +
        "the server's data is kept; correct its --leader; or, if the view leader has lost its " +
        'disk, restart the view leader with --recover and an empty data directory',
    );
  }
  if (request.epoch > epoch) {
    return cannot(
      'LEADER_IS_BEHIND',
      "the view leader's data directory is an old copy: its cluster configuration has epoch " +
        `${epoch}, but this server has ${request.epoch}; start the view leader with its newest ` +
        'data directory',
    );
  }
  if (known === undefined && candidates(Array.from(members.values())).length >= LIMITS.servers) {
    return cannot(
      'TOO_MANY_SERVERS',
      `the cluster has ${LIMITS.servers} servers, which is the limit; nothing was changed; ` +
        'remove unused servers (`kvs-client server remove SERVER`), then start this one again',
    );
  }
  const isForgotten = !known && request.clusterId !== '' && mayHaveForgotten({ members });
  if (stageOf(known) === 'removed' || isForgotten) {
    const who = known ? `server ${known.ordinal}` : 'this server';
    return cannot(
      GIVEN_UP,
      `${who} was removed and cannot come back; its data is kept; to join again, as a new ` +
        'server, it needs a new data directory',
    );
  }
  // A new process compares its logs, so its disk may be any copy. One that ran before does not.
  if (known !== undefined && known.incarnation > request.incarnation && !request.isFirst) {
    return cannot(
      STALE,
      `another copy of this data directory has run as server ${known.ordinal} (it counts ` +
        `${known.incarnation} starts, this copy ${request.incarnation}); keep both, because ` +
        'either may have writes that no other server has, and run only the newer one',
    );
  }
  return null;
}

/** Refusal of a server that lacks the active protocol version (C1); null if it has that. */
export function buildRefusal({ build }: Registrant, protocol: number): RegisterAnswer | null {
  const cluster = `the cluster (kvs ${BUILD.name})`;
  const problem = protocolProblem(cluster, protocol, build ?? UNSTATED, 'this server');
  return problem && cannot(problem.code, problem.text);
}

/**
 * Returns the members whose machine has only got a new name, if `known` registers from `machine`:
 * `known` itself, and after a reboot the other servers of its machine, which have not registered
 * yet. Renaming them together keeps them in one failure domain, so a reboot moves no data. Returns
 * none if the server has changed machines. `isPresent`: the process is known to run.
 */
export function renamedWith(
  known: Member,
  machine: string,
  members: readonly Member[],
  isPresent: (server: Ordinal) => boolean,
): Member[] {
  if (members.some((member) => member.machine === machine)) return [];
  const mates = members.filter((member) => member.machine === known.machine);
  const isBoot = [known.machine, machine].every((name) => name.startsWith(BOOT_PREFIX));
  const follows = ({ ordinal }: Member): boolean =>
    ordinal === known.ordinal || (isBoot && !isPresent(ordinal));
  return mates.every(follows) ? mates : [];
}

/** True when a server registers as it was before. */
export function isSame(known: Member, now: Member): boolean {
  return (
    known.address === now.address &&
    known.zone === now.zone &&
    known.machine === now.machine &&
    known.weight === now.weight &&
    known.state === now.state &&
    known.incarnation === now.incarnation &&
    known.certificate === now.certificate &&
    known.build?.name === now.build?.name &&
    known.build?.newestProtocol === now.build?.newestProtocol
  );
}
