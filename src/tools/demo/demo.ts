import { strict as assert } from 'node:assert';
import { relative } from 'node:path';
import process from 'node:process';

import type { KvsClient } from '../../client/index.js';
import { MemberState, type View } from '../../core/view/view.js';
import { internals } from '../../client/internal.js';
import type { GetStatusResponse } from '../../wire/gen/kvs/v1/leader.js';
import { changeLine } from '../../cli/view-change.js';
import { checkExport, checkGets, checkSome, expectedRecords, type Records } from './data.js';
import type { Daemon, LocalCluster } from '../harness/local-cluster.js';
import { count, plural, table } from '../../cli/output.js';
import { Progress } from '../../cli/progress.js';

const PREFIX = 'navaid/';
const SERVERS = 3;
const WAIT_MS = 60_000;
const READS_WHILE_MOVING = 64;
/** Most records that a join may copy, as a multiple of those that the new server needs. */
const MOST_COPIED = 1.2;

/** The effect of one view change. */
interface Moved {
  readonly replicas: number;
  readonly records: number;
  readonly least: number;
  readonly seconds: number;
  /** Number of correct reads meanwhile. */
  readonly reads: number;
}

/** The steps of the demonstration. Each throws if its claim is not true. */
export class Demo {
  private readonly startMs = performance.now();
  private readonly epochs: View[] = [];
  private expected: Records = new Map();

  constructor(
    private readonly cluster: LocalCluster,
    private readonly connect: (leader: string) => Promise<KvsClient>,
    private readonly dataFile: string,
  ) {}

  async run(): Promise<void> {
    const { cluster } = this;
    title(`A view leader and ${SERVERS} servers, each a process with a data directory`);
    await cluster.start(SERVERS);
    await cluster.waitForStatus('the first view', WAIT_MS, (status) => settled(status, SERVERS));
    say(
      cluster.daemons.map(({ name, pid, listen }) => `${name}: pid ${pid}, ${listen}`).join('\n'),
    );
    const client = await this.connect(cluster.leaderAddress);
    internals(client).watchView((view) => this.epochs.push(view));
    try {
      await this.load();
      const joined = await this.join(client);
      const replaced = await this.crash(client);
      await this.talk();
      await this.summary(client, joined, replaced);
    } finally {
      await client.close();
    }
  }

  private async load(): Promise<void> {
    title('Real data: radio navigation aids of the world');
    const file = relative(process.cwd(), this.dataFile);
    this.expected = await expectedRecords(this.dataFile, PREFIX);
    await this.command(['import', file, '--prefix', PREFIX]);
    await this.waitForCopies(SERVERS);
    await this.command(['members']);
    say(spread(await this.cluster.status()));
  }

  private async join(client: KvsClient): Promise<Moved> {
    title('A fourth server joins: buckets move to it while the cluster serves');
    const before = await this.newestView(client);
    const joiner = await this.cluster.addServer();
    const moved = await this.follow(client, before, (status) => settled(status, SERVERS + 1));
    const least = (SERVERS * before.rows.length) / (SERVERS + 1);
    if (moved.replicas !== least || moved.least !== least) {
      throw new Error(`V4: the join had to move ${least} bucket copies`);
    }
    const status = await this.waitForCopies(SERVERS + 1);
    const { records: held } = status.members.find(({ member }) => member?.id === joiner.ports?.id)!;
    if (moved.records > MOST_COPIED * held) {
      throw new Error(`M1: the join copied ${moved.records} records, and needed ${held}`);
    }
    await this.command(['members']);
    say(spread(status));
    return moved;
  }

  private async crash(client: KvsClient): Promise<Moved> {
    const [victim] = this.cluster.servers;
    assert(victim !== undefined);
    title(`kill -9 of ${victim.name}: a new epoch without it, then new copies elsewhere`);
    const before = await this.newestView(client);
    await victim.kill();
    const down = await this.cluster.waitForStatus('the new epoch', WAIT_MS, (status) => {
      return status.epoch > before.epoch && stateOf(status, victim) === MemberState.Down;
    });
    say(`epoch ${before.epoch} → ${down.epoch}: ${down.reason}`);
    await this.command(['status']);
    await this.readBack(client, 'with one server dead');
    const moved = await this.follow(client, before, (status) => {
      return settled(status, SERVERS) && stateOf(status, victim) === MemberState.Replaced;
    });
    await this.waitForCopies(SERVERS);
    await this.command(['view']);
    await this.readBack(client, 'after the dead server was replaced');
    return moved;
  }

  /** Reads every record through the public interfaces and compares it byte by byte. */
  private async readBack(client: KvsClient, when: string): Promise<void> {
    await checkExport(this.cluster, PREFIX, this.expected);
    await checkGets(client, this.expected);
    say(
      `read back ${when}: ${count(this.expected.size)} records through kvs-client export and ` +
        'again through the library, every byte as in the file',
    );
  }

  private async talk(): Promise<void> {
    title('As a user: get, set, setr');
    await this.command(['set', 'greeting', 'hello']);
    assert.equal(await this.command(['get', 'greeting']), 'hello');
    const text = await this.command(['get', 'greeting', '-o', 'json']);
    const { version } = JSON.parse(text) as { version: string };
    const pairs = ['setr', 'alice', '90', 'bob', '110'];
    await this.command([...pairs, '--del', 'greeting', '--if', `greeting=${version}`]);
    assert.equal(await this.command(['get', 'alice']), '90');
    assert.equal(await this.command(['get', 'bob']), '110');
    await this.command(['get', 'greeting'], 3);
    say('A condition that is not met: nothing is written.');
    await this.command(['setr', 'alice', '0', 'bob', '0', '--if', `alice=${version}`], 4);
    assert.equal(await this.command(['get', 'alice']), '90');
    assert.equal(await this.command(['get', 'bob']), '110');
    await this.command(['locate', 'alice']);
    await this.command(['del', 'alice', 'bob']);
  }

  private async summary(client: KvsClient, joined: Moved, replaced: Moved): Promise<void> {
    const status = await this.waitForCopies(SERVERS);
    const copies = totalCopies(status);
    const seconds = (performance.now() - this.startMs) / 1000;
    const { epoch } = await this.newestView(client);
    title('Summary');
    say(history(this.epochs));
    const rows = [
      ['records', `${count(status.records)}, each read back and compared byte by byte`],
      ['copies', `${count(copies)} on ${plural(upServers(status), 'server')}`],
      ['epochs', `${epoch}`],
      ['moved by the join', movedLine(joined)],
      ['moved by the crash', movedLine(replaced)],
      ['seconds', seconds.toFixed(1)],
    ];
    say(table(['', ''], rows).trimStart());
  }

  /** Shows the progress of a view change until it is over, and reads continuously. */
  private async follow(
    client: KvsClient,
    before: View,
    over: (status: GetStatusResponse) => boolean,
  ): Promise<Moved> {
    const progress = new Progress(process.stderr, '  ');
    const keys = [...this.expected.keys()];
    let [reads, moved, least, elapsedMs] = [0, 0, 0, 0];
    await this.cluster.waitForStatus('the end of the view change', WAIT_MS, async (status) => {
      const change = status.viewChange;
      // Until this change begins, the status has the figures of the one before.
      if (change !== undefined && change.number > before.epoch) {
        if (change.phase !== 'idle') progress.update(() => changeLine(change));
        moved = Math.max(moved, change.recordsMoved);
        least = Math.max(least, change.replicasLeast);
        elapsedMs = Math.max(elapsedMs, change.elapsedMs);
      }
      const start = (reads * 31) % Math.max(1, keys.length - READS_WHILE_MOVING);
      await checkSome(client, keys.slice(start, start + READS_WHILE_MOVING), this.expected);
      reads += READS_WHILE_MOVING;
      return over(status);
    });
    progress.end();
    const after = await this.newestView(client);
    const replicas = newReplicas(before, after);
    const result = { replicas, records: moved, least, seconds: elapsedMs / 1000, reads };
    say(`moved: ${movedLine(result)}`);
    return result;
  }

  /** Returns the view leader's view. The client may receive it later than a status. */
  private async newestView(client: KvsClient): Promise<View> {
    await this.cluster.waitForStatus('the view at the client', WAIT_MS, async ({ epoch }) => {
      return (await internals(client).view()).epoch >= epoch;
    });
    return internals(client).view();
  }

  /** Waits until every record has the required number of copies, as the servers count them. */
  private waitForCopies(servers: number): Promise<GetStatusResponse> {
    const records = this.expected.size;
    return this.cluster.waitForStatus(`${records} records in all copies`, WAIT_MS, (status) => {
      const copies = records * Math.min(servers, status.replicaCount);
      return status.records === records && totalCopies(status) === copies;
    });
  }

  /** Runs `kvs-client`, prints the command, and returns its output as text. */
  private async command(args: readonly string[], expectedCode = 0): Promise<string> {
    say(`$ kvs-client ${args.map(quoted).join(' ')}`);
    const { code, stdout, stderr } = await this.cluster.client(args);
    const text = stdout.toString('utf8');
    for (const shown of [text, stderr]) if (shown !== '') say(shown.trimEnd());
    if (expectedCode !== 0) say(`(exit code ${code})`);
    assert.equal(
      code,
      expectedCode,
      `kvs-client ${args[0]} ended with exit code ${code}, not ${expectedCode}`,
    );
    return text;
  }
}

function settled(status: GetStatusResponse, servers: number): boolean {
  const idle = status.viewChange === undefined || status.viewChange.phase === 'idle';
  return (
    idle &&
    upServers(status) === servers &&
    status.members.every(({ member, buckets }) => {
      return buckets > 0 === (member?.state === MemberState.Up);
    })
  );
}

function upMembers(status: GetStatusResponse): GetStatusResponse['members'] {
  return status.members.filter(({ member }) => member?.state === MemberState.Up);
}

function upServers(status: GetStatusResponse): number {
  return upMembers(status).length;
}

function totalCopies(status: GetStatusResponse): number {
  return upMembers(status).reduce((sum, { records }) => sum + records, 0);
}

function stateOf(status: GetStatusResponse, daemon: Daemon): number | undefined {
  return status.members.find(({ member }) => member?.id === daemon.ports?.id)?.member?.state;
}

/** Counts the copies that are new in the second view. A slow server is no replica, but has one. */
function newReplicas(before: View, after: View): number {
  return after.rows.reduce((sum, { target }, bucket) => {
    const old = before.rows[bucket]?.target ?? [];
    return sum + target.filter((ordinal) => !old.includes(ordinal)).length;
  }, 0);
}

function spread(status: GetStatusResponse): string {
  const held = upMembers(status).map(({ records }) => records);
  const mean = totalCopies(status) / held.length;
  const most = Math.max(...held);
  return (
    `${count(status.records)} records, ${count(totalCopies(status))} copies; the fullest server ` +
    `holds ${((100 * most) / mean - 100).toFixed(1)} % more than the mean`
  );
}

function movedLine({ replicas, records, least, seconds, reads }: Moved): string {
  return (
    `${count(replicas)} bucket copies (least possible ${count(least)}), ` +
    `${plural(records, 'record')} in ${seconds.toFixed(1)} s; ` +
    `${count(reads)} reads meanwhile, all correct`
  );
}

/** Prints one line per epoch. Epochs that only moved buckets share one. */
function history(views: readonly View[]): string {
  const lines: string[] = [];
  let moves: number[] = [];
  const endMoves = (): void => {
    const [first] = moves;
    const span = moves.length > 1 ? `${first}–${moves.at(-1)}` : `${first}`;
    if (first !== undefined) lines.push(`epoch ${span}: buckets moved`);
    moves = [];
  };
  for (const [at, { epoch, reason, change }] of views.entries()) {
    const before = views[at - 1]?.change;
    const isSame = change.number === before?.number && change.phase === before.phase;
    if (isSame && change.replicasMoved > before.replicasMoved) moves.push(epoch);
    else {
      endMoves();
      lines.push(`epoch ${epoch}: ${reason}`);
    }
  }
  endMoves();
  return lines.join('\n');
}

function quoted(argument: string): string {
  return /^[\w./=:-]+$/.test(argument) ? argument : `'${argument}'`;
}

function title(text: string): void {
  say(`\n== ${text}`);
}

function say(text: string): void {
  process.stdout.write(`${text}\n`);
}
