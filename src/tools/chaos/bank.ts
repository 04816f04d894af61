import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';

import { connect, type KvsClient, KvsError } from '../../client/index.js';
import { makeCertificates } from '../harness/certificates.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import type { NewCluster } from '../harness/temporary-clusters.js';
import { coverage } from './coverage.js';

const TELLERS = 4;
const ACCOUNTS_EACH = 25;
const ACCOUNTS = Array.from({ length: TELLERS * ACCOUNTS_EACH }, (_, at) => `account/${at}`);
const BALANCE = 1000;
/** Pause between two transfers of a teller, ms. */
const THINK_MS = 20;
const TIMEOUT_MS = 30_000;
const SETTLE_MS = 120_000;
/** Many processes delay each other's heartbeats. A killed server is replaced soon. */
const LEADER_OPTIONS = ['--down-after', '3s', '--lease', '2s', '--replace-after', '5s'];

export interface BankOptions {
  /** Size of each cluster. */
  readonly servers: readonly number[];
  /** Backups of each cluster. */
  readonly times: number;
}

/**
 * B1: backs up a bank with transfers across logs, while a server is killed and another joins. Then
 * restores each backup into another cluster. Throws unless each has the exact total, a higher
 * version than the bank ever had, and works with the bank's token.
 */
export async function backUpBanks(
  create: NewCluster,
  directory: string,
  { servers: sizes, times }: BankOptions,
  say: (line: string) => void,
): Promise<void> {
  coverage.expect('backup', 'restore');
  const certsDir = makeCertificates(join(directory, 'certs'));
  const target = create({ certsDir });
  await target.start(1);
  for (const servers of sizes) {
    const name = `bank-${servers}`;
    const files = Array.from({ length: times }, (_, at) => join(directory, `${name}-${at}.kvs`));
    const source = create({ certsDir, leaderOptions: LEADER_OPTIONS });
    await source.start(servers);
    await source.settled(servers, SETTLE_MS);
    const token = await openBank(source, name);
    const bank = new Bank(await connectAs(source, token), name);
    const restarts = await bank.during(() => backUp(source, files));
    await source.killAll();
    coverage.count(`transfer on ${servers} servers`, bank.transfers);
    for (const file of files) {
      await run(target, 'restore', file, '--existing', 'replace', '--with-users');
      await bank.check(await connectAs(target, token), file);
    }
    say(
      `${servers} servers: ${times} backups during ${bank.transfers} transfers, ` +
        `${restarts} started again; each restore has the total, and the old token works`,
    );
  }
}

/** Resolves to the token of the bank's user. */
async function openBank(cluster: LocalCluster, name: string): Promise<string> {
  const root = await connect({ ...cluster.clientOptions, timeoutMs: TIMEOUT_MS });
  try {
    await root.admin.namespaces.create(name);
    await root.namespace(name).setr(ACCOUNTS.map((key) => ({ key, value: String(BALANCE) })));
    await root.admin.users.grant(name, { namespace: name, read: true, write: true });
    return await root.admin.tokens.create(name);
  } finally {
    await root.close();
  }
}

function connectAs(cluster: LocalCluster, token: string): Promise<KvsClient> {
  return connect({ ...cluster.clientOptions, token, timeoutMs: TIMEOUT_MS });
}

/** Resolves to what the command has written to standard error. */
async function run(cluster: LocalCluster, ...args: string[]): Promise<string> {
  const { code, stderr } = await cluster.client([...args, '--timeout', `${TIMEOUT_MS}ms`]);
  if (code !== 0) throw new Error(`B1: ${args.join(' ')} has failed: ${stderr}`);
  coverage.count(args[0]!);
  return stderr;
}

/** Resolves to the number of backups that had to start again. */
async function backUp(cluster: LocalCluster, files: readonly string[]): Promise<number> {
  let [restarts, lastMs] = [0, 0];
  for (const [at, file] of files.entries()) {
    const startMs = performance.now();
    const backup = run(cluster, 'backup', file);
    const faults = async (): Promise<void> => {
      if (at === Math.floor(files.length / 4)) {
        // The start of the program takes the first half of the time.
        await sleep(lastMs * (0.5 + Math.random() / 2));
        await cluster.servers[Math.floor(Math.random() * cluster.servers.length)]!.kill();
        coverage.count('fault kill');
      }
      if (at === Math.floor(files.length / 2)) {
        await cluster.addServer();
        coverage.count('fault join');
      }
    };
    const [notes] = await Promise.all([backup, faults()]);
    if (notes.includes('starting again')) restarts += 1;
    lastMs = performance.now() - startMs;
  }
  return restarts;
}

class Bank {
  transfers = 0;
  private version = 0;
  private isOpen = true;

  constructor(
    private readonly client: KvsClient,
    private readonly name: string,
  ) {}

  /** Makes transfers until `work` has ended, and closes the client. */
  async during<T>(work: () => Promise<T>): Promise<T> {
    const tellers = Promise.all(Array.from({ length: TELLERS }, (_, at) => this.serve(at)));
    const working = work().finally(() => (this.isOpen = false));
    const [result] = await Promise.all([working, tellers]).finally(() => this.client.close());
    return result;
  }

  /** Checks a restored bank, and closes the client. */
  async check(client: KvsClient, file: string): Promise<void> {
    const accounts = client.namespace(this.name).getr(ACCOUNTS);
    const found = await accounts.finally(() => client.close());
    const total = found.reduce((sum, account) => sum + Number(account?.value), 0);
    if (total !== ACCOUNTS.length * BALANCE) throw new Error(`B1: ${file} has a total of ${total}`);
    if (found.every((account) => account!.version > this.version)) return;
    throw new Error(`B1: ${file} is restored with versions that the bank had given out`);
  }

  private async serve(teller: number): Promise<void> {
    const space = this.client.namespace(this.name);
    for (let turn = 0; this.isOpen; turn += 1) {
      const keys = [turn, turn + 7].map(
        (at) => ACCOUNTS[teller * ACCOUNTS_EACH + (at % ACCOUNTS_EACH)]!,
      );
      const amount = 1 + (turn % 50);
      try {
        const found = await Promise.all(keys.map((key) => space.get(key)));
        const writes = found.map((account, at) => {
          const value = String(Number(account!.value) + (at === 0 ? -amount : amount));
          return { key: keys[at]!, value, ifVersion: account!.version };
        });
        const { version } = await space.setr(writes);
        this.version = Math.max(this.version, version);
        this.transfers += 1;
      } catch (error) {
        // A transaction is aborted if one of its logs is unavailable for long.
        if (!(error instanceof KvsError && error.retryable)) throw error;
      }
      await sleep(THINK_MS);
    }
  }
}
