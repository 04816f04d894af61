import { Buffer } from 'node:buffer';
import { setMaxListeners } from 'node:events';
import process from 'node:process';

import type { StoreProblem } from '../../runtime/error-code.js';
import { int64Of } from '../../core/common/int64.js';
import { LIMITS } from '../../core/common/limits.js';
import { sizeOf } from '../../core/common/operation.js';
import type { KeyVersion, RestoredLease, Revision } from '../../core/common/ordered.js';
import { sleep } from '../../runtime/clock.js';
import { EtcdConnection, type EtcdOptions } from '../../viewstore/etcd-connection.js';
import type { EtcdMember, EtcdMethod } from '../../viewstore/etcd-member.js';
import type { RemoteProblem } from '../../viewstore/remote.js';
import { toBinary } from '../../wire/binary.js';
import type { KeyValue } from '../../wire/gen/etcd/mvcc.js';
import {
  KVService,
  LeaseService,
  RangeRequest,
  type ResponseHeader,
  WatchCreateRequest,
  type WatchResponse,
  WatchService,
} from '../../wire/gen/etcd/rpc.js';
import { CommandError, Exit } from '../exit-code.js';

const ALL_KEYS = { key: Buffer.of(0), rangeEnd: Buffer.of(0) };
/** Reads one key, because only the header is needed. */
const PROBE = RangeRequest.create({ key: Buffer.of(0), countOnly: true });
/** etcd limits a page only by keys, so their number follows the size of the page before. */
const PAGE = { bytes: 8 * 2 ** 20, firstKeys: 16, mostKeys: 10_000, factor: 8 } as const;
const LEASES_AT_ONCE = 128;
/** Once the import has begun, a call has this time, and is repeated for an election. */
const CALL_MS = 60_000;
const ATTEMPTS = 8;
const PAUSE_MS = 1000;

const HINTS: Partial<Record<StoreProblem, string>> = {
  DENIED: 'use a user of etcd with the role root',
  COMPACTED:
    "stop etcd's clients, and set etcd's auto-compaction to keep history for longer " +
    'than the import takes',
};
const EXITS: Partial<Record<StoreProblem, number>> = {
  UNAVAILABLE: Exit.Unavailable,
  SETTINGS: Exit.Usage,
  CERTIFICATE: Exit.NotAllowed,
  LOGIN: Exit.NotAllowed,
  DENIED: Exit.NotAllowed,
};

type Call = <Request, Response extends { header?: ResponseHeader | undefined }>(
  method: EtcdMethod<Request, Response>,
  request: Request,
) => Promise<Response>;

/** A running etcd at the revision that it had when it was opened. Errors have codes `ETCD_…`. */
export class EtcdSource {
  clusterId = '';
  revision: Revision = 0;
  /** Number of keys at `revision`. */
  keys = 0;
  /** The highest revision that etcd has reported. */
  newest: Revision = 0;

  private constructor(
    private readonly etcd: EtcdConnection,
    private readonly timeoutMs: number,
  ) {}

  static async open(
    addresses: readonly string[],
    options: EtcdOptions,
    timeoutMs: number,
  ): Promise<EtcdSource> {
    const etcd = await EtcdConnection.open('etcd', addresses, options, process.env).catch(reword);
    const source = new EtcdSource(etcd, timeoutMs);
    try {
      const request = RangeRequest.create({ ...ALL_KEYS, countOnly: true });
      const { header, count } = await source.once(timeoutMs, (call) => {
        return call(KVService.range, request);
      });
      source.revision = header!.revision;
      source.keys = count;
      return source;
    } catch (error) {
      etcd.close();
      return reword(error);
    }
  }

  close(): void {
    this.etcd.close();
  }

  /** Yields all keys in order, and holds one page at a time. */
  async *versions(): AsyncGenerator<KeyVersion> {
    const { revision } = this;
    let { key } = ALL_KEYS;
    let limit: number = PAGE.firstKeys;
    const shrink = (): void => {
      limit = Math.ceil(limit / PAGE.factor);
    };
    for (;;) {
      const request = (): RangeRequest =>
        RangeRequest.create({ ...ALL_KEYS, key, revision, limit });
      // The connection refuses an answer of more than 64 MiB.
      const { kvs, more } = await this.patiently(
        (call) => call(KVService.range, request()),
        shrink,
      );
      const page = kvs.map(versionOf);
      yield* page;
      if (!more) return;
      key = Buffer.concat([kvs.at(-1)!.key, Buffer.of(0)]);
      const fitting = Math.ceil((PAGE.bytes * page.length) / sizeOf(page));
      limit = Math.min(fitting, PAGE.factor * limit, PAGE.mostKeys);
    }
  }

  /** Returns what the transaction of `revision` has written. Empty if etcd does not deliver it. */
  async lastTransaction(): Promise<KeyVersion[]> {
    const { revision: startRevision } = this;
    const value = WatchCreateRequest.create({ ...ALL_KEYS, startRevision });
    const request = { requestUnion: { $case: 'createRequest', value } } as const;
    const { events, fragment } = await this.once(this.timeoutMs, (call) => {
      return call({ ...WatchService.watch, isWanted: isEventOrEnd }, request);
    }).catch(() => ({ events: [], fragment: false }));
    // A server of kvs splits a large range delete without being asked.
    if (fragment) return [];
    const versions = events.map(({ kv }) => versionOf(kv!));
    return versions.filter(({ modified }) => modified === startRevision);
  }

  /** Yields the leases that etcd has now, in small batches so that their times are fresh. */
  async *leases(): AsyncGenerator<RestoredLease[]> {
    const { leases } = await this.patiently(async (call) => {
      // A member lists leases from its own state, which a read brings up to date.
      await call(KVService.range, PROBE);
      return call(LeaseService.leaseLeases, {});
    });
    for (let at = 0; at < leases.length; at += LEASES_AT_ONCE) {
      const some = leases.slice(at, at + LEASES_AT_ONCE);
      const states = await this.patiently((call) => {
        const { leaseTimeToLive } = LeaseService;
        return Promise.all(some.map(({ ID }) => call(leaseTimeToLive, { ID, keys: false })));
      });
      const alive = states.filter(({ TTL, grantedTTL }) => TTL >= 0 && grantedTTL > 0);
      yield alive.map(({ ID, TTL, grantedTTL }) => ({
        lease: int64Of(ID),
        ttlMs: Math.min(1000 * grantedTTL, LIMITS.leaseTtlMs),
        // etcd rounds down, and a lease must not expire early.
        leftMs: Math.min(1000 * (TTL + 1), LIMITS.leaseTtlMs),
        owner: '',
        endsWithKeys: false,
      }));
    }
  }

  private async patiently<T>(use: (call: Call) => Promise<T>, onFailed?: () => void): Promise<T> {
    for (let left = ATTEMPTS; ; await sleep(PAUSE_MS)) {
      try {
        return await this.once(CALL_MS, use);
      } catch (error) {
        const { problem } = error as Partial<RemoteProblem>;
        left -= 1;
        if (left === 0 || (problem !== 'UNAVAILABLE' && problem !== 'TOO_LARGE')) reword(error);
        onFailed?.();
      }
    }
  }

  /** Resolves to the result of the first member that answers all calls of `use`. */
  private async once<T>(timeoutMs: number, use: (call: Call) => Promise<T>): Promise<T> {
    const callsTo = (member: EtcdMember, signal: AbortSignal): Call => {
      setMaxListeners(0, signal);
      return async (method, request) => {
        const response = await this.etcd.call(member, method, request, signal);
        this.note(member, response.header!);
        return response;
      };
    };
    const [result] = await this.etcd.members.first(AbortSignal.timeout(timeoutMs), (one, signal) =>
      use(callsTo(one, signal)),
    );
    return result;
  }

  private note({ address }: EtcdMember, { clusterId, revision }: ResponseHeader): void {
    this.clusterId ||= clusterId;
    if (clusterId !== this.clusterId) {
      const what = `${address} is in another etcd cluster than the first endpoint that answered`;
      throw new CommandError(
        'ETCD_FOREIGN',
        what,
        'list only endpoints of one etcd cluster',
        Exit.Refused,
      );
    }
    this.newest = Math.max(this.newest, revision);
  }
}

function versionOf(record: KeyValue): KeyVersion {
  const { key, value, createRevision: created, modRevision: modified, version: writes } = record;
  const lineage = { created, modified, writes, lease: int64Of(record.lease) };
  return { key: toBinary(key), value: writes === 0 ? null : value, ...lineage };
}

/** Throws the error without the words of a view store. */
function reword(error: unknown): never {
  const { problem, what = '', hint = '' } = error as Partial<RemoteProblem & { hint: string }>;
  if (problem === undefined) throw error;
  const exitCode = EXITS[problem] ?? Exit.Refused;
  throw new CommandError(`ETCD_${problem}`, what, HINTS[problem] ?? hint, exitCode);
}

function isEventOrEnd({ events, canceled }: WatchResponse): boolean {
  return canceled || events.length > 0;
}
