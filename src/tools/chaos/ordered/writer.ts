// Writers of an ordered namespace, in a process of their own. Run by `watch.ts`.
import {
  type Action,
  connect,
  type KvsClient,
  KvsError,
  type OrderedNamespace,
} from '../../../client/index.js';
import { serveTasks } from '../../harness/client-process.js';
import { acknowledgement, type Hash, NO_HASH, prefixOf, PREFIXES, summed } from './digest.js';

export interface Task {
  readonly leader: string;
  readonly namespace: string;
  /** Numbers of the writers in this process. */
  readonly writers: readonly number[];
  /** Transactions of each writer that are acknowledged, or have an unknown outcome. */
  readonly transactions: number;
}

/** The outcomes of all transactions of a process. */
export interface Written {
  readonly acknowledged: number;
  /** Over `acknowledgement` of each. */
  readonly hash: Hash;
  readonly refused: number;
  /** Transactions that certainly did not take effect. */
  readonly failed: number;
  /** Names of transactions that may have taken effect. */
  readonly unknown: readonly string[];
}

const KEYS = 250;
/** Concurrent sequences of transactions of a writer. */
const LANES = 32;
const MOST_KEYS = 6;
/** Every second writer gives up early, so that some outcomes stay unknown. */
const TIMEOUTS_MS = [2000, 30_000];

class Writer {
  acknowledged = 0;
  hash = NO_HASH;
  refused = 0;
  failed = 0;
  readonly unknown: string[] = [];
  private begun = 0;

  constructor(
    private readonly space: OrderedNamespace,
    private readonly number: number,
    private readonly transactions: number,
  ) {}

  async run(): Promise<void> {
    await Promise.all(Array.from({ length: LANES }, () => this.lane()));
  }

  private async lane(): Promise<void> {
    let last = 0;
    while (this.acknowledged + this.unknown.length < this.transactions) {
      this.begun += 1;
      const name = `${this.number}.${this.begun}`;
      try {
        const revision = await this.write(name);
        if (revision === null) continue;
        if (revision <= last) throw new Error(`O1: ${name} is ${revision}, its forerunner ${last}`);
        last = revision;
      } catch (error) {
        if (!(error instanceof KvsError)) throw error;
        if (error.outcome === 'unknown') this.unknown.push(name);
        else if (error.retryable) this.failed += 1;
        else throw error;
      }
    }
  }

  /** Returns the revision; null if the conditions did not hold, so nothing was written. */
  private async write(name: string): Promise<number | null> {
    const kind = Math.random();
    const keys = new Set([keyOf()]);
    if (kind < 0.15) while (keys.size < 2 + (this.begun % (MOST_KEYS - 1))) keys.add(keyOf());
    const [first = '', ...others] = keys;
    // In some transactions the last key is deleted, in others all are written.
    const deleted = others.length > 0 && kind < 0.07 ? others.pop() : undefined;
    const value = `${name} ${1 + others.length}`;
    const steps: Action[] = [first, ...others].map((key) => ({ set: key, value }));
    if (deleted !== undefined) steps.push({ delete: deleted });
    const isWrong = kind > 0.97;
    const modified = kind > 0.94 ? ((await this.space.get(first))?.version ?? 0) : null;
    const conditions =
      modified === null ? [] : [{ key: first, version: isWrong ? modified + 2 ** 40 : modified }];
    if (steps.length === 1 && modified === null) {
      const { version: revision } = await this.space.set(first, value);
      return this.count(name, revision, 1, 0);
    }
    const {
      succeeded,
      version: revision,
      results,
    } = await this.space.transact({
      if: conditions,
      do: steps,
    });
    if (!succeeded) {
      this.refused += 1;
      return null;
    }
    if (isWrong) throw new Error(`O1: ${name} was carried out, though its condition did not hold`);
    const deletions = deleted === undefined ? 0 : (results.at(-1)?.length ?? 0);
    return this.count(name, revision, 1 + others.length, deletions);
  }

  private count(name: string, revision: number, sets: number, deletions: number): number {
    this.acknowledged += 1;
    this.hash = summed(this.hash, acknowledgement(name, revision, sets, deletions));
    return revision;
  }
}

function keyOf(): string {
  const prefix = prefixOf(Math.floor(Math.random() * PREFIXES));
  return `${prefix}${Math.floor(Math.random() * KEYS)}`;
}

/** Tries again if the machine was too busy to connect in time. */
async function connectTo(leader: string, timeoutMs: number): Promise<KvsClient> {
  for (;;) {
    try {
      return await connect({ addresses: leader, timeoutMs });
    } catch (error) {
      if (!(error instanceof KvsError && error.retryable)) throw error;
    }
  }
}

serveTasks(async ({ leader, namespace, writers: numbers, transactions }: Task) => {
  const writers = await Promise.all(
    numbers.map(async (number) => {
      const timeoutMs = TIMEOUTS_MS[number % TIMEOUTS_MS.length]!;
      const client = await connectTo(leader, timeoutMs);
      return new Writer(client.namespace(namespace, { kind: 'ordered' }), number, transactions);
    }),
  );
  await Promise.all(writers.map((writer) => writer.run()));
  return writers.map(({ acknowledged, hash, refused, failed, unknown }) => {
    return { acknowledged, hash, refused, failed, unknown };
  });
});
