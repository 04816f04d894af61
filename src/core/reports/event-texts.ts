// The words of the events of epochs, for logs and the console. No code reads these words.
import { LIMITS } from '../common/limits.js';
import { sizeText } from '../common/size-text.js';
import { type EpochEvent, likenessOf } from './epoch-event.js';
import type { Lag } from './problem.js';
import { type Members, NAMED, Words } from './words.js';

interface Grammar {
  /** The server of the event, or all servers of like events. */
  readonly who: string;
  /** Chooses the form for one server or several. */
  readonly n: (one: string, several: string) => string;
  /** Chooses between the short form of logs and the sentence of the console. */
  readonly form: (logged: string, shown: string) => string;
  readonly w: Words;
}

type Text<One> = (facts: One & Grammar) => string;

const TEXTS: { readonly [Kind in EpochEvent['kind']]: Text<EpochEvent & { kind: Kind }> } = {
  'server-joined': did('joined'),
  'server-restarted': did('restarted'),
  'server-crashed': did(
    'restarted after it crashed or was killed',
    'restarted after they crashed or were killed',
  ),
  'server-readdressed': did('has a new address', 'have new addresses'),
  'server-back': is('back'),
  'server-stopped': did('was stopped cleanly', 'were stopped cleanly'),
  'server-down': is('down'),
  'server-unreachable': did('cannot be reached'),
  'server-shut-out': did('cannot be reached'),
  'server-replaced': is('replaced'),
  'server-slow': is('slow'),
  'server-recovered': is('no longer slow'),
  'server-drained': is('drained'),
  'server-undrained': is('no longer drained'),
  'server-emptied': is('empty and can be stopped'),
  'server-removed': is('removed'),
  'server-forgotten': is(`removed, because more than ${LIMITS.servers} servers have retired`),
  'server-succeeds': ({ who, peer, w }) => `${who} takes the place of ${w.server(peer)}`,
  'server-evicted': ({ who, n }) =>
    `${who} ${n('lacks', 'lack')} entries of the log, and ${n('is', 'are')} copied again`,
  'server-lacks-space': ({ who, n }) => `${who} ${n('has', 'have')} no space for new copies`,
  'server-compares': ({ who, n }) =>
    `${who} ${n('compares its', 'compare their')} log with a learner, as other replicas are down`,
  'server-stays': ({ who, n }) => `${who} ${n('stays', 'stay')} until the move ends`,
  'server-copies': ({ who, n }) =>
    `${who} ${n('copies', 'copy')} a log that waits for a slow server`,
  'server-seals': did('has sealed its logs', 'have sealed their logs'),
  'server-resumes': did(
    'resumes sealed logs, because its copies are complete',
    'resume sealed logs, because their copies are complete',
  ),
  'replicas-cut': did('and another replica cannot reach each other'),
  'primaries-cut': did('and another primary cannot reach each other'),
  'clock-wrong': did(
    'hands over its primaries, because its clock is wrong',
    'hand over their primaries, because their clocks are wrong',
  ),
  'writes-kept': ({ who, n }) =>
    `${who} ${n('keeps', 'keep')} acknowledged writes that the replicas lack`,
  'writes-released': did('keeps no further writes', 'keep no further writes'),
  'writes-given-up': ({ who, n }) => `the writes that ${who} ${n('has', 'have')} kept are given up`,
  'shard-joined': ({ who, n, shard }) => `${who} ${n('joins', 'join')} shard ${shard}`,
  'shard-pinned': ({ who, n, shard }) => `${who} ${n('stays', 'stay')} in shard ${shard}`,
  'buckets-moved': ({ who, form }) => `${form('moved buckets', 'buckets were copied')} to ${who}`,

  'placement-planned': ({ form }) => form('placement planned', 'a new placement was planned'),
  'logs-split': ({ form }) => form('a log is split', 'logs were split'),
  'logs-joined': ({ form }) => form('logs are joined', 'logs were merged'),
  'logs-begun': ({ form }) => `buckets ${form('have', 'got')} new logs`,
  'primaries-placed': ({ form }) => `primaries ${form('are as planned', 'were rebalanced')}`,
  'proposals-voided': ({ form }) => form('proposals voided', 'replica sets were updated'),
  'sets-changed': ({ form }) => `replica sets ${form('changed', 'were updated')}`,
  'rebalance-paused': steered('paused'),
  'rebalance-resumed': steered('resumed'),
  'rebalance-cancelled': steered('cancelled'),
  'move-started': ({ form, number, records }) =>
    form(
      `view change ${number} starts${records > 0 ? `: ${records} records` : ''}`,
      'the move started',
    ),
  'move-finished': ended('has sent', 'sent'),
  'move-cancelled': ended('is cancelled:', 'was cancelled after'),
  founded: ({ form, count }) =>
    `${form('', 'the cluster was ')}founded with ${count} server${count > 1 ? 's' : ''}`,
  'two-copies': ({ copies, minInSync }) =>
    `${copies === 2 ? 'with two copies' : 'once there are two copies'}, writes ` +
    (minInSync > 1
      ? 'wait for a second one while a server is away; to keep writing at once, with one copy: ' +
        'kvs-client settings set min-in-sync=1'
      : 'continue on one while a server is away, and are lost with its disk; to wait for a ' +
        'second copy: kvs-client settings set min-in-sync=2'),
  'holders-chosen': ({ servers, w }) => `servers ${w.list(servers)} are to hold the data`,
  resharded: ({ from, to }) => `resharded from ${from} to ${to}`,
  'shard-removed': ({ shard }) => `shard ${shard} is removed`,
  'shards-spread': () => 'servers change shards to spread copies',
  'bytes-balanced': () => 'ordered namespaces move to emptier servers',

  'marks-stored': () => 'the view records how far logs have come',
  'logs-unsealed': () => 'sealed logs serve again',
  'writes-absorbed': () => 'all holders have the causal writes of removed servers',
  'data-given-up': () => 'data given up',
  'older-copy-used': () => 'went back to an older copy',
  'floor-lowered': ({ floor }) =>
    `buckets take writes with ${floor} in-sync replica${floor > 1 ? 's' : ''}`,
  'versions-raised': ({ cause, floor }) => `${RAISED[cause]}: versions continue above ${floor}`,
  'backup-completed': () => 'a backup is complete',

  'settings-changed': ({ settings }) => `settings changed: ${settings}`,
  'upgrade-finalized': ({ protocol }) =>
    `the upgrade is finalized: protocol version ${protocol} is active`,
  'namespace-created': ({ form, namespace }) => `namespace ${namespace} ${form('', 'was ')}created`,
  'namespace-deleted': ({ form, namespace }) => `namespace ${namespace} ${form('', 'was ')}deleted`,
  'quota-set': ({ namespace, maxBytes }) =>
    `namespace ${namespace} has ${maxBytes > 0 ? `a quota of ${sizeText(maxBytes)}` : 'no quota'}`,
  'user-promoted': ofUser('is an administrator now'),
  'user-granted': ofUser('got permissions'),
  'user-revoked': ofUser('lost permissions'),
  'user-unbound': ofUser('is not bound any more'),
  'user-bound': (facts) => ofUser(`is bound to namespace ${facts.namespace}`)(facts),
  'user-removed': ({ form, user }) => `user ${user} ${form('', 'was ')}removed`,
  'token-created': ({ form, user, token }) =>
    `token ${token} of ${user} ${form('', 'was ')}created`,
  'token-revoked': ({ form, user, token }) =>
    token === undefined
      ? `all tokens of ${user} ${form('', 'were ')}revoked`
      : `token ${token} of ${user} ${form('', 'was ')}revoked`,
  'users-restored': () => 'users were restored from a backup',
};

const RAISED = {
  restore: 'a backup is restored',
  report: 'the versions of a log are far above the version floor',
  loss: 'a data loss is accepted',
} as const;

function did(one: string, several = one): Text<unknown> {
  return ({ who, n }) => `${who} ${n(one, several)}`;
}

function is(what: string): Text<unknown> {
  return did(`is ${what}`, `are ${what}`);
}

function steered(how: string): Text<unknown> {
  return ({ form }) => `${form('rebalance', 'data movement was')} ${how}`;
}

function ended(logged: string, shown: string): Text<{ number: number; records: number }> {
  return ({ form, number, records }) =>
    form(
      `view change ${number} ${logged} ${records} records`,
      `the move ${shown} ${records.toLocaleString('en-US')} records`,
    );
}

/** A sentence must not begin with a name, whose first letter the console would make a capital. */
function ofUser(what: string): Text<{ user: string }> {
  return ({ form, user }) => `${form('', 'user ')}${user} ${what}`;
}

export function lagText({ reporter, lagMs, othersMs }: Lag, w: Words): string {
  const who = w.server(reporter);
  return `${who} waited ${lagMs} ms for it, and ${othersMs} ms for the other replicas`;
}

/** Returns what has led the view leader to its verdict on a server; may be ''. */
export function evidenceOf(event: EpochEvent, w = new Words(new Map())): string {
  if (event.kind === 'server-slow') return lagText(event, w);
  if (event.kind === 'server-shut-out') return 'it is given no data';
  if (event.kind !== 'server-down') return '';
  if (event.cause === 'unregistered') return 'it has not registered with this view leader';
  if (event.cause === 'crashed') return 'it crashed or was killed';
  return `no heartbeat for ${(event.silentMs / 1000).toFixed(1)} s`;
}

/** False for the event of a later release. */
export function isKnown(event: { readonly kind: string }): event is EpochEvent {
  return Object.hasOwn(TEXTS, event.kind);
}

/** Returns the console's sentence for like events. `who` names their `count` servers. */
export function eventSentence(event: EpochEvent, who: string, count: number): string {
  const n = (one: string, several: string): string => (count > 1 ? several : one);
  const grammar: Grammar = { who, n, form: (_, shown) => shown, w: new Words(new Map()) };
  return (TEXTS[event.kind] as Text<EpochEvent>)({ ...event, ...grammar });
}

/**
 * Returns the reason of an epoch, as the view and the log have it. It counts the servers that it
 * does not name, so that an outage of 16 does not read as one of 5.
 */
export function reasonOf(events: readonly EpochEvent[], members: Members): string {
  const w = new Words(members);
  const logged = (event: EpochEvent, more = 0): string => {
    const who = 'server' in event ? w.server(event.server) : '';
    const grammar: Grammar = { who, n: (one) => one, form: (short) => short, w };
    const text = (TEXTS[event.kind] as Text<EpochEvent>)({ ...event, ...grammar });
    const others = more === 0 ? '' : ` (and ${more} more server${more > 1 ? 's' : ''})`;
    return [text, evidenceOf(event, w)].filter(Boolean).join(': ') + others;
  };
  const further = Map.groupBy(events.slice(NAMED), likenessOf).values().take(NAMED);
  return [
    ...events.slice(0, NAMED).map((event) => logged(event)),
    ...further.map((like) => logged(like[0]!, like.length - 1)),
  ].join('; ');
}
