import type { REQUESTS } from '../../wire/gen/fields.js';

/**
 * Who may call a method. `User` admits every client with a certificate or a token; permissions on
 * keys are checked later, in the core. `Monitor` admits administrators and the user `monitor`.
 * Servers may call every method.
 */
export const Rule = { Anyone: 0, User: 1, Admin: 2, Server: 3, Monitor: 4 } as const;
export type Rule = (typeof Rule)[keyof typeof Rule];

/**
 * Who may call each of kvs's own gRPC methods. The type makes a method without a rule a compile
 * error.
 */
const OWN: Readonly<Record<keyof typeof REQUESTS, Rule>> = {
  '/kvs.v1.KeyValueService/Exchange': Rule.User,
  '/kvs.v1.KeyValueService/Get': Rule.User,
  '/kvs.v1.KeyValueService/Set': Rule.User,
  '/kvs.v1.KeyValueService/Delete': Rule.User,
  '/kvs.v1.KeyValueService/Add': Rule.User,
  '/kvs.v1.KeyValueService/SetR': Rule.User,
  '/kvs.v1.KeyValueService/GetR': Rule.User,
  '/kvs.v1.KeyValueService/Expire': Rule.User,
  '/kvs.v1.KeyValueService/Clear': Rule.User,
  '/kvs.v1.KeyValueService/Count': Rule.User,
  '/kvs.v1.KeyValueService/Scan': Rule.User,
  '/kvs.v1.KeyValueService/Watch': Rule.User,
  '/kvs.v1.KeyValueService/GetServerView': Rule.User,
  '/kvs.v1.KeyValueService/GetWholeView': Rule.Admin,
  '/kvs.v1.KeyValueService/GetActivity': Rule.User,
  '/kvs.v1.LeaderService/Register': Rule.Server,
  '/kvs.v1.LeaderService/Heartbeat': Rule.Server,
  '/kvs.v1.LeaderService/GetView': Rule.User,
  '/kvs.v1.LeaderService/WatchView': Rule.User,
  '/kvs.v1.LeaderService/GetStatus': Rule.User,
  '/kvs.v1.LeaderService/ListEpochs': Rule.User,
  '/kvs.v1.LeaderService/ListLeaders': Rule.User,
  '/kvs.v1.LeaderService/RemoveServer': Rule.Admin,
  '/kvs.v1.LeaderService/ResumeServers': Rule.Admin,
  '/kvs.v1.LeaderService/ChangeView': Rule.Admin,
  '/kvs.v1.LeaderService/DrainServer': Rule.Admin,
  '/kvs.v1.LeaderService/CreateNamespace': Rule.Admin,
  '/kvs.v1.LeaderService/ChangeNamespace': Rule.Admin,
  '/kvs.v1.LeaderService/DeleteNamespace': Rule.Admin,
  '/kvs.v1.LeaderService/SteerRebalance': Rule.Admin,
  '/kvs.v1.LeaderService/ChangeSettings': Rule.Admin,
  '/kvs.v1.LeaderService/FinalizeUpgrade': Rule.Admin,
  '/kvs.v1.LeaderService/PreviewPlacement': Rule.Admin,
  '/kvs.v1.LeaderService/ListShards': Rule.Monitor,
  '/kvs.v1.LeaderService/AddShardMember': Rule.Admin,
  '/kvs.v1.LeaderService/Reshard': Rule.Admin,
  '/kvs.v1.LeaderService/RemoveShard': Rule.Admin,
  '/kvs.v1.LeaderService/GrantAccess': Rule.Admin,
  '/kvs.v1.LeaderService/RevokeAccess': Rule.Admin,
  '/kvs.v1.LeaderService/BindUser': Rule.Admin,
  '/kvs.v1.LeaderService/CreateToken': Rule.Admin,
  '/kvs.v1.LeaderService/RevokeToken': Rule.Admin,
  '/kvs.v1.LeaderService/RestoreView': Rule.Admin,
  '/kvs.v1.LeaderService/RecordBackup': Rule.Admin,
  '/kvs.v1.LeaderService/ListUsers': Rule.Admin,
  '/kvs.v1.PeerService/Send': Rule.Server,
  '/kvs.v1.PeerService/Identify': Rule.Server,
};

const STANDARD: Readonly<Record<string, Rule>> = {
  '/grpc.health.v1.Health/Check': Rule.Anyone,
  '/grpc.health.v1.Health/List': Rule.Anyone,
  '/grpc.health.v1.Health/Watch': Rule.Anyone,
  '/grpc.reflection.v1.ServerReflection/ServerReflectionInfo': Rule.User,
  '/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo': Rule.User,
};

/** Any authenticated user may call the methods of etcd's API, except for these. */
const ETCD: Readonly<Record<string, Rule>> = {
  '/etcdserverpb.Auth/Authenticate': Rule.Anyone,
  '/etcdserverpb.Maintenance/MoveLeader': Rule.Admin,
  '/etcdserverpb.Maintenance/Snapshot': Rule.Admin,
};
const OF_ETCD = /^\/(?:etcdserverpb|v3lockpb|v3electionpb)\./;

/** Who may request these paths of the HTTP port. All other paths need an authenticated user. */
const PAGES: Readonly<Record<string, Rule>> = {
  '/livez': Rule.Anyone,
  '/readyz': Rule.Anyone,
  '/healthz': Rule.Anyone,
  '/metrics': Rule.Monitor,
};

const METHODS = new Map(Object.entries({ ...OWN, ...STANDARD, ...ETCD }));

/**
 * Returns who may call a gRPC method. A method that is neither listed nor etcd's is for servers
 * only.
 */
export function ruleOfMethod(path: string): Rule {
  return METHODS.get(path) ?? (OF_ETCD.test(path) ? Rule.User : Rule.Server);
}

/**
 * Returns the name under which the audit log records an HTTP path. All unknown paths become `*`,
 * because clients can invent any number of them.
 */
export function nameOfPage(path: string): string {
  return Object.hasOwn(PAGES, path) ? path : '*';
}

export function ruleOfPage(path: string): Rule {
  return PAGES[path] ?? Rule.User;
}
