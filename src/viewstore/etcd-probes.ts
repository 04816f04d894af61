import type { Buffer } from 'node:buffer';
import { once } from 'node:events';
import { get } from 'node:https';
import { join } from 'node:path';
import type { ConnectionOptions } from 'node:tls';

import { isLoopback, parseAddress } from '../transport/address.js';
import { STATUS } from '../transport/grpc/call-error.js';
import { AuthService, ClusterService, KVService, RangeRequest } from '../wire/gen/etcd/rpc.js';
import type { EtcdConnection } from './etcd-connection.js';
import { EtcdMember, Refusal } from './etcd-member.js';
import {
  connectionError,
  insecure,
  readSetting,
  type RemoteProblem,
  unavailable,
} from './remote.js';

const PROBE_MS = 3000;
/** Interval of the probes, because `etcdctl auth disable` needs no restart. */
const SURVEY_MS = 5000;
/** Interval for a port that refuses the handshake: only a restart opens it, and it logs probes. */
const REFUSING_MS = 600_000;
/** The reset after a refused handshake can overtake its alert. */
const RESET = /ECONNRESET|EPIPE|socket hang up|connection was closed/;
export const ETCD_HINT =
  'start every etcd member with https URLs, --client-cert-auth, --peer-client-cert-auth and the ' +
  'certificates for etcd that `kvs-client cert create-cluster` creates';

const UNLISTED =
  'denies its member list to this user, so kvs could test only the given addresses for ' +
  'unauthenticated access, which would let anyone take over the cluster; check that every etcd ' +
  'member runs with --peer-client-cert-auth';

/** `refused`: in the handshake. `denied`: by etcd's permissions. */
type Outcome = 'served' | 'refused' | 'denied' | 'unknown';
type Attempt = (url: URL, tls: ConnectionOptions) => Promise<Outcome>;

/**
 * Tries whether etcd serves strangers, because having credentials does not show that etcd requires
 * them (S3). Every member can write the view, so one open port makes the whole store unusable.
 */
export class EtcdProbes {
  /** What is wrong, by the URL of the port. */
  private readonly open = new Map<string, string>();
  private readonly refusingUntilMs = new Map<string, number>();
  /** The probe for the present connection to each member. */
  private readonly probed = new Map<
    EtcdMember,
    { connection: number; isKnown: Promise<boolean> }
  >();
  private first: Promise<void> | null = null;
  private dueMs = 0;
  private clusterId = '';
  private hasWarned = false;

  constructor(
    private readonly store: string,
    private readonly key: Buffer,
    private readonly etcd: EtcdConnection,
    private readonly certsDir: string,
    private readonly warn: (text: string) => void,
  ) {}

  /**
   * Rejects with a KvsError unless an answer of `member` may be used. Waits for all ports at first,
   * and later only for that member after a new connection, so a lost machine delays no failover.
   */
  async check(member: EtcdMember, clusterId: string): Promise<void> {
    this.clusterId = clusterId;
    for (const one of this.etcd.members.all) {
      if (this.probed.get(one)?.connection === one.connections) continue;
      const url = `https://${one.address}`;
      this.refusingUntilMs.delete(url);
      this.probed.set(one, {
        connection: one.connections,
        isKnown: this.probe(url, this.asClient),
      });
    }
    if (!(await this.probed.get(member)!.isKnown)) {
      this.probed.delete(member);
      throw unavailable(
        this.store,
        `could not test whether ${member.address} refuses unauthenticated callers, who could ` +
          'otherwise take over the cluster, so its answer is not used',
      );
    }
    await (this.first ??= this.survey(member).catch((error: unknown) => {
      this.first = null;
      throw error;
    }));
    if (performance.now() >= this.dueMs) this.survey(member).catch(() => null);
    const [what] = this.open.values();
    if (what !== undefined) throw insecure(this.store, what, ETCD_HINT);
  }

  /** Probes the given addresses, and all that the members advertise. */
  private async survey(member: EtcdMember): Promise<void> {
    const { etcd, open } = this;
    this.dueMs = performance.now() + SURVEY_MS;
    const { members } = await etcd
      .call(
        member,
        ClusterService.memberList,
        { linearizable: false },
        AbortSignal.timeout(PROBE_MS),
      )
      .catch((error: RemoteProblem) => {
        if (error.problem !== 'DENIED') throw error;
        if (!this.hasWarned) this.warn(`${this.store} ${UNLISTED}`);
        this.hasWarned = true;
        return { members: [] };
      });
    const ports = new Map(etcd.members.all.map((one) => [`https://${one.address}`, this.asClient]));
    for (const { clientURLs, peerURLs } of members) {
      for (const url of clientURLs) ports.set(url, this.asClient);
      for (const url of peerURLs) ports.set(url, this.asPeer);
    }
    await Promise.all(Array.from(ports, ([url, attempt]) => this.probe(url, attempt)));
    for (const url of open.keys()) if (!ports.has(url)) open.delete(url);
  }

  /** Records what the port does. If it is silent, keeps the last finding and returns false. */
  private async probe(url: string, attempt: Attempt): Promise<boolean> {
    const isRefusing = performance.now() < (this.refusingUntilMs.get(url) ?? 0);
    if (isRefusing || !url.startsWith('http')) return true;
    const read = (name: string): Promise<string> =>
      readSetting(this.store, join(this.certsDir, name));
    const tryAs = async (isNode: boolean): Promise<Outcome> => {
      const identity = isNode && { cert: await read('node.crt'), key: await read('node.key') };
      // A stranger would not verify etcd either, and a probe sends no secret.
      return attempt(new URL(url), { ...identity, rejectUnauthorized: false });
    };
    const outcomes = await Promise.all(
      [false, true].map((isNode) => tryAs(isNode).catch(outcomeOf)),
    );
    if (outcomes.includes('served')) {
      const who =
        outcomes[0] === 'served'
          ? 'callers without credentials'
          : "the certificates of the cluster's own CA";
      this.open.set(url, `${url} admits ${who}`);
      return true;
    }
    if (outcomes.includes('unknown')) return false;
    this.open.delete(url);
    if (!outcomes.includes('denied'))
      this.refusingUntilMs.set(url, performance.now() + REFUSING_MS);
    return true;
  }

  private readonly asClient: Attempt = async ({ protocol, hostname, port }, tls) => {
    const isSecure = protocol === 'https:';
    const address = `${hostname}:${port || (isSecure ? 443 : 80)}`;
    const member = new EtcdMember(this.store, address, async () => (isSecure ? tls : null));
    const signal = AbortSignal.timeout(PROBE_MS);
    try {
      const request = RangeRequest.create({ key: this.key, countOnly: true, serializable: true });
      const answer = await member.call(KVService.range, request, '', signal);
      if (answer instanceof Refusal) throw answer.error;
      // Another etcd may listen here at the loopback address that a remote member advertises.
      if (answer.header?.clusterId !== this.clusterId) return 'unknown';
      if (tls.cert === undefined) return 'served';
      // If etcd has users, the operator has granted the key to the name in this one certificate.
      const login = await member.call(
        AuthService.authenticate,
        { name: '', password: '' },
        '',
        signal,
      );
      if (login instanceof Refusal && login.code !== STATUS.FAILED_PRECONDITION) throw login.error;
      return 'served';
    } catch (error) {
      // After a successful handshake, a lost connection is no refusal.
      if (member.connections > 0 && outcomeOf(error as RemoteProblem) === 'refused')
        return 'unknown';
      throw error;
    } finally {
      member.close();
    }
  };

  /** A peer port accepts Raft messages from every caller that can connect. */
  private readonly asPeer: Attempt = async (url, tls) => {
    // The default of a single member, which only its own machine reaches.
    if (url.protocol === 'http:')
      return isLoopback(parseAddress(url.host, 0)[0]) ? 'refused' : 'served';
    const signal = AbortSignal.timeout(PROBE_MS);
    const request = get(new URL('/version', url), { ...tls, agent: false, signal });
    try {
      await once(
        request.on('error', () => undefined),
        'response',
      );
      return 'served';
    } catch (error) {
      throw connectionError(this.store, url.host, error, '');
    } finally {
      request.destroy();
    }
  };
}

function outcomeOf({ problem, what = '' }: Partial<RemoteProblem>): Outcome {
  if (problem === 'LOGIN' || problem === 'DENIED') return 'denied';
  const isRefusal = (problem === 'CERTIFICATE' && what.includes('alert')) || RESET.test(what);
  return isRefusal ? 'refused' : 'unknown';
}
