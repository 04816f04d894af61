// Each kind of event with its exact words.
import type { EpochEvent } from '../../../src/core/reports/epoch-event.js';

/** `shown`: the console's sentence, if it differs. `plural`: that for servers 1 and 2. */
type Sample<Kind> = readonly [
  facts: Omit<EpochEvent & { kind: Kind }, 'kind'>,
  logged: string,
  console?: { shown?: string; plural?: string },
];
type Samples = {
  readonly [Kind in EpochEvent['kind']]: readonly [Sample<Kind>, ...Sample<Kind>[]];
};

const ONE = { server: 1 };
const ANN = { user: 'ann' };
const MOVE = { number: 7, records: 6834 };

/** The sample of an event that has only a server, by what follows the server. */
function did(one: string, several = one) {
  return [[ONE, `server 1 ${one}`, { plural: `servers 1 and 2 ${several}` }]] as const;
}

const DOWN = { shown: 'server 1 is down', plural: 'servers 1 and 2 are down' };
const WAIT =
  'writes wait for a second one while a server is away; to keep writing at once, with one copy: kvs-client settings set min-in-sync=1';
const CONTINUE =
  'writes continue on one while a server is away, and are lost with its disk; to wait for a second copy: kvs-client settings set min-in-sync=2';

const SAMPLES: Samples = {
  'server-joined': did('joined'),
  'server-restarted': did('restarted'),
  'server-crashed': did(
    'restarted after it crashed or was killed',
    'restarted after they crashed or were killed',
  ),
  'server-readdressed': did('has a new address', 'have new addresses'),
  'server-back': did('is back', 'are back'),
  'server-stopped': did('was stopped cleanly', 'were stopped cleanly'),
  'server-down': [
    [{ ...ONE, cause: 'silent', silentMs: 1234 }, 'server 1 is down: no heartbeat for 1.2 s', DOWN],
    [{ ...ONE, cause: 'crashed', silentMs: 0 }, 'server 1 is down: it crashed or was killed', DOWN],
    [
      { ...ONE, cause: 'unregistered', silentMs: 0 },
      'server 1 is down: it has not registered with this view leader',
      DOWN,
    ],
  ],
  'server-unreachable': did('cannot be reached'),
  'server-shut-out': [
    [
      ONE,
      'server 1 cannot be reached: it is given no data',
      { shown: 'server 1 cannot be reached', plural: 'servers 1 and 2 cannot be reached' },
    ],
  ],
  'server-replaced': [
    [{ ...ONE, buckets: 8 }, 'server 1 is replaced', { plural: 'servers 1 and 2 are replaced' }],
  ],
  'server-slow': [
    [
      { ...ONE, reporter: 3, lagMs: 80, othersMs: 2 },
      'server 1 is slow: server 3 waited 80 ms for it, and 2 ms for the other replicas',
      { shown: 'server 1 is slow', plural: 'servers 1 and 2 are slow' },
    ],
  ],
  'server-recovered': did('is no longer slow', 'are no longer slow'),
  'server-drained': did('is drained', 'are drained'),
  'server-undrained': did('is no longer drained', 'are no longer drained'),
  'server-emptied': did('is empty and can be stopped', 'are empty and can be stopped'),
  'server-removed': did('is removed', 'are removed'),
  'server-forgotten': did(
    'is removed, because more than 1000 servers have retired',
    'are removed, because more than 1000 servers have retired',
  ),
  'server-succeeds': [[{ ...ONE, peer: 3 }, 'server 1 takes the place of server 3']],
  'server-evicted': did(
    'lacks entries of the log, and is copied again',
    'lack entries of the log, and are copied again',
  ),
  'server-lacks-space': did('has no space for new copies', 'have no space for new copies'),
  'server-compares': did(
    'compares its log with a learner, as other replicas are down',
    'compare their log with a learner, as other replicas are down',
  ),
  'server-stays': did('stays until the move ends', 'stay until the move ends'),
  'server-copies': did(
    'copies a log that waits for a slow server',
    'copy a log that waits for a slow server',
  ),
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
  'writes-kept': did(
    'keeps acknowledged writes that the replicas lack',
    'keep acknowledged writes that the replicas lack',
  ),
  'writes-released': did('keeps no further writes', 'keep no further writes'),
  'writes-given-up': [
    [
      ONE,
      'the writes that server 1 has kept are given up',
      { plural: 'the writes that servers 1 and 2 have kept are given up' },
    ],
  ],
  'shard-joined': [
    [{ ...ONE, shard: 3 }, 'server 1 joins shard 3', { plural: 'servers 1 and 2 join shard 3' }],
  ],
  'shard-pinned': [
    [
      { ...ONE, shard: 3 },
      'server 1 stays in shard 3',
      { plural: 'servers 1 and 2 stay in shard 3' },
    ],
  ],
  'buckets-moved': [
    [
      ONE,
      'moved buckets to server 1',
      {
        shown: 'buckets were copied to server 1',
        plural: 'buckets were copied to servers 1 and 2',
      },
    ],
  ],

  'placement-planned': [[{}, 'placement planned', { shown: 'a new placement was planned' }]],
  'logs-split': [[{}, 'a log is split', { shown: 'logs were split' }]],
  'logs-joined': [[{}, 'logs are joined', { shown: 'logs were merged' }]],
  'logs-begun': [[{}, 'buckets have new logs', { shown: 'buckets got new logs' }]],
  'primaries-placed': [[{}, 'primaries are as planned', { shown: 'primaries were rebalanced' }]],
  'proposals-voided': [[{}, 'proposals voided', { shown: 'replica sets were updated' }]],
  'sets-changed': [[{}, 'replica sets changed', { shown: 'replica sets were updated' }]],
  'rebalance-paused': [[{}, 'rebalance paused', { shown: 'data movement was paused' }]],
  'rebalance-resumed': [[{}, 'rebalance resumed', { shown: 'data movement was resumed' }]],
  'rebalance-cancelled': [[{}, 'rebalance cancelled', { shown: 'data movement was cancelled' }]],
  'move-started': [
    [MOVE, 'view change 7 starts: 6834 records', { shown: 'the move started' }],
    [{ ...MOVE, records: 0 }, 'view change 7 starts', { shown: 'the move started' }],
  ],
  'move-finished': [
    [MOVE, 'view change 7 has sent 6834 records', { shown: 'the move sent 6,834 records' }],
  ],
  'move-cancelled': [
    [
      MOVE,
      'view change 7 is cancelled: 6834 records',
      { shown: 'the move was cancelled after 6,834 records' },
    ],
  ],
  founded: [
    [{ count: 1 }, 'founded with 1 server', { shown: 'the cluster was founded with 1 server' }],
    [{ count: 3 }, 'founded with 3 servers', { shown: 'the cluster was founded with 3 servers' }],
  ],
  'two-copies': [
    [{ copies: 2, minInSync: 2 }, `with two copies, ${WAIT}`],
    [{ copies: 1, minInSync: 1 }, `once there are two copies, ${CONTINUE}`],
  ],
  'holders-chosen': [[{ servers: [3, 1, 2] }, 'servers 3, 1, 2 are to hold the data']],
  resharded: [[{ from: 2, to: 3 }, 'resharded from 2 to 3']],
  'shard-removed': [[{ shard: 2 }, 'shard 2 is removed']],
  'shards-spread': [[{}, 'servers change shards to spread copies']],
  'bytes-balanced': [[{}, 'ordered namespaces move to emptier servers']],

  'marks-stored': [[{}, 'the view records how far logs have come']],
  'logs-unsealed': [[{}, 'sealed logs serve again']],
  'writes-absorbed': [[{}, 'all holders have the causal writes of removed servers']],
  'data-given-up': [[{}, 'data given up']],
  'older-copy-used': [[{}, 'went back to an older copy']],
  'floor-lowered': [
    [{ floor: 1 }, 'buckets take writes with 1 in-sync replica'],
    [{ floor: 2 }, 'buckets take writes with 2 in-sync replicas'],
  ],
  'versions-raised': [
    [{ cause: 'restore', floor: 99 }, 'a backup is restored: versions continue above 99'],
    [
      { cause: 'report', floor: 99 },
      'the versions of a log are far above the version floor: versions continue above 99',
    ],
    [{ cause: 'loss', floor: 99 }, 'a data loss is accepted: versions continue above 99'],
  ],
  'backup-completed': [[{}, 'a backup is complete']],

  'settings-changed': [[{ settings: 'replicas=2' }, 'settings changed: replicas=2']],
  'upgrade-finalized': [
    [{ protocol: 2 }, 'the upgrade is finalized: protocol version 2 is active'],
  ],
  'namespace-created': [
    [{ namespace: 'shop' }, 'namespace shop created', { shown: 'namespace shop was created' }],
  ],
  'namespace-deleted': [
    [{ namespace: 'shop' }, 'namespace shop deleted', { shown: 'namespace shop was deleted' }],
  ],
  'quota-set': [
    [{ namespace: 'shop', maxBytes: 2 ** 30 }, 'namespace shop has a quota of 1.0 GiB'],
    [{ namespace: 'shop', maxBytes: 0 }, 'namespace shop has no quota'],
  ],
  // The console makes the first letter a capital, so its sentences do not begin with a name.
  'user-promoted': [
    [ANN, 'ann is an administrator now', { shown: 'user ann is an administrator now' }],
  ],
  'user-granted': [[ANN, 'ann got permissions', { shown: 'user ann got permissions' }]],
  'user-revoked': [[ANN, 'ann lost permissions', { shown: 'user ann lost permissions' }]],
  'user-unbound': [[ANN, 'ann is not bound any more', { shown: 'user ann is not bound any more' }]],
  'user-bound': [
    [
      { ...ANN, namespace: 'shop' },
      'ann is bound to namespace shop',
      { shown: 'user ann is bound to namespace shop' },
    ],
  ],
  'user-removed': [[ANN, 'user ann removed', { shown: 'user ann was removed' }]],
  'token-created': [
    [{ ...ANN, token: '1f' }, 'token 1f of ann created', { shown: 'token 1f of ann was created' }],
  ],
  'token-revoked': [
    [{ ...ANN, token: '1f' }, 'token 1f of ann revoked', { shown: 'token 1f of ann was revoked' }],
    [ANN, 'all tokens of ann revoked', { shown: 'all tokens of ann were revoked' }],
  ],
  'users-restored': [[{}, 'users were restored from a backup']],
};

export const EVENTS = Object.entries(SAMPLES).flatMap(([kind, samples]) =>
  samples.map(([facts, logged, words]) => {
    const { shown = logged, plural } = words ?? {};
    return { event: { kind, ...facts } as EpochEvent, logged, shown, plural };
  }),
);
