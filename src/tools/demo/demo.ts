import { strict as assert } from 'node:assert';
import { relative } from 'node:path';
import process from 'node:process';

import type { KvsClient } from '../../client/index.js';
import { MemberState, type View } from '../../core/view/view.js';
import { internals } from '../../client/internal.js';
import type { GetStatusResponse, MemberStatus } from '../../wire/gen/kvs/v1/leader.js';
import { changeLine } from '../../cli/client/view-change.js';
import { checkExport, checkGets, checkSome, expectedRecords, type Records } from './data.js';
import { type Daemon, type LocalCluster, waitFor } from '../harness/local-cluster.js';
import { Exit } from '../../cli/exit-code.js';
import { count } from '../../cli/output.js';
import { Progress } from '../../cli/client/progress.js';
import { say, type Stage, title, WAIT_MS } from './stage.js';

const PREFIX = 'navaid/';
/** Number of servers at the start, and of the copies of each record. */
const SERVERS = 3;
const READS_WHILE_MOVING = 64;
/** Most records that a join may copy, as a multiple of those that the new server needs. */
const MOST_COPIED = 1.2;
/** The transaction pays the first of these accounts whose primary is not that of `alice`. */
const PAYEES = ['erin', 'bob', 'carol', 'dave', 'frank', 'grace', 'heidi', 'ivan', 'judy'];

/** The effect of one view change. */
interface Moved {
  /** Number of new bucket copies. */
  readonly replicas: number;
  readonly records: number;
  /** Fewest new bucket copies that any plan would need. */
  readonly least: number;
  /** Number of correct reads meanwhile. */
  readonly reads: number;
}

/** The steps of the demonstration. Each throws if its claim is not true. */
export class Demo {
  private imported: Records = new Map();
  /** Number of records in the cluster. */
  private records = 0;
  private readonly cluster: LocalCluster;

  /** `sharded`: a second cluster, with the placement policy `shards`. */
  constructor(
    private readonly stage: Stage,
    private readonly sharded: Stage,
    private readonly connect: (leader: string) => Promise<KvsClient>,
    private readonly dataFile: string,
  ) {
    this.cluster = stage.cluster;
  }

  async run(): Promise<void> {
    title(`1. Start a view leader and ${SERVERS} servers`);
    await this.stage.start(SERVERS);
    const client = await this.connect(this.cluster.leaderAddress);
    try {
      await this.load();
      await this.join(client);
      const primary = await this.primaryOf(client, 'alice');
      const payee = await this.transfer(client, primary);
      await this.crash(client, primary, payee);
      await this.lock(client);
      await this.gossip();
    } finally {
      await client.close();
    }
    await this.reshard();
  }

  private async load(): Promise<void> {
    title('2. Store a value, and the radio navigation aids of the world');
    await this.stage.command('set alice 100');
    assert.equal(await this.stage.command('get alice'), '100');
    this.imported = await expectedRecords(this.dataFile, PREFIX);
    await this.import(this.stage);
    this.records = this.imported.size + 1;
    await this.waitForCopies();
    await this.members();
    say(
      'One server is the primary of all buckets: the three hold the same data, so they share one',
    );
    say('log, in which writes are cheapest. They divide that role when its CPU is saturated.');
  }

  private async import(stage: Stage): Promise<void> {
    const file = relative(process.cwd(), this.dataFile);
    const text = await stage.command(`import ${file} --prefix ${PREFIX}`);
    assert.match(text, new RegExp(`^imported ${count(this.imported.size)} records`));
  }

  private async join(client: KvsClient): Promise<void> {
    title('3. Add a server: it takes its share while the cluster serves');
    const before = await this.newestView(client);
    say(
      `The cluster is in epoch ${before.epoch}. Its placement policy is ring: consistent hashing.`,
    );
    const joiner = await this.stage.addServer();
    const moved = await this.follow(client, before, (status) => settled(status, SERVERS + 1));
    const copies = SERVERS * before.rows.length;
    const least = copies / (SERVERS + 1);
    if (moved.replicas !== least || moved.least !== least) {
      throw new Error(`V4: the join had to move ${least} bucket copies`);
    }
    const { records: held } = memberOf(await this.waitForCopies(), joiner);
    if (moved.records > MOST_COPIED * held) {
      throw new Error(`M1: the join copied ${moved.records} records, and needed ${held}`);
    }
    await this.stage.command(`rebalance wait --servers ${SERVERS + 1}`);
    say(`${count(least)} of ${count(copies)} bucket copies moved, which is the least possible.`);
    say(`${count(moved.reads)} reads meanwhile were all correct.`);
    await this.members();
  }

  /** Moves an amount from `alice` to an account on another server, and returns that account. */
  private async transfer(client: KvsClient, from: Daemon): Promise<string> {
    title('4. Write keys on two servers in one transaction');
    const primaries = await Promise.all(PAYEES.map((key) => this.primaryOf(client, key)));
    const at = primaries.findIndex((primary) => primary !== from);
    const [payee, to] = [PAYEES[at], primaries[at]];
    assert(payee !== undefined && to !== undefined, 'all accounts have the same primary');
    const [first, second] = [from, to].map((server) => this.stage.nameOf(server));
    say(`The primary of alice is ${first}, and that of ${payee} is ${second}.`);
    const ifUnchanged = `--if alice=${(await client.get('alice'))?.version}`;
    const text = await this.stage.command(`setr alice 70 ${payee} 30 ${ifUnchanged}`);
    assert.match(text, / by two-phase commit between /);
    this.records++;
    say('That version of alice is now outdated, so the next transaction writes neither key.');
    await this.stage.command(`setr alice 0 ${payee} 100 ${ifUnchanged}`, Exit.NotMet);
    await this.balances(payee);
    return payee;
  }

  private async crash(client: KvsClient, victim: Daemon, payee: string): Promise<void> {
    const before = await this.newestView(client);
    title(`5. Kill ${this.stage.nameOf(victim)}: nothing is lost`);
    say(`$ kill -9 ${victim.pid}`);
    await victim.kill();
    await this.balances(payee);
    await this.readBack(client);
    const ordinal = this.stage.numberOf(victim);
    const remove = `server remove ${ordinal}`;
    assert(
      (await this.stage.command('status')).includes(remove),
      `status does not advise ${remove}`,
    );
    await this.stage.command(remove);
    const moved = await this.follow(client, before, (status) => settled(status, SERVERS));
    const lost = before.rows.filter(({ target }) => target.includes(ordinal)).length;
    if (moved.replicas !== lost) throw new Error(`V5: the repair had to make ${lost} copies`);
    say(`The other servers rebuilt its ${count(lost)} bucket copies.`);
    await this.members();
    await this.readBack(client);
  }

  private async lock(client: KvsClient): Promise<void> {
    title('6. Take a lock');
    const line = 'lock report --wait 1s -- printenv KVS_LOCK_TOKEN';
    const held = await client.lock('report');
    say(`Another client holds the lock "report", with the fencing token ${held.token}.`);
    await this.stage.command(line, Exit.Unavailable);
    await held.release();
    say('It has released the lock. The next holder gets a higher token.');
    assert(Number(await this.stage.command(line.replace(' --wait 1s', ''))) > held.token);
  }

  private async gossip(): Promise<void> {
    title('7. Write one causal key at two servers: gossip makes all replicas converge');
    const { stage } = this;
    await stage.command('namespace create carts --kind causal');
    const running = this.cluster.servers.filter(({ alive }) => alive);
    const at = running.map(({ listen }) => `--server ${listen} -n carts`);
    await stage.command(`${at[0]} set anna apples`);
    await stage.command(`${at[1]} set anna pears`);
    say('Each server has answered alone. The write with the later clock wins everywhere.');
    for (const line of at.map((options) => `${options} get anna`)) {
      await waitFor('gossip', WAIT_MS, async () => (await stage.quietly(line)) === 'pears');
      say(`$ kvs-client ${line}\npears`);
    }
  }

  private async reshard(): Promise<void> {
    title('8. A second cluster, with the placement policy shards: split one shard into two');
    const { sharded } = this;
    await sharded.start(4);
    await this.import(sharded);
    await sharded.command('shards reshard 2');
    await sharded.cluster.settled(4);
    assert.match(await sharded.command('shards list'), /^ +1 +2 .*\n +2 +2 /m);
    await checkExport(sharded.cluster, PREFIX, this.imported);
    say(`All ${count(this.imported.size)} records read back byte for byte.`);
    await sharded.stop();
  }

  private async balances(payee: string): Promise<void> {
    const text = await this.stage.command(`getr alice ${payee}`);
    assert.match(text, new RegExp(`^alice 70 (\\d+)\\n${payee} 30 \\1$`));
  }

  /** Prints the table of servers once its column RECORDS has all copies. */
  private async members(): Promise<void> {
    const copies = SERVERS * this.records;
    let text = '';
    await waitFor(`${copies} copies in the table of members`, WAIT_MS, async () => {
      text = await this.stage.quietly('members');
      const [head = [], ...rows] = text.split('\n').map((line) => line.trim().split(/ {2,}/));
      const held = rows.map((row) => Number(row[head.indexOf('RECORDS')]) || 0);
      return held.reduce((sum, records) => sum + records, 0) === copies;
    });
    say(`$ kvs-client members\n${text}`);
    say(
      `RECORDS adds up to ${count(copies)}: ${SERVERS} copies of ${count(this.records)} records.`,
    );
  }

  /** Reads every record through `kvs-client export` and through the library. */
  private async readBack(client: KvsClient): Promise<void> {
    await checkExport(this.cluster, PREFIX, this.imported);
    await checkGets(client, this.imported);
    say(`All ${count(this.imported.size)} imported records read back byte for byte.`);
  }

  private async primaryOf(client: KvsClient, key: string): Promise<Daemon> {
    const { primary } = await client.admin.locate(key);
    const server = this.cluster.servers.find(({ listen }) => listen === primary);
    assert(server !== undefined, `${key} has no primary`);
    return server;
  }

  /** Shows the progress of a view change until it is over, and reads continuously. */
  private async follow(
    client: KvsClient,
    before: View,
    over: (status: GetStatusResponse) => boolean,
  ): Promise<Moved> {
    const progress = new Progress(process.stderr, '  ');
    const keys = [...this.imported.keys()];
    let [reads, moved, least] = [0, 0, 0];
    await this.cluster.waitForStatus('the end of the view change', WAIT_MS, async (status) => {
      const change = status.viewChange;
      // Until this change begins, the status has the figures of the one before.
      if (change !== undefined && change.number > before.epoch) {
        if (change.phase !== 'idle' && process.stderr.isTTY)
          progress.update(() => changeLine(change));
        moved = Math.max(moved, change.recordsMoved);
        least = Math.max(least, change.replicasLeast);
      }
      const start = (reads * 31) % Math.max(1, keys.length - READS_WHILE_MOVING);
      await checkSome(client, keys.slice(start, start + READS_WHILE_MOVING), this.imported);
      reads += READS_WHILE_MOVING;
      return over(status);
    });
    progress.end();
    const after = await this.newestView(client);
    return { replicas: newReplicas(before, after), records: moved, least, reads };
  }

  /** Returns the view leader's view. The client may receive it later than a status. */
  private async newestView(client: KvsClient): Promise<View> {
    await this.cluster.waitForStatus('the view at the client', WAIT_MS, async ({ epoch }) => {
      return (await internals(client).view()).epoch >= epoch;
    });
    return internals(client).view();
  }

  /** Waits until every record has the required number of copies, as the servers count them. */
  private waitForCopies(): Promise<GetStatusResponse> {
    const { records } = this;
    return this.cluster.waitForStatus(`${records} records in all copies`, WAIT_MS, (status) => {
      const copies = upMembers(status).reduce((sum, member) => sum + member.records, 0);
      return status.records === records && copies === SERVERS * records;
    });
  }
}

function settled(status: GetStatusResponse, servers: number): boolean {
  const idle = status.viewChange === undefined || status.viewChange.phase === 'idle';
  return (
    idle &&
    upMembers(status).length === servers &&
    status.members.every(({ member, buckets }) => {
      return buckets > 0 === (member?.state === MemberState.Up);
    })
  );
}

function upMembers(status: GetStatusResponse): MemberStatus[] {
  return status.members.filter(({ member }) => member?.state === MemberState.Up);
}

function memberOf({ members }: GetStatusResponse, server: Daemon): MemberStatus {
  const found = members.find(({ member }) => member?.id === server.lastPorts?.id);
  assert(found !== undefined, `the view does not have ${server.name}`);
  return found;
}

/** Counts the copies that are new in the second view. A slow server is no replica, but has one. */
function newReplicas(before: View, after: View): number {
  return after.rows.reduce((sum, { target }, bucket) => {
    const old = before.rows[bucket]?.target ?? [];
    return sum + target.filter((ordinal) => !old.includes(ordinal)).length;
  }, 0);
}
