// What each public operation of the library does when it meets an event.

/** The events, in the order of the columns. `events.ts` causes them. */
export const EVENTS = [
  'no permission',
  'permission revoked',
  'clean restart',
  'primary killed',
  'data moved',
  'compaction',
  'namespace recreated',
  'cluster replaced',
] as const;
export type EventName = (typeof EVENTS)[number];

/** Kinds of namespace by their letters in the table. `plain` is the keys without a namespace. */
const KINDS = { p: 'plain', h: 'hashed', o: 'ordered', c: 'causal' } as const;
export type Kind = (typeof KINDS)[keyof typeof KINDS];

/** Short forms of results. Any other cell is an error code. */
const RESULTS: Readonly<Record<string, string>> = {
  ok: 'OK',
  denied: 'NOT_ALLOWED',
  gone: 'WRONG_NAMESPACE',
  other: 'WRONG_CLUSTER',
  lost: 'LOST',
  dropped: 'SnapshotGone',
  'too-old': 'COMPACTED',
  /** The kind of namespace does not have the operation. */
  none: 'INVALID',
};

/**
 * A row names a case of `cases.ts`, and the kinds of namespace on which it runs. `ok`: the case has
 * checked its answers. `lost`: the signal of a lock or lease was aborted. After any other result,
 * the keys of the case must be unchanged.
 */
const TABLE = `
case                            kinds no-perm revoked restart killed  moved   compact recreated replaced
KvsClient.get                   p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.get                   hoc   denied  denied  ok      ok      ok      ok      gone      other
KvsClient.get/confirm           h     denied  denied  ok      ok      ok      ok      gone      other
KvsClient.get/confirm           o     none    none    none    none    none    none    none      none
KvsClient.set                   p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.set                   hoc   denied  denied  ok      ok      ok      ok      gone      other
KvsClient.set/ifVersion         p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.set/ifVersion         ho    denied  denied  ok      ok      ok      ok      gone      other
KvsClient.set/under             pho   denied  denied  ok      ok      ok      ok      gone      other
KvsClient.delete                p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.delete                hoc   denied  denied  ok      ok      ok      ok      gone      other
KvsClient.add                   p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.add                   ho    denied  denied  ok      ok      ok      ok      gone      other
KvsClient.setr                  p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.setr                  ho    denied  denied  ok      ok      ok      ok      gone      other
KvsClient.getr                  p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.getr                  h     denied  denied  ok      ok      ok      ok      gone      other
KvsClient.getr                  o     none    none    none    none    none    none    none      none
KvsClient.ttl                   p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.ttl                   hc    denied  denied  ok      ok      ok      ok      gone      other
KvsClient.ttl                   o     none    none    none    none    none    none    none      none
KvsClient.count                 p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.count                 hoc   denied  denied  ok      ok      ok      ok      gone      other
KvsClient.export                p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.export                hc    denied  denied  ok      ok      ok      ok      gone      other
KvsClient.export                o     none    none    none    none    none    none    none      none
KvsClient.scan/open             p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.scan/open             hc    denied  denied  ok      ok      ok      ok      gone      other
KvsClient.scan/open             o     denied  denied  ok      ok      ok      too-old gone      other
KvsClient.scan/cursor           p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.scan/cursor           hc    denied  denied  ok      ok      ok      ok      gone      other
KvsClient.scan/cursor           o     denied  denied  ok      ok      ok      too-old gone      other
KvsClient.watch/open            p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.watch/open            ho    denied  denied  ok      ok      ok      ok      gone      other
KvsClient.watch/token           p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.watch/token           h     denied  denied  ok      ok      ok      ok      gone      other
KvsClient.watch/token           o     denied  denied  ok      ok      ok      too-old gone      other
KvsClient.lock                  phoc  denied  denied  ok      ok      ok      ok      gone      other
KvsClient.semaphore             phoc  denied  denied  ok      ok      ok      ok      gone      other
KvsClient.campaign              phoc  denied  denied  ok      ok      ok      ok      gone      other
KvsClient.observe               phoc  denied  denied  ok      ok      ok      ok      gone      other
KvsClient.namespace             hoc   denied  denied  ok      ok      ok      ok      ok        other
KvsClient.ordered               o     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.session/token         c     denied  denied  ok      ok      ok      ok      gone      other
KvsClient.keepLog               p     denied  denied  ok      ok      ok      ok      ok        other
KvsClient.keptLog               p     denied  denied  dropped dropped dropped ok      ok        other
KvsClient.status                p     ok      ok      ok      ok      ok      ok      ok        other
KvsClient.view                  p     ok      ok      ok      ok      ok      ok      ok        ok
KvsClient.locate                phoc  ok      ok      ok      ok      ok      ok      ok        ok

CausalSession.get               c     denied  denied  ok      ok      ok      ok      gone      other
CausalSession.set               c     denied  denied  ok      ok      ok      ok      gone      other
CausalSession.delete            c     denied  denied  ok      ok      ok      ok      gone      other

OrderedNamespace.get            o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.get/at         o     denied  denied  ok      ok      ok      too-old gone      other
OrderedNamespace.set            o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.set/lease      o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.delete         o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.add            o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.transact       o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.transact/under o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.scan           o     denied  denied  ok      ok      ok      too-old gone      other
OrderedNamespace.count          o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.revision       o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.watch          o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.lease          o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.resumeLease    o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.timeToLive     o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.leases         o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.compact        o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.restore        o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.lock           o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.semaphore      o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.campaign       o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.observe        o     denied  denied  ok      ok      ok      ok      gone      other

Lease.revoke                    o     denied  denied  ok      ok      ok      ok      ok        ok
Lease.abandon                   o     denied  denied  ok      ok      ok      ok      gone      other
Lock.release                    po    denied  denied  ok      ok      ok      ok      ok        ok
Lock.signal                     po    denied  lost    ok      ok      ok      ok      lost      lost

Admin.createNamespace           p     denied  denied  ok      ok      ok      ok      ok        other
Admin.deleteNamespace           p     denied  denied  ok      ok      ok      ok      ok        other
Admin.grantAccess               p     denied  denied  ok      ok      ok      ok      ok        other
Admin.revokeAccess              p     denied  denied  ok      ok      ok      ok      ok        other
Admin.createToken               p     denied  denied  ok      ok      ok      ok      ok        other
Admin.revokeToken               p     denied  denied  ok      ok      ok      ok      ok        other
Admin.listUsers                 p     denied  denied  ok      ok      ok      ok      ok        other
Admin.changeSettings            p     denied  denied  ok      ok      ok      ok      ok        other
Admin.steerRebalance            p     denied  denied  ok      ok      ok      ok      ok        other
Admin.changeView                p     denied  denied  ok      ok      ok      ok      ok        other
Admin.drainServer               p     denied  denied  ok      ok      ok      ok      ok        other
Admin.removeServer              p     denied  denied  ok      ok      ok      ok      ok        other
Admin.previewPlacement          p     denied  denied  ok      ok      ok      ok      ok        other
Admin.shards                    p     ok      ok      ok      ok      ok      ok      ok        other
Admin.addShardMember            p     denied  denied  ok      ok      ok      ok      ok        other
Admin.reshard                   p     denied  denied  ok      ok      ok      ok      ok        other
Admin.removeShard               p     denied  denied  ok      ok      ok      ok      ok        other
`;

/** Public functions that need no row, with the reason. */
export const WITHOUT_ROW: Readonly<Record<string, string>> = {
  connect: 'every event connects the client that it tests',
  'KvsClient.close': 'sends no request',
  'KvsClient.watchView': 'only registers a listener',
};

export interface Row {
  /** `Class.method`, or `Class.method/variant`. */
  readonly name: string;
  readonly kind: Kind;
  readonly expected: Readonly<Record<EventName, string>>;
}

export const ROWS: readonly Row[] = TABLE.trim()
  .split(/\n+/)
  .slice(1)
  .flatMap((line) => {
    const [name = '', letters = '', ...cells] = line.split(/ +/);
    if (cells.length !== EVENTS.length) throw new Error(`the row lacks a result: ${line}`);
    const results = cells.map((cell, at) => [EVENTS[at], RESULTS[cell] ?? cell]);
    const expected = Object.fromEntries(results) as Row['expected'];
    return Array.from(letters, (one) => ({
      name,
      kind: KINDS[one as keyof typeof KINDS],
      expected,
    }));
  });
