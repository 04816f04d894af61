import { createHash, randomBytes } from 'node:crypto';

import { Code } from '../core/common/codes.js';
import type { Key } from '../core/common/ids.js';
import { LIMITS } from '../core/common/limits.js';
import { replicasOf, shardOfBucket } from '../core/view/copies.js';
import { factsOf, machinesOf, problemIn, problemOf, reportedIn } from './health.js';
import { bucketOf, tagOf } from '../core/view/key-location.js';
import {
  DEFAULT_NAMESPACE,
  isNamed,
  keyIn,
  liveNamespaces,
  Mode,
  type Namespace,
  USUAL_HISTORY,
} from '../core/view/namespace.js';
import { isDrained, MemberState, stageOf, type View } from '../core/view/view.js';
import { clock } from '../runtime/clock.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { GetStatusResponse, GrantAccessRequest } from '../wire/gen/kvs/v1/leader.js';
import type * as api from './api/admin.js';
import type { CallOptions } from './api/calls.js';
import {
  type ArgumentCheck,
  BYTES,
  CALL,
  CALL_OPTIONS,
  check,
  checkCount,
  COUNT,
  defined,
  fields,
  IS_SET,
  keyFrom,
  KIND,
  listOf,
  MS,
  NAME,
  NONE,
  optional,
  taken,
  TEXT,
  TTL_MS,
  whole,
} from './arguments.js';
import { Binding } from './store/binding.js';
import { rangeOfKey } from './ordered/ordered-store.js';
import { assertNotAborted, untilAborted } from './signals.js';
import type { AnswerOf, LeaderMethod, RequestOf } from './cluster/leader-commands.js';
import type { ViewSource } from './view-source.js';

const SERVERS = '`kvs-client members` lists the servers';
const NAMESPACES = '`kvs-client namespace list` shows the namespaces and their settings';
const USERS = '`kvs-client user list` shows the users and their permissions';
const SCOPES = '`kvs-client namespace list` shows the namespaces';
/** Random bytes of a token. */
const TOKEN_BYTES = 32;

const LEAVE_OUT = 'if you mean to give no value, leave the field out';
const REPLICAS = optional(whole(1, LIMITS.replicas));
const SHARD = whole(1, LIMITS.servers);
const DRY_RUN = fields<api.DryRunOptions>({ ...CALL, dryRun: IS_SET });
const NAMESPACE_OPTIONS = fields<api.NamespaceOptions>({
  ...CALL,
  kind: KIND,
  ttlMs: optional(whole(0, LIMITS.ttlMs, MS)),
  replicas: optional(whole(0, LIMITS.replicas)),
  history: optional(fields<api.History>({ ms: COUNT, bytes: COUNT })),
  previous: IS_SET,
  maxBytes: COUNT,
});
const NAMESPACE_SETTINGS = fields<api.NamespaceSettings>({
  maxBytes: whole(0, Number.MAX_SAFE_INTEGER),
});
const DRAIN_OPTIONS = fields<api.DrainOptions>({ ...CALL, undo: IS_SET });
const REMOVE_OPTIONS = fields<api.RemoveOptions>({
  ...CALL,
  dryRun: IS_SET,
  acceptDataLoss: IS_SET,
});
const RIGHTS = { read: IS_SET, write: IS_SET, admin: IS_SET };
const PERMISSION = defined(
  fields<api.Permission>({ namespace: optional(TEXT), prefix: optional(BYTES), ...RIGHTS }),
  LEAVE_OUT,
);
const TOKEN_OPTIONS = defined(fields<api.TokenOptions>({ ...CALL, ttlMs: TTL_MS }), LEAVE_OUT, [
  'ttlMs',
]);
const REVOKED_TOKEN = defined(
  fields<api.RevokeTokenOptions>({ ...CALL, id: optional(NAME) }),
  LEAVE_OUT,
  ['id'],
);
const STEERING = fields<api.Steering>({ paused: IS_SET, cancel: IS_SET });
const PREVIEWED = fields<api.PreviewedServers>({
  added: optional(whole(0, LIMITS.servers)),
  without: optional(listOf(NAME)),
});
const SETTINGS = fields<api.Settings>({
  replicas: REPLICAS,
  minInSync: REPLICAS,
  rebalanceRateBytes: COUNT,
  slowAfterMs: COUNT,
});
const LOCATE_OPTIONS = fields<api.LocateOptions>({ ...CALL, namespace: optional(NAME) });

/** The arguments of a method after its omitted options have been filled in. */
type Given<Args extends unknown[]> = { [At in keyof Args]-?: Exclude<Args[At], undefined> };

/** Returns the administration of a client; `api/admin.ts` documents it. `own`: its namespace. */
export function adminOf(own: Binding): api.Admin {
  const { stores } = own;
  const { connection } = stores;
  const { views } = connection;

  /** Defines a method. `accepted` checks its arguments by name. The last one are the options. */
  const method =
    <Args extends unknown[], T>(
      name: string,
      accepted: Readonly<Record<string, ArgumentCheck>>,
      run: (...args: Given<Args>) => Promise<T>,
    ) =>
    async (...given: Args): Promise<T> => {
      const kinds = Object.entries({ ...accepted, options: accepted['options'] ?? CALL_OPTIONS });
      checkCount(given.length, kinds.length);
      const args = kinds.map(([argument, kind], at) => {
        // Without options these methods do more, so a variable that is undefined must not pass.
        const isLeftOut = name.startsWith('tokens.') ? at >= given.length : given[at] === undefined;
        const value = argument === 'options' && isLeftOut ? NONE : given[at];
        check(argument, value, kind);
        return taken(value);
      });
      return connection.call(
        () => ({ method: `admin.${name}` }),
        async () => run(...(args as Given<Args>)),
      );
    };
  const ask = <M extends LeaderMethod>(
    name: M,
    request: RequestOf<M>,
    options: CallOptions,
    hint = SERVERS,
  ) => askLeader(views, name, request, options, hint);
  const view = async ({ signal, timeoutMs }: CallOptions): Promise<View> => {
    assertNotAborted(signal);
    return untilAborted(views.current(timeoutMs), signal);
  };

  return {
    namespaces: {
      create: method(
        'namespaces.create',
        { name: NAME, options: NAMESPACE_OPTIONS },
        (name, options) => createNamespace(views, name, options),
      ),
      change: method(
        'namespaces.change',
        { name: NAME, settings: NAMESPACE_SETTINGS },
        async (name, { maxBytes }, options) =>
          reached(views, await ask('changeNamespace', { name, maxBytes }, options, NAMESPACES)),
      ),
      delete: method('namespaces.delete', { name: NAME }, async (name, options) =>
        reached(views, await ask('deleteNamespace', { name }, options, NAMESPACES)),
      ),
      list: method('namespaces.list', {}, async (options) => {
        const present = await view(options);
        return liveNamespaces(present).map((one) => infoOf(one, present));
      }),
    },
    servers: {
      drain: method('servers.drain', { id: NAME, options: DRAIN_OPTIONS }, (id, options) =>
        ask('drainServer', { id, undo: options.undo === true }, options),
      ),
      remove: method('servers.remove', { id: NAME, options: REMOVE_OPTIONS }, (id, options) => {
        const { acceptDataLoss = false, dryRun = false } = options;
        return ask('removeServer', { id, acceptDataLoss, dryRun }, options);
      }),
      choose: method('servers.choose', { ids: listOf(NAME), options: DRY_RUN }, (ids, options) =>
        ask('changeView', { servers: [...ids], dryRun: options.dryRun === true }, options),
      ),
    },
    users: {
      list: method('users.list', {}, async (options) => {
        const { users } = await ask('listUsers', {}, options, USERS);
        return users.map((user) => ({
          ...user,
          grants: user.grants.map((one) => ({
            ...one,
            namespace: one.namespace || DEFAULT_NAMESPACE.name,
          })),
        }));
      }),
      grant: method(
        'users.grant',
        { name: NAME, permission: PERMISSION },
        (name, permission, options) =>
          ask('grantAccess', accessRequest(name, permission), options, SCOPES),
      ),
      revoke: method(
        'users.revoke',
        { name: NAME, permission: PERMISSION },
        (name, permission, options) =>
          ask('revokeAccess', { ...accessRequest(name, permission), all: false }, options, USERS),
      ),
      bind: method('users.bind', { name: NAME, namespace: NAME }, (name, namespace, options) =>
        ask('bindUser', { name, namespace }, options, SCOPES),
      ),
      unbind: method('users.unbind', { name: NAME }, (name, options) =>
        ask('bindUser', { name, namespace: '' }, options, USERS),
      ),
      remove: method('users.remove', { name: NAME }, (name, options) =>
        ask('revokeAccess', { ...accessRequest(name, {}), all: true }, options, USERS),
      ),
    },
    tokens: {
      create: method(
        'tokens.create',
        { user: NAME, options: TOKEN_OPTIONS },
        async (name, options) => {
          const token = `${name}.${randomBytes(TOKEN_BYTES).toString('base64url')}`;
          const hash = createHash('sha256').update(token).digest();
          const expiresMs = options.ttlMs === undefined ? 0 : clock.wallMs() + options.ttlMs;
          await ask('createToken', { name, hash, expiresMs }, options, USERS);
          return token;
        },
      ),
      revoke: method('tokens.revoke', { user: NAME, options: REVOKED_TOKEN }, (name, options) =>
        ask('revokeToken', { name, id: options.id }, options, USERS),
      ),
    },
    shards: {
      list: method('shards.list', {}, async (options) => {
        const { shards } = await ask('listShards', {}, options);
        return shards.map((shard) => ({
          ...shard,
          members: shard.members.map((one) => ({ ...one, state: stateOf(one.state) })),
        }));
      }),
      addServer: method('shards.addServer', { shard: SHARD, id: NAME }, (shard, id, options) =>
        ask('addShardMember', { shard, id }, options),
      ),
      resize: method('shards.resize', { shards: SHARD, options: DRY_RUN }, (shards, options) =>
        ask('reshard', { shards, dryRun: options.dryRun === true }, options),
      ),
      remove: method('shards.remove', { shard: SHARD }, (shard, options) =>
        ask('removeShard', { shard }, options),
      ),
    },
    rebalance: {
      steer: method('rebalance.steer', { steering: STEERING }, (steering, options) =>
        ask('steerRebalance', { ...steering, cancel: steering.cancel === true }, options),
      ),
      preview: method('rebalance.preview', { servers: PREVIEWED }, (servers, options) => {
        const { added = 0, without = [] } = servers;
        return ask('previewPlacement', { added, without: [...without] }, options);
      }),
    },
    settings: {
      get: method('settings.get', {}, async (options) => {
        const { parameters } = await view(options);
        const { replicaCount: replicas, minInSync, rebalanceRateBytes, slowAfterMs } = parameters;
        return { replicas, minInSync, rebalanceRateBytes, slowAfterMs };
      }),
      change: method(
        'settings.change',
        { settings: SETTINGS, options: DRY_RUN },
        async (settings, options) => {
          const request = { ...settings, dryRun: options.dryRun === true };
          return reached(views, await ask('changeSettings', request, options));
        },
      ),
    },
    status: method('status', {}, async ({ signal, timeoutMs }) => {
      assertNotAborted(signal);
      return statusOf(await untilAborted(views.commands.status(timeoutMs), signal));
    }),
    locate: method('locate', { key: BYTES, options: LOCATE_OPTIONS }, (key, options) => {
      const name = rangeOfKey(keyFrom(key)).start;
      const binding =
        options.namespace === undefined ? own : new Binding(stores, options.namespace);
      return binding.use(options, async ({ space }) =>
        locationOf(space, name, await view(options)),
      );
    }),
  };
}

export async function createNamespace(
  views: ViewSource,
  name: string,
  options: api.NamespaceOptions,
): Promise<api.Applied> {
  const { kind = 'hashed', ttlMs = 0, replicas = 0, history: limits, previous } = options;
  if (limits !== undefined && kind !== 'ordered') {
    const why = `the option \`history\` is for ordered namespaces, but the new one is ${kind}`;
    throw KvsError.ofCode(Code.Invalid, why, "add `kind: 'ordered'`, or leave `history` out");
  }
  const { ms = USUAL_HISTORY.ms, bytes = USUAL_HISTORY.bytes } = limits ?? {};
  const history = kind === 'ordered' ? { ms, bytes } : undefined;
  const mode: number = kind === 'causal' ? Mode.Causal : Mode.Strong;
  const request = { name, mode, ttlMs, replicas, history, previous, maxBytes: options.maxBytes };
  const { epoch } = await askLeader(views, 'createNamespace', request, options, NAMESPACES);
  return reached(views, { epoch });
}

/** Sends a command. `hint`: what to do next if it is refused. */
async function askLeader<M extends LeaderMethod>(
  views: ViewSource,
  name: M,
  request: RequestOf<M>,
  { signal, timeoutMs, dryRun = false }: api.DryRunOptions,
  hint: string,
): Promise<AnswerOf<M>> {
  assertNotAborted(signal);
  const isRead =
    dryRun || name === 'listUsers' || name === 'listShards' || name === 'previewPlacement';
  return untilAborted(
    views.commands.ask(name, request, { hint, isRead, timeoutMs }),
    signal,
    !isRead,
  );
}

/** Waits a moment for the view that has a change, so that the next call of this client sees it. */
async function reached<T extends api.Applied>(views: ViewSource, answer: T): Promise<T> {
  await views.reach(answer.epoch);
  return answer;
}

function accessRequest(
  name: string,
  { namespace = '', prefix = '', read = false, write = false, admin = false }: api.Permission,
): GrantAccessRequest {
  return { name, namespace, prefix: Buffer.from(prefix), read, write, admin };
}

export function infoOf(space: Namespace, view: View): api.NamespaceInfo {
  const { name, mode, ttlMs, history, maxBytes } = space;
  const kind = mode === Mode.Causal ? 'causal' : history === undefined ? 'hashed' : 'ordered';
  const replicas = space.replicas || replicasOf(view);
  const previous = kind === 'ordered' || space.previous === true;
  const limits = { ...(history && { history: { ...history } }), ...(maxBytes && { maxBytes }) };
  return { name, kind, ttlMs, replicas, previous, ...limits };
}

function stateOf(state: number): api.ServerStatus['state'] {
  return state === MemberState.Up ? 'up' : state === MemberState.Down ? 'down' : 'replaced';
}

function statusOf(status: GetStatusResponse): api.ClusterStatus {
  const { clusterId, epoch, records, underReplicated, unavailable, viewChange, brake } = status;
  // Of the view leader's problems, a tenant gets only its own.
  const hidden =
    status.partial && brake !== '' ? [problemIn(brake, 'mass-failure', 'critical')] : [];
  const problems = [...hidden, ...reportedIn(status)].map(problemOf);
  const nameOf = machinesOf(status);
  const servers = status.members.flatMap(({ member, buckets, primaries, bytes, ...rest }) => {
    if (member === undefined) return [];
    const { id, ordinal, address, zone, machine, drained } = member;
    const held = { empty: isDrained(member), buckets, primaries, records: rest.records, bytes };
    const seen = rest.isSilent ? MemberState.Down : member.state;
    const stage = stageOf({ ...member, state: seen });
    const state = stage === 'retired' || stage === 'removed' ? stage : stateOf(seen);
    return { id, ordinal, address, zone, machine: nameOf(machine), state, drained, ...held };
  });
  const {
    phase = 'idle',
    paused = false,
    replicasPlanned = 0,
    replicasMoved = 0,
  } = viewChange ?? {};
  return {
    clusterId,
    epoch,
    servers,
    viewLeaders: status.leaders.map(({ id, address, role }) => ({
      id,
      address,
      active: role === 'active',
    })),
    records,
    namespaces: status.namespaces,
    underReplicated,
    unavailable,
    rebalance: phase === 'idle' ? null : { paused, replicasPlanned, replicasMoved },
    events: status.events.map(factsOf),
    problems,
    warnings: problems.map(({ text }) => text),
  };
}

function locationOf({ number, history }: Namespace, key: Key, view: View): api.Location {
  if (number === 0 && isNamed(key)) {
    throw KvsError.ofCode(
      Code.Invalid,
      'the key begins with the bytes ff ff, which kvs reserves in the namespace `default`',
    );
  }
  const stored = keyIn(number, key);
  const bucket = bucketOf(stored, view);
  const tag = history === undefined ? Buffer.from(tagOf(stored), 'latin1').toString() : '';
  const { epoch = 0, replicas: servers = [] } = view.rows[bucket] ?? {};
  const replicas = servers.map((ordinal) => view.members.get(ordinal)?.address ?? '?');
  const { shardCount } = view.parameters;
  const shard = shardOfBucket(view, bucket);
  const place = { ...(tag !== '' && { tag }), bucket, ...(shardCount > 0 && { shard }) };
  return { ...place, epoch, primary: replicas[0] ?? '?', replicas };
}
