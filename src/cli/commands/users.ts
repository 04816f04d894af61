import { createHash } from 'node:crypto';

import { type Command, Option } from 'commander';

import { commandText } from '../../core/common/advice.js';
import type { Permission, User } from '../../client/index.js';
import { DEFAULT_NAMESPACE } from '../../core/view/namespace.js';
import { tokenIdOf } from '../../core/view/access.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';
import { checkWritable, refuseExisting, writeFiles } from '../files/whole-files.js';
import { parseDuration } from '../options.js';
import { bytesField, printable } from '../output.js';
import type { Session } from '../client/session.js';

interface CreateOptions {
  /** In ms. */
  readonly expires?: number;
  readonly file?: string;
}

interface ScopeOptions {
  readonly read?: readonly string[];
  readonly write?: readonly string[];
  readonly admin?: boolean;
  readonly allKeys?: boolean;
}

const SCOPES =
  '\nA scope is NAMESPACE or NAMESPACE/PREFIX; in the namespace default /PREFIX,' +
  '\nor / with --all-keys.';

/** Options that name permissions. `verb`: what the command does with them. */
function rightOptions(verb: string): Option[] {
  const admin = new Option('--admin', `${verb} everything, such as commands for the cluster`);
  return [
    new Option('--read <scope...>', `${verb} reading of these keys`),
    new Option('--write <scope...>', `${verb} writing of these keys, which includes no reading`),
    new Option('--all-keys', 'accept a scope whose prefix is empty, such as /'),
    admin.conflicts(['read', 'write']),
  ];
}

/** Adds `user` and `token`, which give clients permissions and bearer tokens. */
export function addUserCommands(program: Command, session: Session): void {
  const user = program.command('user').description('permissions of clients');
  const grant = user
    .command('grant')
    .description('permit a client to read or write keys, or to do everything')
    .argument('<name>', 'name of its certificate or token')
    .addHelpText('after', `${SCOPES}\n\nExample:\n  $ kvs-client user grant shop --read carts`)
    .action((name: string, options: ScopeOptions) => change(session, name, options, 'grant'));
  const revoke = user
    .command('revoke')
    .description('revoke permissions, or remove a user')
    .argument('<name>')
    .addOption(
      new Option('--all', 'remove the user with all permissions and tokens').conflicts([
        'read',
        'write',
        'admin',
      ]),
    )
    .addHelpText('after', `${SCOPES}\n\nExample:\n  $ kvs-client user revoke shop --read carts`)
    .action((name: string, options: ScopeOptions & { all?: boolean }) =>
      options.all === true ? remove(session, name) : change(session, name, options, 'revoke'),
    );
  for (const option of rightOptions('permit')) grant.addOption(option);
  for (const option of rightOptions('end')) revoke.addOption(option);
  user
    .command('bind')
    .description("serve a client's requests to etcd's API from another namespace than etcd")
    .argument('<name>', 'name of its certificate or token')
    .argument('<namespace>', 'an ordered namespace, for which it needs permissions, too')
    .addHelpText('after', '\nExample:\n  $ kvs-client user bind kube-a cluster-a')
    .action((name: string, namespace: string) => bind(session, name, namespace));
  user
    .command('unbind')
    .description("serve a client's requests to etcd's API from the namespace etcd again")
    .argument('<name>')
    .addHelpText('after', '\nExample:\n  $ kvs-client user unbind kube-a')
    .action((name: string) => bind(session, name, null));
  user
    .command('list')
    .description('list the clients that have permissions or tokens')
    .action(() => list(session));
  addTokenCommands(program, session);
}

function addTokenCommands(program: Command, session: Session): void {
  const token = program
    .command('token')
    .description('bearer tokens, for clients without a certificate');
  token
    .command('create')
    .description('create a token and print it; other tokens of the user stay valid')
    .argument('<name>', 'name of the user, who gets permissions with `user grant`')
    .option('--expires <duration>', 'time until it expires; default: never', parseDuration)
    .option('--file <file>', 'write it to a new file that only you can read, not to the output')
    .addHelpText(
      'after',
      '\nExample:\n  $ kvs-client token create shop --expires 30d --file shop.token',
    )
    .action((name: string, options: CreateOptions) => create(session, name, options));
  token
    .command('list')
    .description('list the tokens with their ids')
    .action(() => listTokens(session));
  token
    .command('revoke')
    .description('revoke all tokens of a user, or one of them, at once')
    .argument('<name>')
    .option('--id <id>', 'revoke only this token; `token list` shows the ids')
    .addHelpText('after', '\nExample:\n  $ kvs-client token revoke shop')
    .action((name: string, options: { id?: string }) => revokeToken(session, name, options));
}

/** Grants or revokes one permission after the other, then prints what the user has. */
async function change(
  session: Session,
  name: string,
  options: ScopeOptions,
  method: 'grant' | 'revoke',
): Promise<void> {
  const permissions = permissionsOf(options);
  if (permissions.length === 0) {
    throw CommandError.usage(
      'no permission is named',
      'add --read SCOPE, --write SCOPE or --admin',
    );
  }
  const client = await session.connect();
  for (const [done, permission] of permissions.entries()) {
    try {
      await client.admin.users[method](name, permission);
    } catch (error) {
      if (done === 0) throw error;
      const { code, message } = failureOf(error);
      const hint = `the first ${done} of ${permissions.length} permissions were changed`;
      throw new CommandError(code, message, hint, Exit.Unknown);
    }
  }
  const users = await client.admin.users.list().catch((error: unknown) => {
    session.output.note(
      `the permissions were changed, but reading them back failed: ${failureOf(error).message}`,
    );
    return null;
  });
  if (users === null) return;
  const fields = fieldsOf(users.find((user) => user.name === name) ?? { ...NOTHING, name });
  await session.output.result(fields, `${name}: ${grantsText(fields)}`);
}

async function bind(session: Session, name: string, bound: string | null): Promise<void> {
  const {
    admin: { users },
  } = await session.connect();
  const { epoch } = await (bound === null ? users.unbind(name) : users.bind(name, bound));
  const text = bound === null ? `${name} is not bound` : `${name} is bound to ${bound}`;
  await session.output.result({ name, bound, epoch }, text);
}

async function remove(session: Session, name: string): Promise<void> {
  const client = await session.connect();
  const { epoch } = await client.admin.users.remove(name);
  await session.output.result({ name, deleted: true, epoch }, `${name} removed`);
}

async function create(
  session: Session,
  name: string,
  { expires: ttlMs, file: path }: CreateOptions,
): Promise<void> {
  // Checked first, because the token is shown only once.
  if (path !== undefined) {
    refuseExisting(path);
    checkWritable(path);
  }
  const client = await session.connect();
  const token = await client.admin.tokens.create(name, ttlMs === undefined ? {} : { ttlMs });
  const id = tokenIdOf(createHash('sha256').update(token).digest('hex'));
  if (path !== undefined) {
    try {
      refuseExisting(path);
      writeFiles({ path, text: `${token}\n` });
    } catch (error) {
      const { code, message } = failureOf(error);
      const hint = `the token ${id} was created but not saved; revoke it with \`token revoke\``;
      throw new CommandError(code, message, hint, Exit.Unknown);
    }
    await session.output.result({ name, id, file: path }, `wrote ${path}`);
    return;
  }
  await session.output.result({ name, id, token }, token);
  session.output.note(`keep this token: it is not shown again; its id is ${id}`);
}

async function revokeToken(session: Session, name: string, { id }: { id?: string }): Promise<void> {
  const only = id === undefined ? {} : { id };
  const client = await session.connect();
  const { epoch } = await client.admin.tokens.revoke(name, only);
  const text = `${id === undefined ? 'all tokens' : `token ${id}`} of ${name} revoked`;
  await session.output.result({ name, ...only, revoked: true, epoch }, text);
  session.output.note(
    `${name} keeps its permissions; ` +
      `${commandText('kvs-client user revoke', name, '--all')} removes them`,
  );
}

async function list(session: Session): Promise<void> {
  const client = await session.connect();
  const { output } = session;
  const users = (await client.admin.users.list()).map(fieldsOf);
  const rows = users.map((user) => {
    return [user.name, user.kind, grantsText(user), user.expires ?? '-', user.bound ?? '-'];
  });
  const head = ['NAME', 'KIND', 'GRANTS', 'EXPIRES', 'BOUND'];
  await output.list(users, output.table(head, rows, ['EXPIRES']));
}

async function listTokens(session: Session): Promise<void> {
  const client = await session.connect();
  const { output } = session;
  const tokens = (await client.admin.users.list()).flatMap(({ name, tokens: own }) =>
    own.map(({ id, expiresMs }) => ({ name, id, expires: expiryOf(expiresMs) })),
  );
  const rows = tokens.map(({ name, id, expires }) => [name, id, expires ?? '-']);
  await output.list(tokens, output.table(['NAME', 'ID', 'EXPIRES'], rows));
}

function expiryOf(expiresMs: number): string | null {
  return expiresMs === 0 ? null : new Date(expiresMs).toISOString();
}

/** Returns one permission for each scope, with both rights if both are named. */
function permissionsOf(options: ScopeOptions): Permission[] {
  const { read = [], write = [], admin = false, allKeys = false } = options;
  if (admin) return [{ admin }];
  return Array.from(new Set([...read, ...write]), (scope) => {
    return {
      ...parseScope(scope, allKeys),
      read: read.includes(scope),
      write: write.includes(scope),
    };
  });
}

/** Refuses an empty prefix, because `carts/$TENANT` has one if the variable is not set. */
function parseScope(scope: string, allKeys: boolean): Permission {
  const [namespace = '', ...rest] = scope.split('/');
  const prefix = rest.join('/');
  const forAll = 'for all keys of the default namespace, write "/" and add --all-keys';
  if (scope === '')
    throw CommandError.usage('a scope (the value of --read or --write) is empty', forAll);
  if (rest.length === 0 || prefix !== '' || allKeys) return { namespace, prefix };
  const hint = namespace === '' ? forAll : `for all its keys write ${namespace} without the /`;
  throw CommandError.usage(`the scope ${scope} has an empty prefix`, hint);
}

const NOTHING = { admin: false, grants: [], tokens: [] };

type UserFields = {
  readonly name: string;
  readonly kind: 'certificate' | 'token';
  readonly grants: readonly Readonly<Record<string, string>>[];
  /** When its last token expires, ISO 8601; null: never. */
  readonly expires: string | null;
  /** Absent if it is bound to no namespace. */
  readonly bound?: string;
};

function fieldsOf({ name, admin, grants, tokens, bound }: User): UserFields {
  const ends = tokens.map(({ expiresMs }) => expiresMs);
  const scopes = grants.flatMap(({ namespace: space, prefix, read, write }) => {
    const namespace = space === DEFAULT_NAMESPACE.name ? '' : space;
    const isWhole = prefix.length === 0 && namespace !== '';
    const start = Buffer.from(isWhole ? namespace : `${namespace}/`);
    const scope = bytesField('scope', Buffer.concat([start, prefix]));
    const rights = [...(read ? ['read'] : []), ...(write ? ['write'] : [])];
    return rights.map((right) => ({ right, ...scope }));
  });
  return {
    name,
    kind: tokens.length > 0 ? 'token' : 'certificate',
    grants: [...(admin ? [{ right: 'admin' }] : []), ...scopes],
    expires: ends.includes(0) ? null : expiryOf(Math.max(0, ...ends)),
    ...(bound !== undefined && { bound }),
  };
}

function grantsText({ grants }: UserFields): string {
  const texts = grants.map(({ right = '', scope, scope_base64: bytes }) => {
    const name = scope ?? (bytes === undefined ? '' : Buffer.from(bytes, 'base64'));
    return `${right} ${printable(name)}`.trimEnd();
  });
  return texts.join(', ') || 'no permissions';
}
