import type { Answered } from '../../../client/ordered/ordered-store.js';
import { int64Of } from '../../../core/common/int64.js';
import { LIMITS } from '../../../core/common/limits.js';
import type { LeaseId, Revision } from '../../../core/common/ordered.js';
import { clock } from '../../../runtime/clock.js';
import { fromBinary } from '../../../wire/binary.js';
import type {
  LeaseKeepAliveRequest,
  LeaseKeepAliveResponse,
  LeaseService,
} from '../../../wire/gen/etcd/rpc.js';
import { encodeLeases, encodeTimeToLive } from '../encoders.js';
import { ERRORS, etcdErrorOf } from '../errors.js';
import type { EtcdCall, Send } from '../etcd-call.js';
import type { EtcdHandlers } from '../handlers.js';
import { type CursorPage, CursorPages } from '../long-answer.js';
import { readPatiently } from '../range-pages.js';
import { type Ask, askPatiently, isRefusal } from './requests.js';

/** A shorter time to live is raised to this, as in etcd, so that a lease outlasts a failover. */
const LEAST_TTL_SECONDS = 2;
/** An id is a count of 1/2,048 ms since 1970, followed by the low bits of the server's ordinal. */
const COUNTS_PER_MS = 2048;
const SERVER_IDS = 1024;

let lastCount = 0;

export const LEASE: EtcdHandlers<typeof LeaseService> = {
  async leaseGrant(call, { ID, TTL: wanted }) {
    if (wanted * 1000 > LIMITS.leaseTtlMs) throw ERRORS.leaseTooLong;
    const TTL = Math.max(LEAST_TTL_SECONDS, wanted);
    const { lease, revision } = await grant(call, int64Of(ID), TTL * 1000);
    return { header: call.header(revision), ID: String(lease), TTL, error: '' };
  },

  async leaseRevoke(call, { ID }) {
    const { ordered } = await call.ask({ type: 'revoke', lease: int64Of(ID) });
    return { header: call.header(ordered.revision) };
  },

  leaseKeepAlive: keepAlive,

  async leaseTimeToLive(call, { ID, keys: withKeys }) {
    const asked = { type: 'timeToLive', lease: int64Of(ID), withKeys } as const;
    const first = await call.ask(asked);
    const { ttlMs = 0, remainingMs = 0 } = first.ordered.leases[0] ?? {};
    const response = {
      header: call.header(first.ordered.revision),
      ID,
      TTL: ttlMs === 0 ? -1 : Math.floor(remainingMs / 1000),
      grantedTTL: secondsOf(ttlMs),
      keys: [],
    };
    if (!withKeys) return response;
    const joinedBy = first.ordered.revision;
    const pages = new CursorPages(
      async (after: string) => heldIn(await readPatiently(call, { ...asked, after, joinedBy })),
      '',
    );
    return pages.answer(call, encodeTimeToLive(response), heldIn(first), 'shrinks');
  },

  async leaseLeases(call) {
    const first = await call.ask({ type: 'leases', after: 0 });
    const pages = new CursorPages<LeaseId>(
      async (after) => leasesIn(await readPatiently(call, { type: 'leases', after })),
      0,
    );
    const head = encodeLeases({ header: call.header(first.ordered.revision), leases: [] });
    return pages.answer(call, head, leasesIn(first), 'bounded');
  },
};

function heldIn({ ordered, more }: Answered): CursorPage<string> {
  const { held = [] } = ordered.leases[0] ?? {};
  const keys = held.map(fromBinary);
  const bytes = encodeTimeToLive({ header: undefined, ID: '0', TTL: 0, grantedTTL: 0, keys });
  return { bytes, next: more ? held.at(-1) : undefined };
}

function leasesIn({ ordered, more }: Answered): CursorPage<LeaseId> {
  const leases = ordered.leases.map(({ lease }) => ({ ID: String(lease) }));
  const bytes = encodeLeases({ header: undefined, leases });
  return { bytes, next: more ? ordered.leases.at(-1)!.lease : undefined };
}

/** Grants a lease. If `wanted` is 0, this server chooses the id. */
export async function grant(
  call: EtcdCall,
  wanted: LeaseId,
  ttlMs: number,
): Promise<{ readonly lease: LeaseId; readonly revision: Revision }> {
  for (;;) {
    const lease = wanted === 0 ? nextId(call.server.gateway.inbound.self) : wanted;
    try {
      const { ordered } = await call.ask({ type: 'grant', lease, ttlMs });
      return { lease, revision: ordered.revision };
    } catch (error) {
      // A client has chosen that id, or a server with the same low bits.
      if (wanted !== 0 || !isRefusal(error, 'LEASE_EXISTS')) throw error;
    }
  }
}

/** Returns rising positive ids, so that the list of leases is in the order of their grants. */
function nextId(server: number): LeaseId {
  lastCount = Math.max(lastCount + 1, clock.wallMs() * COUNTS_PER_MS);
  return int64Of(BigInt(lastCount) * BigInt(SERVER_IDS) + BigInt(server % SERVER_IDS));
}

/** Rounds up, because 0 means that the lease has expired. */
function secondsOf(ttlMs: number): number {
  return Math.ceil(ttlMs / 1000);
}

/** Renews with one operation at a time, which has all requests that arrived during the last one. */
async function keepAlive(
  call: EtcdCall,
  requests: AsyncIterable<LeaseKeepAliveRequest>,
  send: Send<LeaseKeepAliveResponse>,
): Promise<void> {
  const ask = askPatiently(call);
  let waiting: LeaseId[] = [];
  let renewing: Promise<void> | null = null;
  const renewWaiting = async (): Promise<void> => {
    while (waiting.length > 0) {
      const leases = waiting;
      waiting = [];
      for await (const responses of renewed(call, ask, leases)) {
        await new Promise<void>((written) => send(responses, written));
      }
    }
    renewing = null;
  };
  for await (const { ID } of requests) {
    waiting.push(int64Of(ID));
    renewing ??= renewWaiting().catch((error: unknown) => call.end(etcdErrorOf(error)));
    if (waiting.length >= LIMITS.renewedLeases) await renewing;
  }
  await renewing;
}

/**
 * Yields one response for each id. An answer leaves out the leases that are being granted or
 * removed, and those that the user may not renew. A request with only such leases waits, or is
 * refused.
 */
async function* renewed(
  call: EtcdCall,
  ask: Ask,
  named: readonly LeaseId[],
): AsyncGenerator<LeaseKeepAliveResponse[]> {
  for (let left = named; left.length > 0;) {
    const leases = Array.from(new Set(left)).filter((lease) => lease !== 0);
    const { ordered } = await ask({ type: 'renew', leases });
    const ttlOf = new Map(ordered.leases.map(({ lease, ttlMs }) => [lease, secondsOf(ttlMs)]));
    ttlOf.set(0, 0);
    const header = call.header(ordered.revision);
    const known = left.filter((lease) => ttlOf.has(lease));
    left = left.filter((lease) => !ttlOf.has(lease));
    yield known.map((lease) => ({ header, ID: String(lease), TTL: ttlOf.get(lease)! }));
  }
}
