/** What users of etcdctl, redis-cli, kubectl and nats type, and what it is here. */

/** Other names of commands, which take the same arguments. */
export const ALIASES: Readonly<Record<string, readonly string[]>> = {
  set: ['put'],
  del: ['rm'],
  add: ['incr', 'incrby'],
  getr: ['mget'],
  setr: ['mset'],
};

/** Commands of other programs, separated by commas → the command line that does the same. */
const COMMANDS = tableOf({
  'keys, ls, list, range, kv ls, kv keys': 'scan [PREFIX] --keys-only',
  'exists, read, cat, kv, kv get': 'get KEY',
  'write, update, kv put, kv update': 'set KEY VALUE',
  'setnx, create, kv create': 'set KEY VALUE --if-absent',
  'setex, psetex': 'set KEY VALUE --ttl 60s',
  'delete, remove, unlink, kv del, kv rm, kv purge': 'del KEY',
  'decr, decrby': 'add KEY -1',
  'pexpire, expireat, pexpireat, touch': 'expire KEY 60s',
  persist: 'expire KEY never',
  pttl: 'ttl KEY',
  'flushall, flushdb, flush, purge, truncate': 'clear --all',
  'dbsize, size': 'count [PREFIX]',
  'multi, exec, transaction': 'setr KEY VALUE [KEY VALUE]…',
  'subscribe, psubscribe, sub, monitor, kv watch': 'watch [PREFIX]',
  'ping, info, health, stats, top, alarm, endpoint, cluster, cluster-info': 'status',
  'member, nodes, servers, server list, server ls, cluster nodes': 'members',
  'member remove': 'server remove ID',
  drain: 'server drain ID',
  'select, use': '--namespace NAME COMMAND, or in the shell: use NAME',
  'ns, namespaces, buckets': 'namespace list',
  'create namespace, create ns, kv add': 'namespace create NAME',
  'delete namespace, delete ns': 'namespace delete NAME',
  'snapshot, save, bgsave, dump': 'backup FILE',
  'snapshot restore': 'restore FILE',
  'make-mirror, migrate': 'import-etcd ENDPOINTS',
  compaction: 'compact REVISION',
  'lease timetolive': 'lease ttl LEASE',
  config: 'settings',
  'auth, acl, role, user add': 'user grant NAME --read SCOPE',
  version: '--version',
});

/** Options of other programs → options that do the same, of which a command may have one. */
const OPTIONS = tableOf({
  '--endpoints, --endpoint, --url, --uri, -u, -s, --join': '--leader',
  '--host, --port, -p, --bind, --addr, --address': '--listen --leader',
  '--dir, --data, -d': '--data-dir',
  '--db, --bucket, --ns': '--namespace',
  '-w, --write-out, --json, --format': '--output',
  '--command-timeout, --dial-timeout, --request-timeout': '--timeout',
  '--cacert, --cert, --key, --tls': '--certs-dir',
  '--password, --pass, -a, --token': '--token-file',
  '--rev, --revision': '--at --from',
  '--from-key': '--start',
  '--prev-kv': '--previous',
  '--ex, --px, --expire, --expires': '--ttl --ttl-if-new',
  '--nx': '--if-absent',
  '-r, --recursive, --pattern': '--prefix',
  '--mode, --ordered, --causal, --type': '--kind',
  '-v': '--version',
});

/** Options of other programs that are an argument or a command here. */
const OTHERWISE = tableOf({
  '--prefix, --pattern': 'scan, count, clear, watch and export take the prefix as their argument',
  '--dev': 'a store for development is started with `kvs-server --dev`',
  '--count-only': 'use `count [PREFIX]`',
  '--scan': 'use `scan [PREFIX] --keys-only`',
  '--from-key, --start, --end': 'use `scan --start KEY`, or `clear --start KEY` to delete',
  '--all': 'use `scan` for all keys, or `clear --all` to delete them',
});

/** Each list has names of subcommands that mean the same. */
const SYNONYMS = [
  'list ls get show describe status',
  'delete remove rm del drop revoke',
  'create add new grant',
].map((names) => names.split(' '));

function tableOf(rows: Readonly<Record<string, string>>): ReadonlyMap<string, string> {
  return new Map(
    Object.entries(rows).flatMap(([all, own]) => all.split(', ').map((one) => [one, own] as const)),
  );
}

/** Returns the command line of `kvs-client` for the first two words, or else for the first one. */
export function commandFor(words: readonly string[]): string | undefined {
  const [first = '', second = ''] = words.map((word) => word.toLowerCase());
  return COMMANDS.get(`${first} ${second}`) ?? COMMANDS.get(first);
}

/** Returns the one of the subcommands `known` that means the same as the word. */
export function synonymOf(word: string, known: readonly string[]): string | undefined {
  return SYNONYMS.find((names) => names.includes(word))?.find((name) => known.includes(name));
}

/** Returns what to write in place of an option. `known`: the options of the command. */
export function adviceFor(option: string, known: readonly string[]): string | undefined {
  const own = OPTIONS.get(option)?.split(' ');
  const found = own?.find((name) => known.includes(name));
  return found === undefined ? OTHERWISE.get(option) : `use ${found}`;
}
