import { Buffer } from 'node:buffer';

import {
  Compare_CompareResult,
  Compare_CompareTarget,
  KVService,
  PutRequest,
  RangeRequest,
  type RangeResponse,
  type TxnRequest,
} from '../wire/gen/etcd/rpc.js';
import { EtcdConnection, type EtcdOptions } from './etcd-connection.js';
import type { EtcdMember } from './etcd-member.js';
import { ETCD_HINT, EtcdProbes } from './etcd-probes.js';
import type { StoredValue, ViewStore } from './port.js';
import { insecure, storeError } from './remote.js';

/** The value of the key `/kvs/NAME`. Its version is the key's `mod_revision`. */
export class EtcdViewStore implements ViewStore {
  private clusterId: string | null = null;
  /** The cluster id in the last answer of each member. */
  private readonly reported = new Map<EtcdMember, string>();

  private constructor(
    readonly name: string,
    private readonly key: Buffer,
    private readonly etcd: EtcdConnection,
    private readonly probes: EtcdProbes | null,
  ) {}

  /** Rejects if a file cannot be read. Does not wait for etcd. */
  static async open(
    url: string,
    place: { readonly addresses: readonly string[]; readonly name: string },
    options: EtcdOptions & {
      readonly mustAuthenticate: boolean;
      readonly warn: (text: string) => void;
    },
    env: NodeJS.ProcessEnv,
  ): Promise<EtcdViewStore> {
    const etcd = await EtcdConnection.open(url, place.addresses, options, env);
    const key = Buffer.from(`/kvs/${place.name}`);
    if (!options.mustAuthenticate) return new EtcdViewStore(url, key, etcd, null);
    if (!(await etcd.hasTls())) {
      const what =
        'etcd is reached without TLS (--certs-dir has no etcd-ca.crt, and --etcd-cacert is not ' +
        'given)';
      throw insecure(url, what, ETCD_HINT);
    }
    const probes = new EtcdProbes(url, key, etcd, options.certsDir!, options.warn);
    return new EtcdViewStore(url, key, etcd, probes);
  }

  async read(signal: AbortSignal): Promise<StoredValue | null> {
    const [{ kvs }] = await this.range(false, signal);
    const [found] = kvs;
    return found === undefined ? null : { version: String(found.modRevision), bytes: found.value };
  }

  async write(
    expected: string | null,
    bytes: Uint8Array,
    signal: AbortSignal,
  ): Promise<string | null> {
    const { key } = this;
    const [{ kvs }, member] = await this.range(true, signal);
    const revision = kvs[0]?.modRevision ?? 0;
    if (String(revision) !== (expected ?? '0')) return null;
    const put = PutRequest.create({ key, value: Buffer.from(bytes) });
    const request: TxnRequest = {
      compare: [
        {
          key,
          rangeEnd: Buffer.alloc(0),
          target: Compare_CompareTarget.MOD,
          result: Compare_CompareResult.EQUAL,
          targetUnion: { $case: 'modRevision', value: revision },
        },
      ],
      success: [{ request: { $case: 'requestPut', value: put } }],
      failure: [],
    };
    const { succeeded, header } = await this.etcd.members.once(member, signal, () =>
      this.etcd.call(member, KVService.txn, request, signal),
    );
    return succeeded ? String(header?.revision) : null;
  }

  async close(): Promise<void> {
    this.etcd.close();
  }

  private range(keysOnly: boolean, signal: AbortSignal): Promise<[RangeResponse, EtcdMember]> {
    for (const member of this.etcd.members.all) member.warm();
    return this.etcd.members.first(signal, async (member, attempt) => {
      const request = RangeRequest.create({ key: this.key, keysOnly });
      const answer = await this.etcd.call(member, KVService.range, request, attempt);
      const clusterId = answer.header?.clusterId ?? '';
      this.checkCluster(member, clusterId);
      await this.probes?.check(member, clusterId);
      return answer;
    });
  }

  /**
   * Throws if a failover would lead to another etcd cluster, which holds another value. A new
   * cluster is accepted once all members report it, as after a restore.
   */
  private checkCluster(member: EtcdMember, clusterId: string): void {
    this.reported.set(member, clusterId);
    const isCommon = this.etcd.members.all.every((other) => this.reported.get(other) === clusterId);
    if (this.clusterId === null || isCommon) this.clusterId = clusterId;
    if (clusterId === this.clusterId) return;
    const what = `${member.address} belongs to another etcd cluster than the one in use`;
    throw storeError(
      this.name,
      'FOREIGN',
      what,
      'list only members of one etcd cluster in the URL',
    );
  }
}
