import type { Ordinal } from '../core/common/ids.js';
import type { AdminErrorCode } from '../core/common/refusal-codes.js';
import { ADDRESS_REFUSED, DUPLICATE, type Registrant } from '../core/view-leader/registration.js';
import type { Member, View } from '../core/view/view.js';
import { isLoopback, parseAddress } from '../transport/address.js';
import { duplicateOf, identify, IDENTIFY_MS } from '../transport/identify.js';
import type { Credentials } from '../transport/security/credentials.js';
import type { IdentifyResponse } from '../wire/gen/kvs/v1/peer.js';

/**
 * Fraction of a registration's timeout that the check of its address may use, so the server still
 * receives the reason for a refusal.
 */
const SHARE = 0.8;

/**
 * Most concurrent address checks. They are limited, because any process that reaches the port can
 * start one.
 */
const MOST_CHECKS = 32;

/** What the checks need of the view leader. */
interface Members {
  readonly view: Pick<View, 'members'>;
  /** True when the server is up and sends heartbeats. */
  isLive(server: Ordinal): boolean;
}

interface Processes extends Members {
  /** Returns the random start id of the process that sends this server's heartbeats, if any. */
  heardStart(server: Ordinal): number | undefined;
}

/** Checks the addresses of servers before they are registered. */
export class AddressChecks {
  /** Checks in progress, by address. A server that retries its registration shares the check. */
  private readonly running = new Map<string, ReturnType<typeof identify>>();

  /**
   * `isStandalone` is true if the view leader and its only server share one data directory. A copy
   * of that directory is a separate cluster, so the check for a duplicate server is skipped.
   */
  constructor(
    private readonly credentials: Credentials,
    private readonly isStandalone = false,
  ) {}

  /**
   * Refuses a registration with a wrong address, or from a second process of the same server (V7).
   * After the code `DUPLICATE` the server exits; otherwise it tries again.
   */
  async refusal(
    request: Pick<Registrant, 'id' | 'address' | 'start'>,
    leader: Processes,
    deadline: Date | number,
  ): Promise<{ readonly code: AdminErrorCode; readonly message: string } | null> {
    const { id, address, start } = request;
    const known = Array.from(leader.view.members.values()).find((member) => member.id === id);
    const hearsOther = (): boolean =>
      ((known && leader.heardStart(known.ordinal)) ?? start) !== start;
    if (known && !this.isStandalone && (known.address !== address || hearsOther())) {
      const found = await this.identified(known.address, IDENTIFY_MS);
      const message = duplicateOf(request, found, known.address);
      if (message !== null) return { code: DUPLICATE, message };
    }
    let message = await this.problem(request, leader, deadline);
    // Another process has recently sent heartbeats with the same server id, but did not answer the
    // identity check. It may have crashed or may still run, so the new one is refused and retries.
    if (hearsOther())
      message ??=
        `another process still sends the heartbeats of server ${known!.ordinal}, so this one ` +
        'cannot register as that server yet';
    return message === null ? null : { code: ADDRESS_REFUSED, message };
  }

  /**
   * Returns why a server cannot be registered with its address, or null. Connects to the address,
   * and compares the random start id of the process there with the one in the request.
   *
   * A server that registers again with its known address is not checked. A known server that is
   * not live is accepted even if the connection fails, because other servers may still reach it
   * (see `Reachability`).
   */
  async problem(
    { id, address, start }: Pick<Registrant, 'id' | 'address' | 'start'>,
    leader: Members,
    deadline: Date | number,
  ): Promise<string | null> {
    const members = Array.from(leader.view.members.values());
    const others = members.filter((member) => member.id !== id);
    const isTaken = others.some((other) => other.address === address);
    const known = members.find((member) => member.id === id);
    if (known?.address === address && !isTaken) return null;
    // Refuses a mix of loopback and other addresses. Only live servers count, because servers that
    // stopped together may all get new addresses.
    const mixed = mixedWith(
      others.filter(({ ordinal }) => leader.isLive(ordinal)),
      address,
    );
    if (mixed !== null) return mixed;
    const timeoutMs = Math.min(IDENTIFY_MS, (Number(deadline) - Date.now()) * SHARE);
    const found = await this.identified(address, timeoutMs);
    if (typeof found !== 'string') {
      if (found.start === start) return null;
      return (
        `at ${address} the view leader finds server ${numberOf(found.id, members)}, not this ` +
        'one: give each server an address of its own (--advertise)'
      );
    }
    // A later attempt of the same server may have registered this address while the check ran.
    const present = Array.from(leader.view.members.values()).find((member) => member.id === id);
    if (present?.address === address) return null;
    // The new address cannot be reached. A known server that is not live is accepted anyway; a live
    // one is refused, so it keeps its working address.
    if (known !== undefined && !leader.isLive(known.ordinal)) return null;
    return (
      `the view leader cannot connect to this server at ${address} (${found}): start the server ` +
      'with an address that all machines of the cluster reach (--advertise), listen there ' +
      '(no --listen, or one that includes it), and open its port'
    );
  }

  private async identified(address: string, timeoutMs: number): Promise<IdentifyResponse | string> {
    const known = this.running.get(address);
    if (known !== undefined) return known;
    if (this.running.size >= MOST_CHECKS)
      return 'it is checking the addresses of too many other servers';
    const trying = identify(address, timeoutMs, this.credentials);
    this.running.set(address, trying);
    try {
      return await trying;
    } finally {
      this.running.delete(address);
    }
  }
}

/** Returns an error if loopback and other addresses would be mixed in one cluster, or null. */
function mixedWith(others: readonly Member[], address: string): string | null {
  const isLocal = isLocalAddress(address);
  const other = others.find((member) => isLocalAddress(member.address) !== isLocal);
  if (other === undefined) return null;
  const what = `server ${other.ordinal} is registered at ${other.address}, this one at ${address}`;
  const wrong = isLocal ? 'this one' : `server ${other.ordinal}`;
  const remedy = `start ${wrong} with an address that other machines reach (--advertise)`;
  return `${what}: other machines cannot reach a loopback address; ${remedy}`;
}

/** Returns the server's ordinal, or its id if it has not joined. */
function numberOf(id: string, members: readonly Member[]): string | number {
  return members.find((member) => member.id === id)?.ordinal ?? id;
}

function isLocalAddress(address: string): boolean {
  return isLoopback(parseAddress(address, 0)[0]);
}
