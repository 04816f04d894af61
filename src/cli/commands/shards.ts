import type { Command } from 'commander';

import { LIMITS } from '../../core/common/limits.js';
import type { Shard } from '../../client/index.js';
import { showPreview } from './rebalance.js';
import { CommandError, Exit } from '../exit-code.js';
import { wholeNumber } from '../options.js';
import { count, countText, plural } from '../output.js';
import { serverNamed } from '../client/server-ids.js';
import type { Session } from '../client/session.js';

/** Adds `shards`, for clusters with that placement policy. */
export function addShardCommands(program: Command, session: Session): void {
  const shards = program
    .command('shards')
    .description('show and change shards, in clusters with the policy `shards`');
  const number = wholeNumber(1, LIMITS.servers);
  shards
    .command('list')
    .description('list the shards with their servers and numbers of keys')
    .action(() => list(session));
  shards
    .command('members')
    .description('list the servers of a shard')
    .argument('<shard>', 'number of the shard', number)
    .action((shard: number) => members(session, shard));
  shards
    .command('of')
    .description('print the shard of a server')
    .argument('<server>', 'number, id or address, as `members -o wide` shows them')
    .action((id: string) => shardOf(session, id));
  shards
    .command('keys')
    .description('print the number of keys in a shard')
    .argument('<shard>', 'number of the shard', number)
    .action((shard: number) => keys(session, shard));
  shards
    .command('add-member')
    .description('add a server to a shard; it receives a copy of its data')
    .argument('<shard>', 'number of the shard', number)
    .argument('<server>', 'number, id or address, as `members -o wide` shows them')
    .action((shard: number, id: string) => addMember(session, shard, id));
  shards
    .command('reshard')
    .description('change the number of shards; each gets as many servers as a write needs copies')
    .argument('<count>', 'the new number of shards', number)
    .option('--dry-run', 'only show what would move')
    .addHelpText('after', '\nExample:\n  $ kvs-client shards reshard 2 --dry-run')
    .action((shardCount: number, options: { dryRun?: boolean }) =>
      reshard(session, shardCount, options.dryRun === true),
    );
  shards
    .command('remove')
    .description('drain all servers of a shard; its data moves to the other shards')
    .argument('<shard>', 'number of the shard', number)
    .action((shard: number) => remove(session, shard));
}

async function list(session: Session): Promise<void> {
  const client = await session.connect();
  const all = await client.admin.shards.list();
  const { output } = session;
  const cells = all.map((one) => [
    String(one.shard),
    count(one.members.length),
    count(one.members.filter(({ isInSync }) => isInSync).length),
    countText(one.records, one.uncounted),
    one.members.map(({ ordinal }) => ordinal).join(' '),
  ]);
  const head = ['SHARD', 'SERVERS', 'IN SYNC', 'KEYS', 'MEMBERS'];
  await output.list(all.map(fieldsOf), output.table(head, cells));
}

async function members(session: Session, shard: number): Promise<void> {
  const one = await shardNumbered(session, shard);
  const cells = one.members.map((member) => {
    const { ordinal, id, address, state, records } = member;
    return [String(ordinal), id, address, stateOf(member), state === 'up' ? count(records) : '-'];
  });
  await session.output.result(
    fieldsOf(one),
    session.output.table(['SERVER', 'ID', 'ADDRESS', 'STATE', 'KEYS'], cells, ['ID']),
  );
}

async function keys(session: Session, shard: number): Promise<void> {
  const one = await shardNumbered(session, shard);
  return session.output.result(fieldsOf(one), countText(one.records, one.uncounted));
}

async function shardOf(session: Session, name: string): Promise<void> {
  const { id, server, who } = await serverNamed(session, name);
  const client = await session.connect();
  const all = await client.admin.shards.list();
  const found = all.find((one) => one.members.some((member) => member.id === id));
  if (found === undefined) {
    const what = `${who} belongs to no shard`;
    throw new CommandError('NOT_FOUND', what, 'see `kvs-client shards list`', Exit.NotFound);
  }
  await session.output.result({ server, id, shard: found.shard }, String(found.shard));
}

async function addMember(session: Session, shard: number, name: string): Promise<void> {
  const { id, server, who } = await serverNamed(session, name);
  const client = await session.connect();
  const { epoch } = await client.admin.shards.addServer(shard, id);
  await session.output.result(
    { shard, server, id, epoch },
    `${who} joins shard ${shard}, epoch ${epoch}`,
  );
}

async function reshard(session: Session, shards: number, dryRun: boolean): Promise<void> {
  const client = await session.connect();
  const { epoch, preview } = await client.admin.shards.resize(shards, { dryRun });
  if (preview !== undefined) {
    await showPreview(session, preview);
    return;
  }
  const said = `resharding to ${plural(shards, 'shard')}, epoch ${epoch}`;
  await session.output.result({ shards, epoch }, `${said}; see kvs-client rebalance status`);
}

async function remove(session: Session, shard: number): Promise<void> {
  const client = await session.connect();
  const { epoch } = await client.admin.shards.remove(shard);
  const said = `shard ${shard} is being removed: its servers are draining, epoch ${epoch}`;
  await session.output.result({ shard, epoch }, `${said}; see kvs-client rebalance status`);
}

async function shardNumbered(session: Session, shard: number): Promise<Shard> {
  const client = await session.connect();
  const all = await client.admin.shards.list();
  const found = all.find((one) => one.shard === shard);
  if (found === undefined) {
    const what = `there is no shard ${shard}; the number of shards is ${all.length}`;
    throw new CommandError('NOT_FOUND', what, 'see `kvs-client shards list`', Exit.NotFound);
  }
  return found;
}

function fieldsOf(one: Shard): Record<string, unknown> {
  return {
    shard: one.shard,
    members: one.members.map((member) => {
      const { ordinal: server, id, address, state, records } = member;
      return { server, id, address, state: stateOf(member), keys: state === 'up' ? records : null };
    }),
    keys: one.uncounted === 0 ? one.records : null,
    at_rest: one.members.every(({ isInSync }) => isInSync),
  };
}

function stateOf({ state, isInSync }: Shard['members'][number]): string {
  if (state !== 'up') return state;
  return isInSync ? 'in sync' : 'moving';
}
