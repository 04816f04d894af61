// What the tests of the wire share: arbitrary operations, results and messages.
import { Buffer } from 'node:buffer';

import { EntryRun } from '../../src/core/protocol/entry-run.js';
import { compareContents } from '../support/equality.js';
import { Entry, EntryKind } from '../../src/core/protocol/entry.js';
import * as message from '../../src/core/protocol/messages.js';
import { Mode } from '../../src/core/view/namespace.js';
import {
  ConditionKind,
  NO_RECORDS,
  Operation,
  Result,
  stamped,
} from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { Code } from '../../src/core/common/codes.js';
import { NO_CONTEXT } from '../../src/core/common/session-context.js';
import {
  ChangePhase,
  MemberState,
  tableOf,
  type View,
  type ViewDelta,
} from '../../src/core/view/view.js';
import { carriesBody } from '../../src/wire/convert-entry.js';
import { RANGES } from '../../src/wire/ranges.js';
import { lineage, orderedAnswer, orderedRequest } from './ordered.js';
import { users } from './users.js';
import { binary, bytes, small, some, whole, within } from './values.js';
import * as fc from '../support/properties.js';

export { small, some, whole } from './values.js';

compareContents();

export const log = within(RANGES.LogRow.log);
export const epoch = within(RANGES.View.epoch);
export const server = within(RANGES.Member.ordinal);
const clock = within(RANGES.Context.clock);
const ttl = within(RANGES.Operation.ttlMs);
const few = within(RANGES.LogRow.floor);
const share = within(RANGES.Member.shard);
const client = fc
  .uint8Array({ minLength: 16, maxLength: 16 })
  .map((id) => Buffer.from(id).toString('latin1'));
const text = fc.string({ maxLength: 10 });
const code = fc.constantFrom(...Object.values(Code));

const groupName = fc.string({ minLength: 1, maxLength: 64 });
const sums = fc.array(fc.oneof(fc.integer({ min: -70, max: 70 }), fc.maxSafeInteger()), {
  minLength: 1,
  maxLength: 40,
});
const groupMembers = some(
  fc.record(
    {
      client,
      clientSequence: whole,
      resolvedBelow: whole,
      home: small,
      writes: fc.nat(256),
      deleted: fc.nat(256),
      sums,
      checked: fc.array(
        binary.filter((key) => key !== ''),
        { minLength: 1 },
      ),
    },
    { requiredKeys: ['client', 'clientSequence', 'resolvedBelow', 'home', 'writes', 'deleted'] },
  ),
);

const body = fc.record(
  {
    coordinatorBucket: small,
    participants: some(small),
    writes: some(fc.record({ key: binary, value: fc.option(bytes) })),
    commit: fc.boolean(),
    detail: text,
    group: fc.record({ name: groupName, members: groupMembers, versions: some(whole) }),
    sums,
  },
  { requiredKeys: ['coordinatorBucket', 'participants', 'writes', 'commit', 'detail'] },
);

const entry = fc.constantFrom(...Object.values(EntryKind)).chain((kind) => {
  const value = kind === EntryKind.Set || kind === EntryKind.Add ? bytes : fc.constant(null);
  const carried = carriesBody(kind) ? body : fc.constant(null);
  const replaced = fc.oneof(
    fc.constant([]),
    some(fc.record({ key: binary, value: bytes, version: whole })),
  );
  const details = fc.record(
    { revision: whole, deleted: whole, intent: whole },
    { requiredKeys: [] },
  );
  const range = fc.record({ storeId: small, start: binary, end: binary });
  const digested = kind === EntryKind.Digest ? range : fc.constant(null);
  const content = [binary, value, carried, replaced, details, digested] as const;
  return fc
    .tuple(whole, whole, whole, whole, whole, client, whole, whole, ...content)
    .map(([sequence, ballot, version, previous, atMs, id, number, resolvedBelow, ...rest]) =>
      Entry.of({
        kind,
        sequence,
        ballot,
        version,
        previous,
        atMs,
        client: id,
        clientSequence: number,
        resolvedBelow,
        key: rest[0],
        value: rest[1],
        transaction: rest[2],
        replaced: rest[3],
        ...rest[4],
        digested: rest[5],
      }),
    );
});

/** A new field must be added here, so that every codec of results is tested with it. */
export const result = fc.record(
  {
    version: whole,
    previous: whole,
    revision: whole,
    deleted: fc.integer({ min: 1 }),
    sum: fc.maxSafeInteger().filter((sum) => sum !== 0),
    sums,
    found: fc.boolean(),
    committed: fc.boolean(),
    participants: few,
    bucket: small,
    fingerprint: fc.integer({ min: 1, max: 2 ** 32 - 1 }),
  } satisfies Record<keyof message.DedupResult, unknown>,
  {
    requiredKeys: [
      'version',
      'previous',
      'revision',
      'found',
      'committed',
      'participants',
      'bucket',
    ],
  },
);

export const term = fc.record({
  log,
  ballot: whole,
  beganMs: whole,
  last: whole,
  lastWrite: whole,
});

const meta = fc.record({
  // Both ends have the buckets of the log in their view.
  buckets: fc.constant([]),
  sequence: whole,
  ballot: whole,
  version: whole,
  clockMs: whole,
  life: fc.constant(0),
  dedup: some(
    fc.record({ client, floor: whole, atMs: whole, results: some(fc.tuple(whole, result)) }),
  ),
  intents: some(entry),
  decisions: some(entry),
  origins: some(fc.record({ log: small, first: whole, last: whole, buckets: some(small) })),
  terms: fc.array(term, { minLength: 1, maxLength: 3 }),
  // The causal store never travels in a snapshot.
  causal: fc.constant(null),
});

const stored = fc.record({ key: binary, value: bytes, version: whole });
const condition = fc.constantFrom(...Object.values(ConditionKind));
const write = fc.record(
  {
    key: binary,
    value: fc.option(bytes),
    condition,
    ifVersion: whole,
    ttlMs: fc.integer({ min: 1, max: RANGES.Write.ttlMs.most }),
  },
  { requiredKeys: ['key', 'value', 'condition', 'ifVersion'] },
);

const parameters = fc.record({
  bucketCount: fc.constant(2),
  replicaCount: few,
  minInSync: few,
  policy: text,
  shardCount: share,
  shardSpread: text,
  leaseMs: small,
  graceMs: small,
  rebalanceRateBytes: whole,
  slowAfterMs: small,
  rebalancePaused: fc.boolean(),
});
export const seal = fc.record({
  log,
  last: whole,
  ballot: whole,
  mates: fc.uniqueArray(server, { maxLength: 2 }),
  resumed: fc.boolean(),
  empties: fc.array(fc.record({ previousBallot: whole, version: whole, atMs: whole }), {
    maxLength: 3,
  }),
});
const unsealedRow = fc.record({
  log,
  buckets: some(small),
  epoch,
  replicas: fc.uniqueArray(server, { maxLength: 3 }),
  target: fc.uniqueArray(server, { maxLength: 3 }),
  floor: few,
  founded: epoch,
  before: fc.uniqueArray(server, { maxLength: 3 }),
  ending: fc.constantFrom(null, [{ log: 7, buckets: [0, 1], target: [1] }]),
});
const row = fc.oneof(
  unsealedRow,
  fc.tuple(unsealedRow, seal).map(([one, own]) => ({ ...one, seal: own })),
  fc.tuple(unsealedRow, term).map(([one, mark]) => {
    return { ...one, mark, ending: one.ending?.map((former) => ({ ...former, mark })) ?? null };
  }),
);
const member = fc.record({
  ordinal: server,
  id: fc.string({ minLength: 1, maxLength: 10 }),
  address: text,
  zone: text,
  machine: text,
  weight: fc.double({ noNaN: true, min: 0.25, max: 8 }),
  state: fc.constantFrom(...Object.values(MemberState)),
  incarnation: small,
  drained: fc.boolean(),
  shard: share,
  pinned: fc.boolean(),
  givenUp: epoch,
  certificate: text,
});
const change = fc.record({
  number: epoch,
  planned: epoch,
  phase: fc.constantFrom(...Object.values(ChangePhase)),
  cancelled: fc.boolean(),
  replicasPlanned: small,
  replicasMoved: small,
  replicasLeast: small,
  recordsExpected: whole,
  bytesExpected: whole,
  recordsSent: whole,
  recordsTaken: whole,
  bytesSent: whole,
  beganAtMs: whole,
  endedAtMs: whole,
});
const namespaces = some(
  fc.record({
    number: fc.integer({ min: 1, max: 65_535 }),
    name: text,
    mode: fc.constantFrom(...Object.values(Mode)),
    ttlMs: ttl,
    replicas: few,
    pool: small,
    deleted: fc.boolean(),
  }),
).map((list) => new Map(list.map((one) => [one.number, one])));
/** The rows name only members. The two buckets have a log each, or share one. */
export const view = fc.array(member, { minLength: 1, maxLength: 3 }).chain((list) => {
  const one = fc.constantFrom(...list.map(({ ordinal }) => ordinal));
  const held = row.chain((made) =>
    fc
      .record({
        replicas: fc.uniqueArray(one, { minLength: 1, maxLength: 3 }),
        target: fc.uniqueArray(one, { maxLength: 3 }),
      })
      .map((sets) => ({ ...made, ...sets })),
  );
  return fc
    .record({
      clusterId: text,
      epoch,
      parameters,
      members: fc.constant(new Map(list.map((each) => [each.ordinal, each]))),
      table: fc.tuple(held, held, fc.boolean()).map(([first, second, isShared]) => {
        const other = { ...second, log: first.log === 0 ? 1 : first.log - 1, buckets: [1] };
        return tableOf(
          isShared ? [{ ...first, buckets: [0, 1] }] : [{ ...first, buckets: [0] }, other],
        )!;
      }),
      change,
      namespaces,
      users,
      reason: text,
      atMs: whole,
    })
    .map(({ table, ...rest }): View => ({ ...rest, ...table }));
});
export const delta: fc.Arbitrary<ViewDelta> = fc.record({
  clusterId: text,
  fromEpoch: epoch,
  toEpoch: epoch,
  parameters: fc.option(parameters),
  members: fc.uniqueArray(member, { maxLength: 3, selector: ({ ordinal }) => ordinal }),
  rows: some(row),
  change: fc.option(change),
  namespaces: fc.option(namespaces),
  users: fc.option(users),
  reason: text,
  atMs: whole,
});

const vector = some(fc.tuple(server, whole)).map(
  (list): ReadonlyMap<number, number> => new Map(list),
);
const causalRecord = fc
  .record({
    key: binary,
    value: fc.option(bytes),
    clock,
    origin: server,
    writer: server,
    number: whole,
    past: vector,
    epoch,
    expires: clock,
    ended: epoch,
    loss: fc.option(fc.record({ clock, fingerprint: fc.nat() }), { freq: 2 }),
  })
  .map(({ loss, ...one }) =>
    loss === null
      ? { ...one, number: one.number || 1 }
      : { ...one, number: 0, expires: 0, ended: 0, loss },
  );
const stamp = fc.record({ key: binary, clock, origin: server, writer: server, number: whole });
const gone = stamp.map((each) => ({ ...each, origin: 0 }));
const proof = fc.record({ server, epoch, tag: whole });
const context = fc.record(
  { clock, epoch, seen: vector, ended: epoch, proof },
  { requiredKeys: ['clock', 'epoch', 'seen', 'ended'] },
);
const starts = fc.record({ sender: small, receiver: small });
const writeStamp = fc.record({
  clock: clock.map((at) => Math.max(at, 1)),
  isFirm: fc.boolean(),
});

type Made = message.PeerMessage;

type Kind = Made['type'];
type FieldsOf<K extends Kind> = Omit<Extract<Made, { type: K }>, 'type'>;

function of<K extends Kind>(
  type: K,
  fields: { [F in keyof FieldsOf<K>]: fc.Arbitrary<FieldsOf<K>[F]> },
): fc.Arbitrary<Made> {
  return fc.record(fields).map((made) => ({ type, ...made }) as unknown as Made);
}

const flag = fc.boolean();
const sentMs = fc.double({ noNaN: true, min: 0, max: 1e12 });
const causalRecords = some(causalRecord);
const role = { log: small, ballot: whole };
const round = { bucket: small, round: whole };
const range = { ...round, after: binary, end: binary };
const transaction = { group: groupName, coordinatorBucket: small, bucket: small };

/** One of each kind; a kind that is missing here is a type error. */
export const messages: Record<Kind, fc.Arbitrary<Made>> = {
  causalPush: of('causalPush', {
    bucket: small,
    since: whole,
    upTo: whole,
    leaving: flag,
    records: causalRecords,
    isConfirmed: flag,
    starts,
  }),
  causalAck: of('causalAck', {
    bucket: small,
    known: vector,
    epoch,
    bucketEpoch: epoch,
    former: some(server),
    asks: flag,
    alike: some(small),
    starts,
  }),
  causalProbe: of('causalProbe', { number: whole, isAnswer: flag, starts }),
  causalMark: of('causalMark', {
    epoch,
    upTo: whole,
    underWay: some(fc.tuple(small, whole)).map((list) => new Map(list)),
    asks: flag,
    isConfirmed: flag,
    starts,
    used: whole,
    received: whole,
    key: fc.tuple(small, small),
  }),
  causalBehind: of('causalBehind', { bucket: small }),
  causalDigest: of('causalDigest', { ...range, leaves: some(whole) }),
  causalReading: of('causalReading', round),
  causalStamps: of('causalStamps', {
    ...range,
    known: vector,
    horizon: clock,
    former: some(server),
    leaves: some(fc.nat(63)),
    stamps: some(stamp),
  }),
  causalPull: of('causalPull', {
    ...round,
    part: small,
    wanted: some(binary),
    wantsNoValues: flag,
    records: causalRecords,
    known: fc.option(vector),
    horizon: clock,
    gone: some(gone),
    starts,
  }),
  causalRecords: of('causalRecords', {
    ...round,
    part: small,
    keys: small,
    isRefused: flag,
    records: causalRecords,
  }),
  releaseRequest: of('releaseRequest', { since: small, buckets: some(small) }),
  release: of('release', { since: small, buckets: some(small), damaged: some(small) }),
  digestReport: of('digestReport', { bucket: small, sequence: whole, digest: text, end: binary }),
  prepare: fc
    .tuple(small, whole, small, whole, whole, fc.boolean(), some(entry))
    .map(([bucket, ballot, previous, previousBallot, commit, settle, list]) => {
      const run = runAfter(previous, list);
      return new message.Prepare(bucket, ballot, previous, previousBallot, commit, settle, run);
    }),
  prepareAck: fc
    .tuple(small, whole, whole, whole)
    .map((fields) => new message.PrepareAck(...fields)),
  prepareRefused: of('prepareRefused', {
    ...role,
    bucketEpoch: epoch,
    have: whole,
    reason: fc.constantFrom(...Object.values(message.RefusedBecause)),
  }),
  tailRequest: of('tailRequest', {
    ...role,
    after: whole,
    appliedBallot: whole,
    last: whole,
    lastBallot: whole,
  }),
  tail: of('tail', {
    ...role,
    last: whole,
    lastBallot: whole,
    promised: whole,
    isTruncated: flag,
    run: some(entry).map((list) => runAfter(4, list)),
    clockMs: whole,
  }),
  beacon: of('beacon', { epoch, sentMs, isLate: flag, isProbe: flag }),
  beaconAnswer: of('beaconAnswer', {
    epoch,
    sentMs,
    isFull: flag,
    isShort: flag,
    freeReservePercent: fc.nat(100),
    wallMs: sentMs,
  }),
  termsRequest: of('termsRequest', { bucket: few, epoch }),
  termsAnswer: of('termsAnswer', { bucket: few, epoch, terms: some(term), isVerified: flag }),
  pulse: of('pulse', { sentMs }),
  pulseAnswer: of('pulseAnswer', { sentMs, loadMs: sentMs }),
  sizeReport: of('sizeReport', {
    sizes: some(fc.record({ log, namespace: few, records: small, bytes: small })),
    epoch,
    sentMs,
    isFirst: flag,
  }),
  sizeAck: of('sizeAck', { sentMs }),
  learnProbe: of('learnProbe', { ...role, terms: some(term) }),
  learnState: of('learnState', {
    ...role,
    commitPoint: whole,
    commitBallot: whole,
    transfer: whole,
    last: whole,
  }),
  snapshotChunk: of('snapshotChunk', { ...role, transfer: whole, index: small, last: flag, meta }),
  snapshotAck: of('snapshotAck', { ...role, transfer: whole, index: small }),
  copyProgress: of('copyProgress', {
    ...role,
    transfer: whole,
    isPartial: flag,
    isNew: flag,
    pages: whole,
    records: whole,
    bytes: whole,
  }),
  copyRequest: of('copyRequest', {
    id: whole,
    positions: some(fc.record({ ...role, founded: whole, sequence: whole })),
    start: binary,
    end: binary,
    bytes: few,
    totalBytes: few,
    seed: whole,
    hashes: some(whole),
    buckets: fc.array(fc.nat(63), { maxLength: 1 }),
    keys: some(binary),
    fingerprints: some(small),
    takesRows: flag,
  }),
  copyPage: of('copyPage', {
    id: whole,
    isRefused: flag,
    hasNext: flag,
    start: binary,
    end: binary,
    records: some(stored),
    rows: bytes,
    matches: bytes,
    total: whole,
    damaged: some(stored),
    sequence: whole,
  }),
  voteRequest: of('voteRequest', {
    ...transaction,
    log,
    participants: some(small),
    members: groupMembers,
    writes: some(write),
    waitedMs: small,
    hasNext: flag,
    mayWait: flag,
  }),
  groupProbe: of('groupProbe', { ...transaction, isDecided: flag }),
  voteProgress: of('voteProgress', {
    ...transaction,
    isLocked: flag,
    isQueued: flag,
    isMissing: flag,
  }),
  vote: of('vote', {
    ...transaction,
    version: whole,
    prepared: some(fc.nat(511)),
    deleted: some(fc.nat(256)),
    refusals: some(
      fc.record(
        { member: fc.nat(511), code, detail: text, key: groupName },
        { requiredKeys: ['member', 'code', 'detail'] },
      ),
    ),
    sums,
  }),
  decide: of('decide', { ...transaction, versions: some(whole) }),
  decideAck: of('decideAck', transaction),
  decisionQuery: of('decisionQuery', {
    ...transaction,
    participants: some(small),
    members: groupMembers,
  }),
  viewUpdate: fc.oneof(
    of('viewUpdate', { view, delta: fc.constant(null) }),
    of('viewUpdate', { view: fc.constant(null), delta }),
  ),
};

/** The entries, numbered so that they follow the one at `previous`. */
function runAfter(previous: number, list: readonly Entry[]): EntryRun | null {
  const entries = list.map((one, index) => {
    return Object.assign(Object.create(Entry.prototype), one, {
      sequence: previous + index + 1,
    }) as Entry;
  });
  return entries.length === 0 ? null : EntryRun.of(entries);
}

/** Operations with one key, and scans. */
const single = fc
  .constantFrom(...Object.values(OperationKind))
  .filter((kind) => kind !== OperationKind.SetR && kind !== OperationKind.GetR)
  .chain((kind) =>
    fc
      .tuple(
        binary,
        kind === OperationKind.Set || kind === OperationKind.Add ? bytes : fc.constant(null),
        condition,
        whole,
        client,
        whole,
        whole,
        fc.constant(null),
        small,
        fc.nat(1024),
        epoch,
        fc.integer({ min: 1, max: 60_000 }),
        fc.nat(4),
        fc.constant(null),
        fc.option(
          fc.oneof(
            context,
            epoch.map((seen) => ({ ...NO_CONTEXT, epoch: seen })),
          ),
        ),
        ttl,
        fc.option(fc.array(whole, { minLength: 1, maxLength: 40 })),
        epoch,
      )
      .map(([name, data, how, ifVersion, id, clientSequence, ...more]) => {
        const [resolvedBelow, writes, bucket, limit, bucketEpoch, timeoutMs, ...last] = more;
        const [hops, reads, seen, ttlMs, after, firstEpoch] = last;
        return Operation.of({
          kind,
          key: name,
          value: data,
          condition: how,
          ifVersion,
          client: id,
          clientSequence,
          resolvedBelow,
          writes,
          bucket,
          limit,
          bucketEpoch,
          timeoutMs,
          hops,
          reads,
          context: seen,
          ttlMs,
          after,
          firstEpoch,
        });
      }),
  );
const several = fc
  .tuple(client, whole, whole, fc.array(write, { minLength: 1, maxLength: 3 }))
  .map(([id, number, settled, writes]) => {
    const { SetR } = OperationKind;
    const key = writes[0]?.key ?? '';
    return Operation.of({
      kind: SetR,
      key,
      client: id,
      clientSequence: number,
      resolvedBelow: settled,
      writes,
      timeoutMs: 5,
    });
  });
const ofUpdate = fc.record({ ticket: whole, keysOnly: flag, isQueued: flag }, { requiredKeys: [] });
const reads = fc
  .tuple(fc.array(binary, { minLength: 1 }), fc.oneof(fc.constant(0), small), ofUpdate)
  .map(([keys, holdMs, more]) => {
    const key = keys[0] ?? '';
    const { GetR } = OperationKind;
    const set = { keys, holdMs };
    return Operation.of({ kind: GetR, key, timeoutMs: 5, reads: set, ...more });
  });

const causalWrite = fc.tuple(single, context, writeStamp).map(([one, said, made]) => {
  return stamped({ ...one, context: said }, made);
});

const orderedOperation = fc
  .tuple(binary, orderedRequest, fc.option(epoch))
  .map(([key, ordered, seen]) => {
    const { OrderedRead } = OperationKind;
    const said = seen === null ? null : { ...NO_CONTEXT, epoch: seen };
    const one = Operation.of({ kind: OrderedRead, key, timeoutMs: 5, context: said });
    return { ...one, ordered };
  });

/** Of any kind. */
export const operation = fc
  .tuple(
    fc.oneof(single, causalWrite, several, reads, orderedOperation),
    fc.constantFrom('', 'a', 'shop@example.org', 'x'.repeat(64)),
    binary,
  )
  .map(([one, identity, start]) => {
    const prefix = one.kind === OperationKind.ScanLog ? start : '';
    return Object.assign(Object.create(Operation.prototype), one, {
      identity,
      prefix,
    }) as Operation;
  });

/** Results without records, and with. */
export const answer = fc
  .tuple(
    fc.tuple(code, fc.option(bytes), whole, whole, whole, small, small),
    fc.oneof(fc.constant(''), text),
    some(stored),
    fc.boolean(),
    small,
    fc.option(context),
    fc.option(orderedAnswer),
    fc.option(lineage.filter(({ created }) => created > 0)),
    fc.record({
      count: whole,
      ttlMs: whole,
      log: small,
      ballot: whole,
      deletes: whole,
      sums: fc.oneof(fc.constant([]), sums),
      passed: fc.oneof(fc.constant(''), fc.constant('\xff{k}\0')),
    }),
  )
  .map(([head, detail, records, more, participants, seen, ordered, origin, counters]) => {
    const [how, value, version, previous, viewEpoch, bucket, ordinal] = head;
    const list = records.length === 0 ? NO_RECORDS : records;
    const found = value !== null;
    return Result.of({
      code: how,
      found,
      value,
      version,
      previous,
      epoch: viewEpoch,
      bucket,
      server: ordinal,
      detail,
      records: list,
      more,
      participants,
      context: seen,
      ordered,
      lineage: origin,
      ...counters,
    });
  });
