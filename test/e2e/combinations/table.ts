// What each public operation of the library, and each method of etcd's API, does when it meets an event.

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

/** Kinds of namespace by their letters in the table. `plain` is `default`. */
const KINDS = { p: 'plain', h: 'hashed', o: 'ordered', c: 'causal' } as const;
export type Kind = (typeof KINDS)[keyof typeof KINDS];

/** Short forms of results. Any other cell is an error code. */
const RESULTS: Readonly<Record<string, string>> = {
  ok: 'OK',
  denied: 'NOT_ALLOWED',
  gone: 'WRONG_NAMESPACE',
  other: 'WRONG_CLUSTER',
  lost: 'LOST',
  'too-old': 'COMPACTED',
  /** The kind of namespace does not have the operation. */
  none: 'INVALID',
  /** A call of etcd's API ends with its server. The client resumes on another one. */
  cut: 'UNAVAILABLE',
  /** The new cluster does not know the token. */
  token: 'UNAUTHENTICATED',
  /** Calls of etcd's API name no namespace, so they reach the new one, without lease or leader. */
  lease: 'NOT_FOUND',
  leader: 'UNKNOWN',
};

/**
 * A row names a case of `cases.ts`, and the kinds of namespace on which it runs. `ok`: the case has
 * checked its answers. `lost`: the signal of a lock or lease was aborted. After any other result,
 * the keys of the case must be unchanged.
 */
const TABLE = `
case                            kinds no-perm revoked restart killed  moved   compact recreated replaced
Namespace.get                   p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.get                   hoc   denied  denied  ok      ok      ok      ok      gone      other
Namespace.get/confirm           h     denied  denied  ok      ok      ok      ok      gone      other
Namespace.get/confirm           o     denied  denied  ok      ok      ok      ok      gone      other
Namespace.set                   p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.set                   hoc   denied  denied  ok      ok      ok      ok      gone      other
Namespace.set/ifVersion         p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.set/ifVersion         ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.set/keepTtl           p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.set/keepTtl           ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.set/under             pho   denied  denied  ok      ok      ok      ok      gone      other
Namespace.delete                p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.delete                hoc   denied  denied  ok      ok      ok      ok      gone      other
Namespace.add                   p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.add                   ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.setr                  p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.setr                  ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.setr/add              p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.setr/add              ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.setr/check            p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.setr/check            ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.setr/keepTtl          p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.setr/keepTtl          ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.getr                  p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.getr                  h     denied  denied  ok      ok      ok      ok      gone      other
Namespace.getr                  o     denied  denied  ok      ok      ok      ok      gone      other
Namespace.ttl                   p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.ttl                   hc    denied  denied  ok      ok      ok      ok      gone      other
Namespace.ttl                   o     denied  denied  ok      ok      ok      ok      gone      other
Namespace.count                 p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.count                 hoc   denied  denied  ok      ok      ok      ok      gone      other
internal.export                 p     denied  denied  ok      ok      ok      ok      ok        other
internal.export                 hc    denied  denied  ok      ok      ok      ok      gone      other
internal.export                 o     denied  denied  ok      ok      ok      ok      gone      other
Namespace.scan/open             p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.scan/open             hc    denied  denied  ok      ok      ok      ok      gone      other
Namespace.scan/open             o     denied  denied  ok      ok      ok      too-old gone      other
Namespace.scan/cursor           p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.scan/cursor           hc    denied  denied  ok      ok      ok      ok      gone      other
Namespace.scan/cursor           o     denied  denied  ok      ok      ok      too-old gone      other
Namespace.watch/open            p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.watch/open            ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.watch/token           p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.watch/token           h     denied  denied  ok      ok      ok      ok      gone      other
Namespace.watch/token           o     denied  denied  ok      ok      ok      too-old gone      other
Namespace.lock                  pho   denied  denied  ok      ok      ok      ok      gone      other
Namespace.lock/holders          pho   denied  denied  ok      ok      ok      ok      gone      other
Namespace.lock/value            pho   denied  denied  ok      ok      ok      ok      gone      other
Namespace.observe               pho   denied  denied  ok      ok      ok      ok      gone      other
Namespace.withLock              pho   denied  denied  ok      ok      ok      ok      gone      other
Namespace.update                p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.update                ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.update                c     none    none    none    none    none    none    none      none
Namespace.update/several        p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.update/several        ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.update/several        c     none    none    none    none    none    none    none      none
Namespace.expire                p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.expire                ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.expire                c     none    none    none    none    none    none    none      none
Namespace.clear                 p     denied  denied  ok      ok      ok      ok      ok        other
Namespace.clear                 ho    denied  denied  ok      ok      ok      ok      gone      other
Namespace.clear                 c     none    none    none    none    none    none    none      none
KvsClient.namespace             hoc   denied  denied  ok      ok      ok      ok      ok        other
KvsClient.namespace/kind        o     denied  denied  ok      ok      ok      ok      ok        other
CausalNamespace.session         c     denied  denied  ok      ok      ok      ok      gone      other
internal.snapshot               p     denied  denied  ok      ok      ok      ok      ok        other
internal.wholeView              p     denied  denied  ok      ok      ok      ok      ok        other
internal.restoreView            p     denied  denied  ok      ok      ok      ok      ok        other
internal.recordBackup           p     denied  denied  ok      ok      ok      ok      ok        other
internal.finalizeUpgrade        p     denied  denied  ok      ok      ok      ok      ok        other
internal.resumeServers          p     denied  denied  ok      ok      ok      ok      ok        other
Admin.status                    p     ok      ok      ok      ok      ok      ok      ok        other
internal.view                   p     ok      ok      ok      ok      ok      ok      ok        ok
Admin.locate                    p     ok      ok      ok      ok      ok      ok      ok        ok
Admin.locate                    hoc   denied  denied  ok      ok      ok      ok      ok        ok

CausalKeys.get                  c     denied  denied  ok      ok      ok      ok      gone      other
CausalKeys.set                  c     denied  denied  ok      ok      ok      ok      gone      other
CausalKeys.delete               c     denied  denied  ok      ok      ok      ok      gone      other

OrderedNamespace.get            o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.get/at         o     denied  denied  ok      ok      ok      too-old gone      other
OrderedNamespace.getr           o     denied  denied  ok      ok      ok      too-old gone      other
OrderedNamespace.setr           o     denied  denied  ok      ok      ok      ok      gone      other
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
OrderedNamespace.inspectLease   o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.leases         o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.compact        o     denied  denied  ok      ok      ok      ok      gone      other
internal.restore                o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.lock           o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.lock/holders   o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.lock/value     o     denied  denied  ok      ok      ok      ok      gone      other
OrderedNamespace.observe        o     denied  denied  ok      ok      ok      ok      gone      other

Lease.revoke                    o     denied  denied  ok      ok      ok      ok      ok        ok
Lease.abandon                   o     denied  denied  ok      ok      ok      ok      gone      other
Lock.release                    po    denied  denied  ok      ok      ok      ok      ok        ok
Lock.signal                     po    denied  lost    ok      ok      ok      ok      lost      lost

NamespaceAdmin.create           p     denied  denied  ok      ok      ok      ok      ok        other
NamespaceAdmin.change           p     denied  denied  ok      ok      ok      ok      ok        other
NamespaceAdmin.delete           p     denied  denied  ok      ok      ok      ok      ok        other
NamespaceAdmin.list             p     ok      ok      ok      ok      ok      ok      ok        ok
SettingsAdmin.get               p     ok      ok      ok      ok      ok      ok      ok        ok
UserAdmin.grant                 p     denied  denied  ok      ok      ok      ok      ok        other
UserAdmin.bind                  o     denied  denied  ok      ok      ok      ok      ok        other
UserAdmin.unbind                p     denied  denied  ok      ok      ok      ok      ok        other
UserAdmin.remove                p     denied  denied  ok      ok      ok      ok      ok        other
UserAdmin.revoke                p     denied  denied  ok      ok      ok      ok      ok        other
TokenAdmin.create               p     denied  denied  ok      ok      ok      ok      ok        other
TokenAdmin.revoke               p     denied  denied  ok      ok      ok      ok      ok        other
UserAdmin.list                  p     denied  denied  ok      ok      ok      ok      ok        other
SettingsAdmin.change            p     denied  denied  ok      ok      ok      ok      ok        other
RebalanceAdmin.steer            p     denied  denied  ok      ok      ok      ok      ok        other
ServerAdmin.choose              p     denied  denied  ok      ok      ok      ok      ok        other
ServerAdmin.drain               p     denied  denied  ok      ok      ok      ok      ok        other
ServerAdmin.remove              p     denied  denied  ok      ok      ok      ok      ok        other
RebalanceAdmin.preview          p     denied  denied  ok      ok      ok      ok      ok        other
ShardAdmin.list                 p     denied  denied  ok      ok      ok      ok      ok        other
ShardAdmin.addServer            p     denied  denied  ok      ok      ok      ok      ok        other
ShardAdmin.resize               p     denied  denied  ok      ok      ok      ok      ok        other
ShardAdmin.remove               p     denied  denied  ok      ok      ok      ok      ok        other

etcd.Range                      o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Put                        o     denied  denied  ok      ok      ok      ok      ok        token
etcd.DeleteRange                o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Txn                        o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Compact                    o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Watch                      o     denied  denied  cut     ok      ok      ok      gone      cut
etcd.LeaseGrant                 o     denied  denied  ok      ok      ok      ok      ok        token
etcd.LeaseRevoke                o     denied  denied  ok      ok      ok      ok      lease     token
etcd.LeaseKeepAlive             o     denied  denied  cut     ok      ok      ok      gone      cut
etcd.LeaseTimeToLive            o     denied  denied  ok      ok      ok      ok      ok        token
etcd.LeaseLeases                o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Lock                       o     denied  denied  cut     ok      ok      ok      gone      cut
etcd.Unlock                     o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Campaign                   o     denied  denied  cut     ok      ok      ok      gone      cut
etcd.Proclaim                   o     denied  denied  ok      ok      ok      ok      leader    token
etcd.Resign                     o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Leader                     o     denied  denied  ok      ok      ok      ok      leader    token
etcd.Observe                    o     denied  denied  cut     ok      ok      ok      gone      cut
etcd.MemberList                 o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Status                     o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Alarm                      o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Defragment                 o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Hash                       o     denied  denied  ok      ok      ok      ok      ok        token
etcd.HashKV                     o     denied  denied  ok      ok      ok      ok      ok        token
etcd.Snapshot                   o     denied  denied  denied  denied  denied  denied  denied    token
etcd.MoveLeader                 o     denied  denied  denied  denied  denied  denied  denied    token
`;

/** Public functions that need no row, with the reason. */
export const WITHOUT_ROW: Readonly<Record<string, string>> = {
  connect: 'every event connects the client that it tests',
  'KvsClient.close': 'only releases locks, and never fails',
  'KvsClient.unref': 'sends no request',
  'KvsClient.on': 'only registers a listener',
  'KvsClient.off': 'only removes a listener',
  'Scan.toArray': 'is a part of the cases of scans',
  'Watch.close': 'sends no request',
};

export interface Row {
  /** `Interface.method`, or `Interface.method/variant`. */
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
