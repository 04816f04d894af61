import type { Mode, Namespace } from '../../core/view/namespace.js';
import { usableWeight } from '../../core/view-leader/registration.js';
import { type FormerRow, type FormerSharing, tableOfFormer } from '../../core/view/former-rows.js';
import type {
  ChangePhase,
  Member,
  MemberState,
  View,
  ViewChange,
  ViewParameters,
} from '../../core/view/view.js';
import type { ByteReader } from './bytes.js';

/** Flag in the last byte of the parameters: the epoch of a division follows. */
const DIVIDED = 8;

/** Reads a view that an earlier build stored, from after the number of its format on. */
export function readFormerView(input: ByteReader): View {
  // The head: type, bucket, epoch.
  input.u8();
  input.u32();
  input.number();
  const [clusterId, epoch] = [input.text(), input.number()];
  const { logSharing, ...parameters } = readParameters(input);
  const members = input.list(() => readMember(input));
  const rows = input.list(() => readRow(input));
  const change = readChange(input);
  const namespaces = input.list(() => readNamespace(input));
  return {
    clusterId,
    epoch,
    parameters,
    members: new Map(members.map((member) => [member.ordinal, member])),
    ...tableOfFormer(rows, { bucketCount: parameters.bucketCount, logSharing }),
    change,
    namespaces: new Map(namespaces.map((namespace) => [namespace.number, namespace])),
    users: new Map(),
    reason: input.text(),
    atMs: input.number(),
  };
}

function readNamespace(input: ByteReader): Namespace {
  const [number, name] = [input.u32(), input.text()];
  const [mode, ttlMs] = [input.u8() as Mode, input.number()];
  const [replicas, pool, deleted] = [input.u32(), input.u32(), input.boolean()];
  return { number, name, mode, ttlMs, replicas, pool, deleted };
}

function readParameters(input: ByteReader): ViewParameters & Pick<FormerSharing, 'logSharing'> {
  const parameters = {
    bucketCount: input.u32(),
    replicaCount: input.u32(),
    minInSync: input.u32(),
    policy: input.text(),
    shardCount: input.u32(),
    shardSpread: input.text(),
    leaseMs: input.number(),
    graceMs: input.number(),
    rebalanceRateBytes: input.number(),
    slowAfterMs: 0,
  };
  input.u8();
  const flags = input.u8();
  const logSharing = (flags >> 1) & 3;
  if ((flags & DIVIDED) !== 0) input.number();
  return { ...parameters, rebalancePaused: (flags & 1) !== 0, logSharing };
}

function readChange(input: ByteReader): ViewChange {
  return {
    number: input.number(),
    planned: input.number(),
    phase: input.u8() as ChangePhase,
    cancelled: input.u8() !== 0,
    replicasPlanned: input.u32(),
    replicasMoved: input.u32(),
    replicasLeast: input.u32(),
    recordsExpected: input.number(),
    bytesExpected: input.number(),
    recordsSent: input.number(),
    recordsTaken: input.number(),
    bytesSent: input.number(),
    beganAtMs: input.number(),
    endedAtMs: input.number(),
  };
}

function readMember(input: ByteReader): Member {
  return {
    ordinal: input.u32(),
    id: input.text(),
    address: input.text(),
    zone: input.text(),
    weight: usableWeight(input.number()),
    state: input.u8() as MemberState,
    incarnation: input.u32(),
    drained: input.u8() !== 0,
    shard: input.u32(),
    givenUp: input.number(),
    certificate: '',
    machine: '',
    pinned: false,
  };
}

function readRow(input: ByteReader): FormerRow {
  return {
    epoch: input.number(),
    replicas: input.list(() => input.u32()),
    target: input.list(() => input.u32()),
    floor: input.u32(),
    founded: input.number(),
    before: input.list(() => input.u32()),
  };
}
