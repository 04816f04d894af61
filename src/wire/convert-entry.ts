import type { Code } from '../core/common/codes.js';
import {
  Entry,
  EntryKind,
  type GroupMember,
  type TransactionBody,
} from '../core/protocol/entry.js';
import { EntryRun } from '../core/protocol/entry-run.js';
import type { Sequence } from '../core/common/ids.js';
import type { ReplicaMeta } from '../core/protocol/messages.js';
import { withOptional } from '../core/protocol/request-results.js';
import { asBuffer, decoded, fromBinary, required, toBinary, WireError } from './binary.js';
import * as wire from './gen/kvs/v1/peer.js';

const KINDS = new Set<number>(Object.values(EntryKind));

export function entryToWire(entry: Entry): wire.Entry {
  return {
    ...entry,
    kind: entry.kind as number,
    client: fromBinary(entry.client),
    key: fromBinary(entry.key),
    value: asBuffer(entry.value),
    digested: entry.digested?.storeId ?? 0,
    digestedStart: fromBinary(entry.digested?.start ?? ''),
    digestedEnd: fromBinary(entry.digested?.end ?? ''),
    transaction: entry.transaction === null ? undefined : bodyToWire(entry.transaction),
    replaced: entry.replaced.map(({ key, value, version }) => {
      return { key: fromBinary(key), value: asBuffer(value), version, ttlMs: 0 };
    }),
  };
}

const WITHOUT_BODY = new Set<number>([
  EntryKind.Set,
  EntryKind.Delete,
  EntryKind.Digest,
  EntryKind.End,
  EntryKind.Begin,
  EntryKind.Propose,
  EntryKind.Add,
]);

/** True if entries of this kind have a transaction body. */
export function carriesBody(kind: number): boolean {
  return KINDS.has(kind) && !WITHOUT_BODY.has(kind);
}

/**
 * Creates the run of entries that follow the one at `previous`; null if there are none. `encoded`:
 * the bytes from which they were decoded, if these may be stored unchanged. Throws WireError.
 */
export function runOf(
  entries: readonly Entry[],
  previous: Sequence,
  encoded: Uint8Array | null = null,
): EntryRun | null {
  let sequence = previous;
  for (const entry of entries) {
    sequence += 1;
    if (entry.sequence === sequence) continue;
    throw new WireError(
      `log entries are out of order: got entry ${entry.sequence}, expected ${sequence}`,
    );
  }
  return entries.length === 0 ? null : EntryRun.of(entries, encoded);
}

export function entryFromWire(entry: wire.Entry): Entry {
  if (!KINDS.has(entry.kind)) throw new WireError(`a log entry has the unknown kind ${entry.kind}`);
  const kind = entry.kind as unknown as EntryKind;
  const draft = Entry.draft(kind, entry.sequence, entry.ballot);
  draft.version = entry.version;
  draft.previous = entry.previous;
  draft.revision = entry.revision;
  draft.deleted = entry.deleted;
  draft.intent = entry.intent;
  if (kind === EntryKind.Digest) {
    const [start, end] = [toBinary(entry.digestedStart), toBinary(entry.digestedEnd)];
    draft.digested = { storeId: entry.digested, start, end };
  }
  draft.atMs = entry.atMs;
  draft.client = toBinary(entry.client);
  draft.clientSequence = entry.clientSequence;
  draft.resolvedBelow = entry.resolvedBelow;
  draft.key = toBinary(entry.key);
  draft.value = kind === EntryKind.Set || kind === EntryKind.Add ? entry.value : null;
  draft.transaction = WITHOUT_BODY.has(kind)
    ? null
    : bodyFromWire(required(entry.transaction, 'transaction'));
  draft.replaced = entry.replaced.map(({ key, value, version }) => ({
    key: toBinary(key),
    value,
    version,
  }));
  return draft;
}

export function groupMemberToWire(member: GroupMember): wire.GroupMember {
  const { client, sums = [], checked = [] } = member;
  return { ...member, client: fromBinary(client), sums, checked: checked.map(fromBinary) };
}

export function groupMemberFromWire({ sums, checked, ...member }: wire.GroupMember): GroupMember {
  return {
    ...member,
    client: toBinary(member.client),
    ...(sums.length > 0 && { sums }),
    ...(checked.length > 0 && { checked: checked.map(toBinary) }),
  };
}

function bodyToWire(body: TransactionBody): wire.TransactionBody {
  return {
    coordinatorBucket: body.coordinatorBucket,
    participants: body.participants,
    writes: body.writes.map(({ key, value }) => ({
      key: fromBinary(key),
      value: asBuffer(value),
      delete: value === null,
    })),
    commit: body.commit,
    detail: body.detail,
    refusal: (body.refusal ?? 0) as number,
    sums: body.sums ?? [],
    group: body.group && {
      name: fromBinary(body.group.name),
      members: body.group.members.map(groupMemberToWire),
      versions: body.group.versions,
    },
  };
}

function bodyFromWire(body: wire.TransactionBody): TransactionBody {
  return {
    coordinatorBucket: body.coordinatorBucket,
    participants: body.participants,
    writes: body.writes.map((write) => ({
      key: toBinary(write.key),
      value: write.delete ? null : write.value,
    })),
    commit: body.commit,
    detail: body.detail,
    ...(body.refusal > 0 && { refusal: body.refusal as number as Code }),
    ...(body.sums.length > 0 && { sums: body.sums }),
    ...(body.group && {
      group: {
        name: toBinary(body.group.name),
        members: body.group.members.map(groupMemberFromWire),
        versions: body.group.versions,
      },
    }),
  };
}

export function encodeReplicaMeta(meta: ReplicaMeta): Uint8Array {
  return wire.ReplicaMeta.encode(metaToWire(meta)).finish();
}

/** Throws WireError. */
export function decodeReplicaMeta(bytes: Uint8Array): ReplicaMeta {
  return metaFromWire(decoded(wire.ReplicaMeta, bytes));
}

export function metaToWire(meta: ReplicaMeta): wire.ReplicaMeta {
  return {
    sequence: meta.sequence,
    ballot: meta.ballot,
    version: meta.version,
    clockMs: meta.clockMs,
    expiresInDefault: meta.expiresInDefault ?? false,
    dedup: meta.dedup.map(({ client, floor, atMs, results }) => ({
      client: fromBinary(client),
      floor,
      atMs,
      results: results.map(([clientSequence, result]) => ({
        clientSequence,
        fingerprint: 0,
        deleted: 0,
        sum: 0,
        sums: [],
        ...result,
      })),
    })),
    intents: meta.intents.map(entryToWire),
    decisions: meta.decisions.map(entryToWire),
    origins: meta.origins,
    terms: meta.terms ?? [],
  };
}

export function metaFromWire(meta: wire.ReplicaMeta): ReplicaMeta {
  return {
    buckets: [],
    sequence: meta.sequence,
    ballot: meta.ballot,
    version: meta.version,
    clockMs: meta.clockMs,
    life: 0,
    ...(meta.expiresInDefault && { expiresInDefault: true }),
    dedup: meta.dedup.map(({ client, floor, atMs, results }) => ({
      client: toBinary(client),
      floor,
      atMs,
      results: results.map(({ clientSequence, fingerprint, deleted, sum, sums, ...result }) => {
        return [clientSequence, withOptional(result, fingerprint, deleted, sum, sums)] as const;
      }),
    })),
    intents: meta.intents.map(entryFromWire),
    decisions: meta.decisions.map(entryFromWire),
    origins: meta.origins,
    ...(meta.terms.length > 0 && { terms: meta.terms }),
    causal: null,
  };
}
