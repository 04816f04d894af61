// The words of problems, for logs, the command line and the console. Each text says what is wrong,
// what happens next, and what to do now. No code reads these words.
import { shellLine } from '../common/advice.js';
import type { BucketId, Ordinal } from '../common/ids.js';
import { sizeText } from '../common/size-text.js';
import { spansOf } from '../view/bucket-spans.js';
import { joinArguments } from '../view/launch.js';
import { lagText } from './event-texts.js';
import type { Outlook, Problem, RemovalCost, Shortage, StandIns } from './problem.js';
import { type Members, NAMED, Words } from './words.js';

/** A problem in words. */
export interface Explanation {
  /** What is wrong. */
  readonly summary: string;
  /** Its cause or effect; may be ''. */
  readonly detail: string;
  /** What happens next, and the remedies. */
  readonly steps: readonly string[];
}

/** Returns the words of a problem, and the commands that they advise. */
export function explain(problem: Problem, members: Members): Explanation & Pick<Words, 'commands'> {
  const words = new Words(members);
  return { ...explained(problem, words), commands: words.commands };
}

/** Returns an explanation as one sentence. */
export function sentenceOf({ summary, detail, steps }: Explanation): string {
  return [detail === '' ? summary : `${summary}: ${detail}`, ...steps].join('; ');
}

/** Returns a problem as one sentence; '' for null. Servers that `members` has get an address. */
export function problemText(problem: Problem | null, members: Members = new Map()): string {
  return problem === null ? '' : sentenceOf(explain(problem, members));
}

type Text<One> = (problem: One, w: Words) => [summary: string, detail?: string, ...steps: Step[]];
type Step = string | false;

function explained(problem: Problem, words: Words): Explanation {
  const [summary, detail = '', ...steps] = (TEXTS[problem.kind] as Text<Problem>)(problem, words);
  return { summary, detail, steps: steps.flatMap((step) => step || []) };
}

const TEXTS: { readonly [Kind in Problem['kind']]: Text<Problem & { kind: Kind }> } = {
  'writes-missing': ({ server, buckets }, w) => {
    const directory = w.members.get(server)?.launch?.dataDir ?? 'DIRECTORY';
    const extract = w.run('kvs-server --data-dir', directory, '--extract', 'kept');
    return [
      'acknowledged writes are missing',
      `the replicas of ${buckets} buckets have continued from outdated disks, and ` +
        `${w.server(server)} keeps a copy with writes that they lack`,
      `to read that copy, stop the server and run ${extract} on its machine, which says how to ` +
        'continue',
      `to give the copy up, with the server started again: ${resume([server], w)}`,
    ];
  },
  'copies-outdated': ({ buckets, servers, away }, w) => [
    `${buckets} buckets wait, because the data directory of server ${w.list(servers)} is outdated`,
    'it lacks entries that were committed',
    away.length > 0 && `start server ${w.list(away)}, which may have them`,
    `${away.length > 0 ? 'or ' : ''}start a server with a newer copy of its directory`,
    `or give up the missing writes: ${resume(servers, w)}`,
  ],
  'server-missing': ({ server, silentMs, removal, ...rest }, w) => [
    `no heartbeat from ${w.server(server)} ` +
      (silentMs < Infinity ? `for ${seconds(silentMs)}` : 'since the view leader started'),
    '',
    outlook(rest, 1),
    howToStart(server, w),
    howToRemove(server, removal, w),
  ],
  'more-servers-missing': ({ count }, w) => [
    `${count} more servers send no heartbeats`,
    `see ${w.run('kvs-client members')}`,
  ],
  'tombstones-held': ({ server, hasSuccessor, removal }, w) => [
    'causal namespaces cannot free the space of deleted keys (tombstones), because ' +
      `${w.server(server)} is down and may return`,
    '',
    hasSuccessor
      ? 'a new server now uses its address; if its data directory is intact, start a server on it'
      : howToStart(server, w),
    howToRemove(server, removal, w),
  ],
  'no-servers': (_, w) => [
    'no server has registered, so there is no place for data',
    '',
    startMore('servers', w),
  ],
  'shards-lack-servers': ({ shards, least, present }, w) => [
    `${shards} shards need ${shards * least} servers, ${least} each`,
    '',
    `there are ${present}`,
    startMore('servers', w),
  ],
  'shards-not-seeded': ({ shards }, w) => [
    `--shard-spread seeded cannot give each of ${shards} shards enough servers`,
    '',
    'use fewer shards, or add servers',
    startMore('servers', w),
  ],
  'shard-empty': ({ shard }, w) => [
    `shard ${shard} has no server left`,
    'add one',
    startMore('servers', w),
  ],
  'too-few-servers': ({ buckets, wanted, present, drained, servers, minInSync, mayLower }, w) => {
    const more = wanted - present - servers.length;
    const lower = [
      `replicas=${present}`,
      ...(minInSync > present ? [`min-in-sync=${present}`] : []),
    ];
    return [
      `${buckets} buckets have fewer replicas than the ${wanted} wanted, because the cluster has ` +
        `${present} server${present === 1 ? '' : 's'}` +
        (drained > 0 ? ` besides ${drained} drained` : ''),
      '',
      ...servers.map(
        (one) => `use ${w.server(one)} again: ${w.run('kvs-client server drain', one, '--undo')}`,
      ),
      more > 0 && startMore(`${more} more`, w),
      mayLower && `or accept fewer copies: ${w.run(SET, ...lower)}`,
    ];
  },
  'shards-small': ({ shards, least, waitMs }, w) => {
    const more = shards.length > NAMED ? ` and ${shards.length - NAMED} more` : '';
    const numbers = shards.slice(0, NAMED).join(', ') + more;
    const who = shards.length > 1 ? `shards ${numbers} each have` : `shard ${numbers} has`;
    return [
      `${who} ${least === 1 ? 'one server' : `${least} servers`}`,
      least === 1
        ? 'if that fails, the shard is unavailable, and no other copy exists'
        : `the failure of one stops the writes of its shard ${atLeast(waitMs)}`,
      startMore(`${shards.length} more`, w),
      least > 1 &&
        `or write with fewer copies meanwhile: ${w.run(SET, `min-in-sync=${least - 1}`)}`,
    ];
  },
  'buckets-dead': ({ buckets, servers, ...rest }, w) => [
    `${buckets} buckets have no live replica`,
    `their newest data is on ${w.servers(servers)}`,
    standInAdvice(rest, w),
  ],
  'buckets-unavailable': ({ buckets }, w) => [
    `the keys of ${buckets} buckets are unavailable`,
    'no replica serves them',
    `${w.run('kvs-client status')} names the servers to start`,
  ],
  'buckets-under-replicated': ({ buckets }) => [
    `${buckets} buckets have fewer replicas in sync than wanted`,
  ],
  'log-unverified': ({ server, servers }, w) => [
    `${w.server(server)} started again, and cannot serve until it has checked with other ` +
      'replicas that it lacks no writes',
    `start ${w.servers(servers)}`,
  ],
  'buckets-read-only': ({ buckets, servers, isCopying, replacedInMs, degradedInMs, copies }, w) => {
    const what = [`${buckets} buckets take no writes`, 'too few in-sync replicas'] as const;
    if (isCopying) return [...what, 'a copy is being made'];
    const few = copies === 1 ? 'one copy' : `${copies} copies`;
    return [
      ...what,
      servers.length > 0 && `they wait for ${w.servers(servers)}`,
      replacedInMs < Infinity
        ? `${inSeconds(replacedInMs)} another server begins a copy`
        : degradedInMs < Infinity && `${inSeconds(degradedInMs)} they take writes with ${few}`,
      `to accept writes with ${few} from now on: ${w.run(SET, `min-in-sync=${copies}`)}`,
    ];
  },
  'buckets-degraded': ({ buckets, copies, minInSync, isCopying }) => [
    `${buckets} buckets take writes with fewer in-sync replicas than --min-in-sync`,
    `${copies} instead of ${minInSync}`,
    'losing a server may lose writes',
    isCopying && 'a copy is being made',
  ],
  'mass-failure': ({ silent, all, isPartial }) => [
    `${all === 1 ? 'the only server with data' : `${silent} of ${all} servers`} stopped sending ` +
      `heartbeats${isPartial ? ', but no other server reports them as unreachable' : ''}`,
    'they were stopped, lack CPU time, or the view leader is cut off from them',
    'no failover happens until they are back, or other servers report them as unreachable',
  ],

  'commits-stalled': ({ server, ids, servers, stalledMs }, w) => [
    `${ids.length} buckets of the primary, ${w.server(server)}, commit no writes`,
    `buckets ${spansText(ids)} have made no progress for ${seconds(stalledMs)}`,
    servers.length === 0
      ? 'no replica is late; look for "slow operation" in the log output of the primary'
      : `the primary waits for server ${w.list(servers)}; ` +
        'check the logs, CPU, disks and network there',
  ],
  'server-unreachable': ({ server, why, buckets, allBuckets, isOut, starved, ...rest }, w) => {
    const only = `, which has the only in-sync copy of ${buckets} of ${allBuckets} buckets`;
    const where = `at ${w.address(server)} (${why})${buckets > 0 ? only : ''}`;
    return [
      isOut
        ? `server ${server} sends heartbeats, but cannot be reached ${where}`
        : `the view leader cannot connect to server ${server} ${where}`,
      '',
      isOut
        ? 'it is given no data until it is reachable'
        : 'the server stays in use, since other servers may reach it',
      starved === undefined || rest.hasBadCertificate
        ? howToReach(rest.hasBadCertificate, w)
        : `${cpuAdvice(starved, w)}; otherwise ${howToReach(false, w)}`,
    ];
  },
  'link-cut': ({ server, peer, starved }, w) => {
    const between = starved === undefined && `${w.address(server)} and ${w.address(peer)}`;
    return [
      `${cutLink(server, peer, w)}, although both reach the view leader`,
      cpuAdvice(starved, w) ?? `check the network between ${between}`,
    ];
  },
  'server-slow': ({ server, buckets, probationMs, peer, starved, ...lag }, w) => [
    `${w.server(server)} is slow`,
    lagText(lag, w),
    buckets === 0
      ? 'writes do not wait for it'
      : `writes to ${buckets} buckets wait for it, because they have too few other replicas`,
    `it counts as healthy when it has kept up for ${seconds(probationMs)}`,
    peer === undefined
      ? (cpuAdvice(starved, w) ??
        'check its disk, CPU and network; if it is only far away, and writes should wait for it: ' +
          w.run(SET, 'slow-after=off'))
      : `${cutLink(server, peer, w)}: ${cpuAdvice(starved, w) ?? 'check the network between them'}`,
  ],
  'move-stalled': ({ servers, stalledMs, obstacle, starved }, w) => [
    `the copy to server ${w.list(servers.slice(0, NAMED))} has made no progress for ` +
      seconds(stalledMs),
    obstacle === null
      ? (cpuAdvice(starved, w) ?? 'check its log, disk and network')
      : sentenceOf(explained(obstacle, w)),
  ],
  'clock-skew': ({ server, aheadMs, count }, w) => [
    `the clock of ${w.server(server)} is ${seconds(Math.abs(aheadMs))} ` +
      `${aheadMs > 0 ? 'ahead of' : 'behind'} the view leader's` +
      `${count > 1 ? ` (${count} servers differ)` : ''}, so values may expire early or late`,
    'synchronise the clocks, for example with NTP',
  ],
  'copy-kept': ({ server }, w) => [
    `${w.server(server)} keeps a former copy of moved data, because some keys are damaged on the ` +
      'current replicas, whose log output lists them',
    '',
    'to release the copy, overwrite or delete those keys, or restore their ordered namespace',
  ],
  'records-damaged': ({ server, bucket, isAlone }, w) => [
    `records of bucket ${bucket} on ${w.server(server)} are damaged`,
    isAlone
      ? 'the server has the only in-sync copy'
      : 'the server is fetching them from the other replicas',
    'its log output lists any keys that are lost',
  ],
  'replicas-differ': ({ server, peer, bucket, sequence }, w) => [
    `bucket ${bucket}: ${w.server(peer)} and its primary, ${w.server(server)}, hold different ` +
      `records at log entry ${sequence}`,
  ],

  'disk-full': ({ server, buckets, namespace }, w) => [
    `the disk of ${w.server(server)} is nearly full`,
    buckets === 0 ? 'it gets no buckets' : `its ${buckets} buckets take only deletes`,
    buckets > 0 &&
      namespace !== undefined &&
      `first compact the history of ${namespace}, the largest namespace, which deletes no keys`,
    `free up disk space${buckets === 0 ? '' : ', or delete records'}`,
  ],
  'copies-do-not-fit': shortage,
  'move-lacks-space': (problem, w) => [
    ...shortage(problem, w),
    'the move continues by itself once there is space',
  ],
  'loss-irreparable': (problem, w) => {
    const [lost, [what, where, remedy]] = [w.server(problem.lost), shortage(problem, w)];
    const summary = 'the disks are too full to repair the loss of a server';
    return [summary, `if ${lost} is lost, ${what}: ${where}`, remedy];
  },
  'disk-fills-early': ({ server, percent, othersPercent, weight }, w) => [
    `the disk of ${w.server(server)} fills much sooner than the others`,
    `it is ${percent} % full, and the others about ${othersPercent} %`,
    enlarge(weight),
  ],
  'share-displaced': ({ server, bytes, weight }, w) => [
    `${w.server(server)} has no space for its share`,
    `${sizeText(bytes)} are on other servers instead`,
    enlarge(weight),
  ],
  'bucket-heavy': ({ bucket, bytes, percent }, w) => [
    `bucket ${bucket} holds ${percent} % of the data (${sizeText(bytes)}), and cannot be split, ` +
      'so adding servers does not help',
    '',
    'keys with the same hash tag share a bucket, so use more distinct tags',
    `${w.run('kvs-client locate KEY')} shows the bucket of a key`,
  ],
  quota: ({ namespace, bytes, maxBytes, isFull, isOrdered }, w) => {
    const twice = `${Math.ceil((2 * Math.max(bytes, maxBytes)) / 2 ** 20)}MiB`;
    const use = `${sizeText(bytes)} of ${sizeText(maxBytes)}`;
    return [
      `namespace ${namespace} is ${isFull ? '' : 'nearly '}full (${use})`,
      `${isFull ? '' : 'at its quota '}it accepts only deletes`,
      `delete keys${isOrdered ? ' and then compact its history' : ''}, or raise the quota: ` +
        w.run('kvs-client namespace set', namespace, '--max-size', twice),
    ];
  },
  'shared-resource': ({ server, user, name, percent }, w) => [
    (user === ''
      ? `clients use ${percent} % of`
      : `user ${user} uses ${percent} % of its share of`) +
      ` the ${name} on ${server === undefined ? 'the view leader' : w.server(server)}`,
    '',
    'at 100 %, requests that need more are refused: see "Shared resources" in docs/limits.md',
  ],

  'copies-in-domain': ({ domain, names, loss, buckets, copies, isAvoidable, hasShards }, w) => {
    const summary = `the loss of ${domainsText(domain, names)} ${
      {
        'all-copies': `loses all copies of ${buckets} buckets`,
        writes: `stops the writes of ${buckets} buckets, as too few copies would remain`,
        'several-copies': `takes several copies of ${buckets} buckets at once`,
      }[loss]
    }`;
    if (isAvoidable && !hasShards) {
      const status = w.run('kvs-client rebalance status');
      return [summary, '', `the rebalance that spreads these copies is not done: see ${status}`];
    }
    const move = isAvoidable && w.run('kvs-client shards add-member SHARD SERVER');
    return [
      summary,
      '',
      `run a server ${domain === 'zone' ? 'in another zone' : 'on another machine'}` +
        (!hasShards && copies < 3 ? ' and keep 3 replicas' : '') +
        (move ? `, or move a server to another shard: ${move}` : '') +
        (loss === 'writes' ? `, or write with one copy: ${w.run(SET, 'min-in-sync=1')}` : ''),
    ];
  },
  'leaders-in-domain': ({ domain, names, leaders, server }, w) => [
    `the loss of ${domainsText(domain, names)} stops reads and writes, because it runs ` +
      `${leaders === 1 ? 'the only view leader' : 'all live view leaders'} and ${w.server(server)}`,
    '',
    `give the view leader a ${domain} of its own, or run a standby in another place: see ` +
      'docs/production.md',
  ],
  'no-standby': ({ addresses }) => [
    'no standby view leader is live' +
      (addresses.length === 0 ? '' : ` (silent: ${addresses.join(', ')})`) +
      ', so none can take over',
    '',
    'start one on another machine, with the same --view-store',
  ],
  'server-refused': ({ name, agoMs, why }) => [
    `the server at ${name} was refused ${seconds(agoMs)} ago`,
    why,
  ],
  'certificate-ends': ({ server, isCa, day, hasEnded }, w) => {
    const own = isCa ? 'the CA of the cluster' : "the view leader's certificate";
    const what = server === undefined ? own : `the certificate of ${w.server(server)}`;
    return [
      `${what} ${hasEnded ? 'expired' : 'expires'} on ${day}`,
      isCa ? `see ${w.run('kvs-client cert --help')}` : `create it again with ${w.run(RENEW)}`,
    ];
  },
  'view-store-nearly-full': () => [
    "the cluster's metadata has nearly reached the size limit of the view store",
    'remove users, permissions or tokens',
  ],
  'leader-disk-nearly-full': () => [
    "the view leader's disk is nearly full",
    'it takes no commands that change anything',
    'free up space',
  ],
  'leader-disk-full': ({ buckets }) => [
    "the view leader's disk is full",
    cannotChange(buckets),
    'free up space',
  ],
  'view-store-fails': ({ buckets, why }) => [cannotChange(buckets), why],

  'leader-silent': ({ why, isServing, isOfStore }) => [
    why,
    '',
    `${isServing ? 'reads and writes continue, but ' : ''}no server can join, or take over from ` +
      'a failed one',
    // The problem of a store ends with its own advice.
    !isOfStore && 'start the view leader again, with its previous options and data directory',
  ],
  'server-silent': ({ server }, w) => [
    `no answer from ${w.server(server)}`,
    '',
    howToStart(server, w),
  ],
  'client-refused': ({ why }) => ['a client was refused', why],

  'led-buckets-unserved': ({ name, buckets, led, servers }, w) => {
    const who = `server ${w.list(servers)}`;
    const [effect, why = ''] = {
      comparing_log: [
        'are unavailable',
        'the server has restarted, and is checking that it has all their writes',
      ],
      no_lease: ['are unavailable', `${who} does not answer`],
      too_few_replicas: ['take no writes', 'there are too few in-sync replicas'],
      disk_full: ['take only deletes', `the disk of ${who} is nearly full`],
    }[name];
    return [`${buckets} of the ${led} buckets that this server leads ${effect}`, why];
  },
  'disk-behind': () => [
    'this server accepts few operations until its disk has caught up with the writes',
  ],
  'leader-unheard': ({ why }) => [
    `the view leader does not answer (${why})`,
    'no other server can take over if this one fails',
  ],
  'peers-unheard': ({ servers }, w) => [
    `this server receives messages from neither the view leader nor server ${w.list(servers)}`,
  ],

  'one-copy': ({ buckets }) => [
    `the failure of one server can make ${buckets} buckets unavailable`,
  ],
  'no-spare-copy': ({ buckets, waitMs }) => [
    `the failure of one server can stop the writes of ${buckets} buckets ` +
      (waitMs < Infinity ? atLeast(waitMs) : 'until a copy is back'),
  ],

  'awaits-joins': () => ['more servers may be about to join'],
  'awaits-missing': () => ['servers are missing'],
  'awaits-servers': ({ servers, ...rest }, w) => [
    `${w.servers(servers)} ${servers.length > 1 ? 'are' : 'is'} down`,
    '',
    outlook(rest, servers.length),
  ],
  'awaits-counts': ({ servers }, w) => [
    'servers have not yet counted the data that they must move',
    w.list(servers),
  ],
  'awaits-slow': ({ servers }, w) => ['servers are slow', w.list(servers)],
  'awaits-full': ({ servers }, w) => ['disks of servers are nearly full', w.list(servers)],
  'rebalance-paused': ({ buckets }, w) => [
    'rebalancing is paused',
    `${buckets} buckets stay where they are`,
    `to continue: ${w.run('kvs-client rebalance resume')}`,
  ],
  'drain-unsaved': () => ['the view leader has not saved the change yet'],
  'drain-holds-buckets': ({ server }, w) => [`${w.server(server)} still holds buckets`],
  'drain-unconfirmed': ({ server }, w) => [
    `${w.server(server)} has not yet confirmed the latest cluster configuration`,
  ],
  'drain-hands-over': ({ server, servers }, w) => [
    `${w.server(server)} hands its causal writes over to server ${w.list(servers)}`,
  ],
  'drain-keeps-copies': ({ server }, w) => [
    `${w.server(server)} keeps its copies until the new copies on other servers are complete and ` +
      'intact',
  ],
  'drained-has-writes': ({ server }, w) => [
    `${w.server(server)} is down, and may have causal writes that no other server has`,
    'start it',
    `if it is gone for good: ${w.run(REMOVE, server)}`,
  ],
  'drained-has-records': ({ server }, w) => [
    `${w.server(server)} is down, and may have the last intact copy of a record`,
    'start or remove it',
  ],
  'drained-has-copies': ({ server }, w) => [
    `${w.server(server)} is down, and copies on other servers are incomplete`,
  ],
};

const SET = 'kvs-client settings set';
const REMOVE = 'kvs-client server remove';
const RENEW = 'kvs-client cert create-node --force --certs-dir DIR';
/** Most disks, and most ranges of buckets, that a text names. */
const MOST = { disks: 3, spans: 8 } as const;

function outlook({ replacedInMs, isIrreplaceable }: Outlook, servers: number): string {
  const [them, their] = servers > 1 ? ['them', 'their'] : ['it', 'its'];
  if (replacedInMs < Infinity) {
    return `${inSeconds(replacedInMs)} ${their} copies are rebuilt on other servers`;
  }
  const why = isIrreplaceable ? `, because no other server can take ${their} place now` : '';
  return `the cluster waits for ${them}${why}`;
}

function howToStart(server: Ordinal, w: Words): string {
  const { launch } = w.members.get(server) ?? {};
  if (launch === undefined) return 'start it again, with the data directory that it had';
  const { options, dataDir, host } = launch;
  if (options.length === 0) {
    return `start its service or container again, with the data in ${shellLine([dataDir])}`;
  }
  const where = host === undefined ? 'its machine' : shellLine([host]);
  return `start it again on ${where}: ${w.run('kvs-server', ...options, `--data-dir=${dataDir}`)}`;
}

/** Advises further servers, with a directory that no member has. */
function startMore(what: string, w: Words): string {
  const launches = Array.from(w.members.values()).flatMap(({ launch }) => launch ?? []);
  const taken = new Set(launches.map(({ dataDir }) => dataDir.split('/').at(-1)));
  let number = w.members.size + 1;
  while (taken.has(`kvs-server-${number}`)) number += 1;
  const options = joinArguments(launches.at(-1)?.options ?? [], `kvs-server-${number}`);
  return `start ${what}, each with its own directory: ${w.run('kvs-server', ...options)}`;
}

function howToRemove(server: Ordinal, cost: RemovalCost, w: Words): Step {
  if (cost === 'none') return false;
  if (cost === 'refused') return 'removing it instead can lose data, and needs --accept-data-loss';
  const effect = {
    nothing: 'stop waiting now',
    'causal-writes': 'give up the causal writes that only it has',
    buckets: 'see what would be lost',
  }[cost];
  const command = w.run(REMOVE, server, ...(cost === 'buckets' ? ['--dry-run'] : []));
  return `or, if it is gone for good, ${effect}: ${command}`;
}

/** Returns the remedy for a server to which the view leader cannot connect. */
export function howToReach(hasBadCertificate: boolean, w = new Words(new Map())): string {
  return hasBadCertificate
    ? `renew its certificate (${w.run(RENEW)}) and copy the new files to the server`
    : 'check its --advertise and --listen, and firewalls';
}

/** Names the stopped servers that could resume logs; '' if there are none. */
export function standInAdvice(found: StandIns, w = new Words(new Map())): string {
  if (found.sealedBuckets === 0) return '';
  return (
    `${found.sealedBuckets} buckets were stopped cleanly, so it is enough to start ` +
    `${w.servers(found.standIns)}, provided that the copies there are complete`
  );
}

function resume(servers: readonly Ordinal[], w: Words): string {
  return w.run('kvs-client server resume', ...servers, '--accept-data-loss');
}

function cpuAdvice(starved: Ordinal | undefined, w: Words): string | null {
  if (starved === undefined) return null;
  const who = w.server(starved);
  return `${who} is short of CPU time: give it more, or lower the load on its machine`;
}

function cutLink(one: Ordinal, other: Ordinal, w: Words): string {
  return `servers ${w.number(one)} and ${w.number(other)} cannot reach each other`;
}

function shortage({ replicas, bytes, disks }: Shortage, w: Words): [string, string, string] {
  const named = disks.slice(0, MOST.disks).map(({ server, limitBytes, lackingBytes }) => {
    const limit = limitBytes > 0 ? `may hold ${sizeText(limitBytes)}` : 'has no space for copies';
    return `${w.server(server)} ${limit} and would need ${sizeText(lackingBytes)} more`;
  });
  if (disks.length > MOST.disks) named.push(`${disks.length - MOST.disks} more servers lack space`);
  return [
    `${replicas} replicas (${sizeText(bytes)}) do not fit on the disks`,
    named.join(', '),
    'add a server, enlarge the disks, or delete records',
  ];
}

function enlarge(weight: number): string {
  return (
    'enlarge its disk, or ' + (weight > 0 ? `restart it with --weight ${weight}` : 'add a server')
  );
}

function cannotChange(buckets: number): string {
  const effect = `, and the keys of ${buckets} buckets wait for another primary`;
  return `the cluster's configuration cannot change${buckets === 0 ? '' : effect}`;
}

function domainsText(domain: string, names: readonly string[]): string {
  const named = names.slice(0, NAMED).map((name) => `"${name}"`);
  const more = names.length > NAMED ? ` or one of ${names.length - NAMED} more` : '';
  return `${domain} ${named.join(' or ')}${more}`;
}

function spansText(buckets: readonly BucketId[]): string {
  const spans = spansOf(buckets).flatMap((first, at, bounds) => {
    if (at % 2 === 1) return [];
    const last = bounds[at + 1]! - 1;
    return last === first ? `${first}` : `${first}-${last}`;
  });
  return spans.slice(0, MOST.spans).join(', ') + (spans.length > MOST.spans ? ' and others' : '');
}

function seconds(ms: number): string {
  return `${Math.round(ms / 1000)} s`;
}

function inSeconds(ms: number): string {
  return `in ${Math.max(1, Math.ceil(ms / 1000))} s`;
}

function atLeast(ms: number): string {
  return `for ${Math.ceil(ms / 1000)} s or more`;
}
