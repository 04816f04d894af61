import type { Ordinal } from '../core/common/ids.js';
import type { Registrant } from '../core/view-leader/registration.js';
import type { Member, View } from '../core/view/view.js';
import { isLoopback, parseAddress } from '../transport/address.js';
import { CallError } from '../transport/grpc/call-error.js';
import { GrpcJsChannel } from '../transport/grpc/grpc-js-channel.js';
import type { Credentials } from '../transport/security/credentials.js';
import { type IdentifyResponse, PeerServiceService } from '../wire/gen/kvs/v1/peer.js';

/** Time for the server to answer, ms. */
const ANSWER_MS = 1000;
/** Share of the caller's timeout that is used, so that the caller still receives the reason. */
const SHARE = 0.8;

/** Connections that are tried at once. Anything that reaches the port can ask for them. */
const MOST_CHECKS = 32;

/** What the checks need of the view leader. */
interface Members {
  readonly view: Pick<View, 'members'>;
  /** True when the server is up and sends heartbeats. */
  isLive(server: Ordinal): boolean;
}

/** Checks the addresses of servers before they are registered. */
export class AddressChecks {
  /** What is being tried, by address: a server asks again before it has its answer. */
  private readonly running = new Map<string, ReturnType<typeof identify>>();

  constructor(private readonly credentials: Credentials) {}

  /**
   * Why a server cannot be registered with its address, or null. Connects to the address, and asks
   * the process there for the random number of its start.
   *
   * A server that registers again with the address that it has is not looked for. Nor is a member
   * refused because the view leader cannot connect to it: other servers may reach it, see
   * `Reachability`.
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
    // Servers that stopped together may all come back at other addresses.
    const mixed = mixedWith(
      others.filter(({ ordinal }) => leader.isLive(ordinal)),
      address,
    );
    if (mixed !== null) return mixed;
    const timeoutMs = Math.min(ANSWER_MS, (Number(deadline) - Date.now()) * SHARE);
    const found = await this.identified(address, timeoutMs);
    if (typeof found !== 'string') {
      if (found.start === start) return null;
      return (
        `at ${address} the view leader finds server ${found.id}, not this one: give each server ` +
        'an address of its own (--advertise)'
      );
    }
    // A later attempt of this member may have registered meanwhile.
    if (known?.address === address) return null;
    // The address of a member that sends heartbeats is right as it is.
    if (known !== undefined && !leader.isLive(known.ordinal)) return null;
    return (
      `the view leader cannot connect to this server at ${address} (${found}): start the server ` +
      'with an address that all machines of the cluster reach (--advertise), and open its port'
    );
  }

  private async identified(address: string, timeoutMs: number): Promise<IdentifyResponse | string> {
    const known = this.running.get(address);
    if (known !== undefined) return known;
    if (this.running.size >= MOST_CHECKS) return 'it connects to many other servers at present';
    const trying = identify(address, timeoutMs, this.credentials);
    this.running.set(address, trying);
    try {
      return await trying;
    } finally {
      this.running.delete(address);
    }
  }
}

/** Servers on loopback addresses are unreachable for those on other machines. */
function mixedWith(others: readonly Member[], address: string): string | null {
  const isLocal = isLocalAddress(address);
  const other = others.find((member) => isLocalAddress(member.address) !== isLocal);
  if (other === undefined) return null;
  const what = `server ${other.ordinal} is registered at ${other.address}, this one at ${address}`;
  const wrong = isLocal ? 'this one' : `server ${other.ordinal}`;
  const remedy = `start ${wrong} with an address that they reach (--advertise)`;
  return `${what}: other machines cannot reach a loopback address; ${remedy}`;
}

function isLocalAddress(address: string): boolean {
  return isLoopback(parseAddress(address, 0)[0]);
}

/** Requests the identity of the server at an address, or returns why that failed. */
async function identify(
  address: string,
  timeoutMs: number,
  credentials: Credentials,
): Promise<IdentifyResponse | string> {
  const channel = new GrpcJsChannel(address, { credentials });
  const found = await new Promise<IdentifyResponse | CallError>((resolve) => {
    channel.unary(PeerServiceService.identify, {}, { timeoutMs }, resolve);
  });
  channel.close();
  return found instanceof CallError ? found.details : found;
}
