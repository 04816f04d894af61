import { createHash, randomBytes } from 'node:crypto';

import { clock } from '../runtime/clock.js';
import type { Permission, RebalanceSteering, RevokedPermission } from './types.js';
import type { SettingsChange } from '../core/view-leader/cluster-settings.js';
import type { HistoryLimits, Mode } from '../core/view/namespace.js';
import type {
  AddShardMemberResponse,
  ChangeSettingsResponse,
  ChangeViewResponse,
  CreateNamespaceResponse,
  DeleteNamespaceResponse,
  DrainServerResponse,
  GrantAccessRequest,
  GrantAccessResponse,
  PreviewPlacementResponse,
  RemoveServerResponse,
  RemoveShardResponse,
  ReshardResponse,
  RevokeAccessResponse,
  RevokeTokenResponse,
  Shard,
  SteerRebalanceResponse,
  UserAccess,
} from '../wire/gen/kvs/v1/leader.js';
import {
  check,
  checkCount,
  DRAIN_OPTIONS,
  DRY_RUN,
  keyFrom,
  MODE,
  NAME,
  NAMES,
  NAMESPACE_OPTIONS,
  PERMISSION,
  REMOVE_OPTIONS,
  REVOKED_PERMISSION,
  REVOKED_TOKEN,
  SERVER_COUNT,
  SETTINGS,
  SHARD,
  STEERING,
  TOKEN_OPTIONS,
} from './arguments.js';
import type { AnswerOf, LeaderMethod, RequestOf, ViewSource } from './view-source.js';

const SERVERS = '`kvs-client members` lists the servers';
const NAMESPACES = '`kvs-client namespace list` shows the namespaces and their settings';
const USERS = '`kvs-client user list` shows the users and their permissions';
const SCOPES = '`kvs-client namespace list` shows the namespaces';
/** Random bytes of a token. */
const TOKEN_BYTES = 32;

/** Operator commands to the view leader. */
export class Admin {
  constructor(private readonly views: ViewSource) {}

  /**
   * Removes a server that is gone. Refused (`DATA_LOSS`) while it has the only in-sync copy of a
   * bucket, unless the loss is accepted. Such buckets return to the most complete copy on a live
   * server, or become empty if there is none. `dryRun` only reports what would be lost.
   */
  async removeServer(
    id: string,
    options: { readonly acceptDataLoss?: boolean; readonly dryRun?: boolean } = {},
  ): Promise<RemoveServerResponse> {
    checkCount(arguments.length, 2);
    check('id', id, NAME);
    check('options', options, REMOVE_OPTIONS);
    const { acceptDataLoss = false, dryRun = false } = options;
    const request = { id, acceptDataLoss, dryRun };
    return this.ask('removeServer', request, SERVERS, request.dryRun);
  }

  /**
   * Chooses the servers that hold the data, all in one view change. Resolves when the change is
   * planned; `status` reports its progress.
   */
  async changeView(
    servers: readonly string[],
    options: { readonly dryRun?: boolean } = {},
  ): Promise<ChangeViewResponse> {
    checkCount(arguments.length, 2);
    check('servers', servers, NAMES);
    check('options', options, DRY_RUN);
    const request = { servers: [...servers], dryRun: options.dryRun === true };
    return this.ask('changeView', request, SERVERS, request.dryRun);
  }

  /** Moves all data off a server, which serves until that is done. `undo` cancels it. */
  async drainServer(
    id: string,
    options: { readonly undo?: boolean } = {},
  ): Promise<DrainServerResponse> {
    checkCount(arguments.length, 2);
    check('id', id, NAME);
    check('options', options, DRAIN_OPTIONS);
    const request = { id, undo: options.undo === true };
    return this.ask('drainServer', request);
  }

  /**
   * Creates a namespace; creating the same one again changes nothing. Its values expire after
   * `ttlMs`; 0 means never. Each has `replicas` copies, 1 to 16; 0 means as many as in the cluster.
   */
  async createNamespace(
    name: string,
    mode: Mode,
    options: {
      readonly ttlMs?: number;
      readonly replicas?: number;
      readonly history?: HistoryLimits;
      /** Writes log the values that they replace, so that a watch can ask for `previous`. */
      readonly previous?: boolean;
    } = {},
  ): Promise<CreateNamespaceResponse> {
    checkCount(arguments.length, 3);
    check('name', name, NAME);
    check('mode', mode, MODE);
    check('options', options, NAMESPACE_OPTIONS);
    const { ttlMs = 0, replicas = 0, history, previous } = options;
    const request = { name, mode: mode as number, ttlMs, replicas, history, previous };
    const answer = await this.ask('createNamespace', request, NAMESPACES);
    await this.views.reach(answer.epoch);
    return answer;
  }

  /** Deletes a namespace. Its keys are refused from now on, and the servers remove its records. */
  async deleteNamespace(name: string): Promise<DeleteNamespaceResponse> {
    checkCount(arguments.length, 1);
    check('name', name, NAME);
    return this.ask('deleteNamespace', { name }, NAMESPACES);
  }

  /**
   * Changes settings of the cluster; `view().parameters` has the current ones. The answer describes
   * the effects. `dryRun` changes nothing.
   */
  async changeSettings(
    wanted: SettingsChange,
    options: { readonly dryRun?: boolean } = {},
  ): Promise<ChangeSettingsResponse> {
    checkCount(arguments.length, 2);
    check('wanted', wanted, SETTINGS);
    check('options', options, DRY_RUN);
    const request = { ...wanted, dryRun: options.dryRun === true };
    return this.ask('changeSettings', request, SERVERS, request.dryRun);
  }

  /** Pauses, resumes or cancels a rebalance, or changes its rate. Resolves when in force. */
  async steerRebalance(steering: RebalanceSteering): Promise<SteerRebalanceResponse> {
    checkCount(arguments.length, 1);
    check('steering', steering, STEERING);
    const request = { ...steering, cancel: steering.cancel === true };
    return this.ask('steerRebalance', request);
  }

  /** Previews the moves if `added` servers joined and those in `without` left. */
  async previewPlacement(
    added: number,
    without: readonly string[] = [],
  ): Promise<PreviewPlacementResponse> {
    checkCount(arguments.length, 2);
    check('added', added, SERVER_COUNT);
    check('without', without, NAMES);
    const request = { added, without: [...without] };
    return this.ask('previewPlacement', request, SERVERS, true);
  }

  /** Returns the shards of a cluster with the policy `shards`, their servers and key counts. */
  async shards(): Promise<Shard[]> {
    checkCount(arguments.length, 0);
    const { shards } = await this.ask('listShards', {}, SERVERS, true);
    return shards;
  }

  /** Lets a server take over the identity, table and data of a shard. */
  async addShardMember(shard: number, id: string): Promise<AddShardMemberResponse> {
    checkCount(arguments.length, 2);
    check('shard', shard, SHARD);
    check('id', id, NAME);
    return this.ask('addShardMember', { shard, id });
  }

  /** Changes the number of shards. Refused if there are fewer than two servers for each. */
  async reshard(
    shards: number,
    options: { readonly dryRun?: boolean } = {},
  ): Promise<ReshardResponse> {
    checkCount(arguments.length, 2);
    check('shards', shards, SHARD);
    check('options', options, DRY_RUN);
    const request = { shards, dryRun: options.dryRun === true };
    return this.ask('reshard', request, SERVERS, request.dryRun);
  }

  /** Drains the servers of a shard. Its data moves to the other shards. */
  async removeShard(shard: number): Promise<RemoveShardResponse> {
    checkCount(arguments.length, 1);
    check('shard', shard, SHARD);
    return this.ask('removeShard', { shard });
  }

  /**
   * Grants a permission to the client whose certificate or token has this name. Granting the same
   * permission again changes nothing.
   */
  async grantAccess(name: string, permission: Permission): Promise<GrantAccessResponse> {
    checkCount(arguments.length, 2);
    check('name', name, NAME);
    check('permission', permission, PERMISSION);
    const request = accessRequest(name, permission);
    return this.ask('grantAccess', request, SCOPES);
  }

  /** Revokes a permission, which must have the namespace and prefix with which it was granted. */
  async revokeAccess(name: string, permission: RevokedPermission): Promise<RevokeAccessResponse> {
    checkCount(arguments.length, 2);
    check('name', name, NAME);
    check('permission', permission, REVOKED_PERMISSION);
    const request = { ...accessRequest(name, permission), all: permission.all === true };
    return this.ask('revokeAccess', request, USERS);
  }

  /**
   * Creates a bearer token. The user's other tokens stay valid; it may have 8. The cluster stores
   * only the hash, so the token cannot be shown again. It expires after `ttlMs`; by default never.
   */
  async createToken(name: string, options: { readonly ttlMs?: number } = {}): Promise<string> {
    checkCount(arguments.length, 2);
    check('name', name, NAME);
    check('options', asPassed(arguments), TOKEN_OPTIONS);
    const token = `${name}.${randomBytes(TOKEN_BYTES).toString('base64url')}`;
    const hash = createHash('sha256').update(token).digest();
    const expiresMs = options.ttlMs === undefined ? 0 : clock.wallMs() + options.ttlMs;
    const request = { name, hash, expiresMs };
    await this.ask('createToken', request, USERS);
    return token;
  }

  /**
   * Ends the token with the `id` that `listUsers` shows, or all tokens of the user, at once. The
   * user keeps its permissions.
   */
  async revokeToken(
    name: string,
    options: { readonly id?: string } = {},
  ): Promise<RevokeTokenResponse> {
    checkCount(arguments.length, 2);
    check('name', name, NAME);
    check('options', asPassed(arguments), REVOKED_TOKEN);
    const request = { name, id: options.id };
    return this.ask('revokeToken', request, USERS);
  }

  /** Returns the clients that have permissions or a token. */
  async listUsers(): Promise<UserAccess[]> {
    checkCount(arguments.length, 0);
    const { users } = await this.ask('listUsers', {}, USERS, true);
    return users;
  }

  private ask<M extends LeaderMethod>(
    name: M,
    request: RequestOf<M>,
    hint = SERVERS,
    isRead = false,
  ): Promise<AnswerOf<M>> {
    return this.views.askLeader(name, request, { hint, isRead });
  }
}

/** Returns the second argument. Unlike a default parameter, it keeps an explicit `undefined`. */
function asPassed(given: ArrayLike<unknown>): unknown {
  return given.length > 1 ? given[1] : {};
}

function accessRequest(
  name: string,
  { namespace = '', prefix = '', read = false, write = false, admin = false }: Permission,
): GrantAccessRequest {
  const start = Buffer.from(keyFrom(prefix, 'prefix'), 'latin1');
  return { name, namespace, prefix: start, read, write, admin };
}
