import { once } from 'node:events';

import type { Command } from 'commander';

import { isReporting, machinesOf, memberStateOf, stateInView } from '../../client/health.js';
import type { Bytes } from '../../client/index.js';
import { internals } from '../../client/internal.js';
import { isOrdered, keyIn } from '../../core/view/namespace.js';
import type { Ordinal } from '../../core/common/ids.js';
import { murmur3 } from '../../core/common/hash.js';
import { replicasOf } from '../../core/view/copies.js';
import { machineNames } from '../../core/view/machine-names.js';
import { hashedPart, poolsOf, tagOf } from '../../core/view/key-location.js';
import { sha1 } from '../../core/common/sha1.js';
import { MemberState, remainingMembers, type View } from '../../core/view/view.js';
import type { GetStatusResponse, MemberStatus } from '../../wire/gen/kvs/v1/leader.js';
import { addChangeCommand } from './view-change.js';
import { leaderProblemIn, showStatus, silentIn } from './status.js';
import { bytesField, type Output, plural, size } from '../output.js';
import type { Session } from '../client/session.js';

/** Adds `status`, `members`, `view` and `locate`. */
export function addClusterCommands(program: Command, session: Session): void {
  program
    .command('status')
    .description('show whether the cluster is healthy, and what to do if it is not')
    .addHelpText('after', '\nExample:\n  $ kvs-client status')
    .action(() => showStatus(session));
  program
    .command('members')
    .description('list the servers and what each of them holds')
    .addHelpText(
      'after',
      '\nSIZE counts keys and values, and FREE is the space that is left on the disk.\n' +
        '-o wide adds ID, ZONE, MACHINE, WEIGHT and BUILD, and the space that the server\n' +
        'takes on its disk: DATA and LOG.\n' +
        '\nExample:\n  $ kvs-client members -o wide',
    )
    .action(() => showMembers(session));
  const view = program
    .command('view')
    .description('show the current view of the cluster')
    .option('--watch', 'print a line for each new view until interrupted')
    .addHelpText('after', '\nExample:\n  $ kvs-client view --watch')
    .action((options: { watch?: boolean }) => showView(session, options.watch === true));
  addChangeCommand(view, session);
  program
    .command('locate')
    .description('show the bucket of a key and the servers that hold it')
    .argument('<key>')
    .addHelpText('after', '\nExample:\n  $ kvs-client locate greeting')
    .action((key: string) => showLocation(session, session.key(key)));
}

interface MemberRow {
  /** Ordinal, as in messages and logs: "server 3". */
  readonly server: number;
  readonly id: string;
  readonly address: string;
  readonly state: string;
  readonly zone: string;
  readonly machine: string;
  readonly weight: number;
  readonly buckets: number;
  readonly primaries: number;
}

/** What a server holds. Null without an answer of the view leader, which gathers these numbers. */
interface Held {
  readonly records: number | null;
  /** Size of the keys and values. */
  readonly bytes: number | null;
  readonly disk_data_bytes: number | null;
  readonly disk_log_bytes: number | null;
  readonly disk_free_bytes: number | null;
}

/** A line of `members`. It ends with the name of the server's build, or null. */
type MemberLine = readonly [MemberRow, Held, string | null];

const MEMBER_HEAD = 'SERVER ID ADDRESS STATE ZONE MACHINE WEIGHT BUCKETS PRIMARIES'.split(' ');
const HELD_HEAD = ['RECORDS', 'SIZE', 'DATA', 'LOG', 'FREE'];
const WIDE_ONLY = ['ID', 'ZONE', 'MACHINE', 'WEIGHT', 'DATA', 'LOG', 'BUILD'];

function heldBy(status?: MemberStatus): Held {
  return {
    records: status?.records ?? null,
    bytes: status?.bytes ?? null,
    disk_data_bytes: status?.disk?.dataBytes ?? null,
    disk_log_bytes: status?.disk?.logBytes ?? null,
    disk_free_bytes: status?.disk?.freeBytes ?? null,
  };
}

async function showMembers(session: Session): Promise<void> {
  const { output } = session;
  let rows: MemberLine[] = [];
  let isLastKnown = false;
  try {
    rows = membersOfStatus(await session.surroundings.status(session.target));
  } catch (error) {
    const problem = leaderProblemIn(error);
    isLastKnown = true;
    const client = await session.connect();
    const view = await internals(client).view();
    const silent = await lastKnown(session, view, problem);
    rows = membersOfView(view, silent).map((row) => {
      return [row, heldBy(), view.members.get(row.server)?.build?.name ?? null];
    });
  }
  const cells = rows.map(([row, { records, ...sizes }, build]) => [
    ...Object.values(row).map(String),
    String(records ?? '-'),
    ...Object.values(sizes).map((bytes) => (bytes === null ? '-' : size(bytes))),
    build ?? '-',
  ]);
  await output.list(
    rows.map(([row, held, build]) => ({ ...row, ...held, build, ...markOf(isLastKnown) })),
    output.table([...MEMBER_HEAD, ...HELD_HEAD, 'BUILD'], cells, WIDE_ONLY),
  );
}

/** Notes that the view leader does not confirm the view. Returns the result of `silentIn`. */
function lastKnown(session: Session, view: View, problem: string): ReturnType<typeof silentIn> {
  session.output.note(
    `${problem}; this is the last known view of the cluster, from epoch ${view.epoch}`,
  );
  return silentIn(session, view);
}

function markOf(isLastKnown: boolean): { readonly last_known_view?: true } {
  return isLastKnown ? { last_known_view: true } : {};
}

function membersOfStatus(answer: GetStatusResponse): MemberLine[] {
  const nameOf = machinesOf(answer);
  return answer.members.flatMap((status) => {
    const { member, buckets, primaries } = status;
    if (member === undefined) return [];
    const { ordinal: server, id, address, zone, weight } = member;
    const machine = nameOf(member.machine);
    const state = memberStateOf(status);
    const row = { server, id, address, state, zone, machine, weight, buckets, primaries };
    const held = heldBy(isReporting(status) && !answer.partial ? status : undefined);
    return [[row, held, member.build?.name ?? null] as const];
  });
}

/** `silent`: servers that do not answer; null if that is not known. */
function membersOfView(view: View, silent: ReadonlySet<Ordinal> | null = new Set()): MemberRow[] {
  const nameOf = machineNames(view.members.values());
  return Array.from(view.members.values(), (member) => {
    const { ordinal, id, address, zone, weight } = member;
    const machine = nameOf(member.machine);
    const held = view.rows.filter(({ replicas }) => replicas.includes(ordinal));
    const primaries = held.filter(({ replicas }) => replicas[0] === ordinal).length;
    const counts = { buckets: held.length, primaries };
    const inView = stateInView(member);
    const isUnknown = silent === null && member.state === MemberState.Up;
    const state = isUnknown ? 'unknown' : silent?.has(ordinal) === true ? 'silent' : inView;
    return { server: ordinal, id, address, state, zone, machine, weight, ...counts };
  });
}

async function showView(session: Session, watch: boolean): Promise<void> {
  const { output, surroundings } = session;
  const client = await session.connect();
  if (watch) {
    internals(client).watchView((newer) => void output.result(viewFields(newer), viewLine(newer)));
    if (!surroundings.interrupted.aborted) await once(surroundings.interrupted, 'abort');
    return;
  }
  const now = await internals(client).view();
  const problem = await surroundings.status(session.target).then(() => '', leaderProblemIn);
  const rows = membersOfView(
    now,
    problem === '' ? new Set() : await lastKnown(session, now, problem),
  );
  await output.result(
    { ...viewFields(now, rows), ...markOf(problem !== '') },
    viewScreen(output, now, rows),
  );
}

function viewFields(view: View, rows = membersOfView(view)): Record<string, unknown> {
  return {
    cluster_id: view.clusterId,
    epoch: view.epoch,
    reason: view.reason,
    at: new Date(view.atMs).toISOString(),
    policy: view.parameters.policy,
    buckets: view.parameters.bucketCount,
    logs: view.logs.size,
    replicas: replicasOf(view),
    members: rows,
  };
}

function viewLine(view: View): string {
  const states = remainingMembers(view).map(({ state }) => state);
  const up = states.filter((state) => state === MemberState.Up).length;
  const down = states.filter((state) => state === MemberState.Down).length;
  const at = new Date(view.atMs).toISOString();
  return `epoch ${view.epoch}  ${at}  ${up} up, ${down} down  ${view.reason}`;
}

function viewScreen(output: Output, view: View, rows: readonly MemberRow[]): string {
  const { bucketCount, minInSync, policy } = view.parameters;
  const copies = policy === 'shards' ? 'one on each server of a shard' : replicasOf(view);
  const lines = [
    `cluster  ${view.clusterId}`,
    `epoch    ${view.epoch}`,
    `reason   ${view.reason}`,
    `at       ${new Date(view.atMs).toISOString()}`,
    `policy   ${policy}, ${plural(bucketCount, 'bucket')} in ${plural(view.logs.size, 'log')}`,
    `copies   ${copies}, of which a write needs ${minInSync}`,
    ...poolsOf(view)
      .slice(1)
      .map(
        (pool) => `         ${pool.replicaCount} in further ${bucketCount} buckets, of namespaces`,
      ),
    '',
  ];
  const cells = rows.map((row) => Object.values(row).map(String));
  return lines.join('\n') + output.table(MEMBER_HEAD, cells, WIDE_ONLY);
}

async function showLocation(session: Session, key: Bytes): Promise<void> {
  const { client, space } = await session.keys();
  const located = await client.admin.locate(key, { namespace: space.name });
  const { bucket, shard, epoch } = located;
  const stored = keyIn(space.number, Buffer.from(key).toString('latin1'));
  const hashed = hashedPart(stored);
  const { parameters, members } = await internals(client).view();
  const { bucketCount, policy } = parameters;
  const hash = policy === 'modulo' ? hexadecimal(sha1(hashed)) : murmur3(hashed);
  const first = bucket - (bucket % bucketCount);
  const pool = first > 0 ? `${first} + ` : '';
  const hashName = policy === 'modulo' ? 'SHA-1' : 'murmur3';
  const servers = located.replicas.map((address) => {
    return Array.from(members.values()).findLast((one) => one.address === address)?.ordinal ?? null;
  });
  const [primary = '?', ...others] = located.replicas.map((address, at) => {
    return servers[at] === null ? address : `server ${servers[at]} (${address})`;
  });
  const isHashed = !isOrdered(stored);
  const tag = Buffer.from(isHashed ? tagOf(stored) : '', 'latin1');
  const rule = isHashed ? `${pool}hash mod ${bucketCount}` : 'that of its namespace';
  await session.output.result(
    { ...bytesField('key', key), ...(isHashed && { hash }), ...located, servers },
    [
      `key      ${session.keyText(key)}`,
      ...(tag.length > 0 ? [`tag      ${session.keyText(tag)}`] : []),
      ...(isHashed ? [`hash     ${hash} (${hashName})`] : []),
      `bucket   ${bucket} (${rule}), unchanged since epoch ${epoch}`,
      ...(shard === undefined ? [] : [`shard    ${shard}`]),
      `primary  ${primary}`,
      `others   ${others.length === 0 ? 'none' : others.join(', ')}`,
    ].join('\n'),
  );
}

function hexadecimal(words: readonly number[]): string {
  return words.map((word) => word.toString(16).padStart(8, '0')).join('');
}
