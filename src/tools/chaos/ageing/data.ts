import { Buffer } from 'node:buffer';
import { randomBytes, randomInt } from 'node:crypto';

import type { CausalKeys, KvsClient, Namespace } from '../../../client/index.js';
import { coverage } from '../coverage.js';

export const KINDS = ['hashed', 'ordered', 'causal'] as const;
export type Kind = (typeof KINDS)[number];

/** The records of each namespace. Keys of a `queue` are deleted, and others take their place. */
const GROUPS = {
  small: { records: 160, valueBytes: 1000 },
  large: { records: 40, valueBytes: 4000 },
  queue: { records: 80, valueBytes: 1000 },
} as const;
type Group = keyof typeof GROUPS;

/** Small, so that the history reaches its final size in the first turns. */
const HISTORY = { bytes: 256 * 1024 };
const IN_FLIGHT = 128;
const PARTS = 3;
/**
 * Every key begins with it, and each scan asks for another part of it as a prefix. A server would
 * answer a repeated range from the rows that it has just read (`SharedReads`), without LevelDB.
 */
const PREFIX = 'abcdefghijklmnopqrstuvwxyz0123456789/';
const NOISE = randomBytes(2 ** 20);

/** The records of one namespace. Their number and size never change. */
export class LiveData {
  /** Number of times that all records were written. */
  turns = 0;
  private scans = 0;
  /** The last acknowledged value of each key. */
  private readonly values = new Map<string, Buffer>();

  /** `keys`: the namespace, or one session of it if it is causal. */
  private constructor(
    readonly kind: Kind,
    private readonly space: Pick<Namespace, 'scan'>,
    private readonly keys: CausalKeys,
  ) {}

  /** Creates the namespace, and writes its records. */
  static async create(client: KvsClient, kind: Kind): Promise<LiveData> {
    await client.admin.namespaces.create(kind, {
      kind,
      ...(kind === 'ordered' && { history: HISTORY }),
    });
    const space = client.namespace(kind);
    const keys = kind === 'causal' ? client.namespace(kind, { kind }).session() : space;
    const data = new LiveData(kind, space, keys);
    await data.turnOver();
    return data;
  }

  /** Replaces every record. */
  async turnOver(): Promise<void> {
    const { keys, values, turns } = this;
    const writes = Object.entries(GROUPS).flatMap(([group, { records, valueBytes }]) => {
      return Array.from({ length: records }, (_, at) => async () => {
        const key = keyOf(group as Group, turns, at);
        const offset = randomInt(NOISE.length - valueBytes);
        const value = NOISE.subarray(offset, offset + valueBytes);
        await keys.set(key, value);
        values.set(key, value);
        if (group !== 'queue' || turns === 0) return;
        const former = keyOf(group, turns - 1, at);
        await keys.delete(former);
        values.delete(former);
      });
    });
    await inParallel(writes);
    this.turns += 1;
    coverage.count(`${this.kind} write`, writes.length);
  }

  /**
   * Returns parts of the reads that get every key, and a deleted one for each key of the queue.
   * They throw if an answer is wrong.
   */
  gets(): (() => Promise<void>)[] {
    const deleted = Array.from({ length: GROUPS.queue.records }, (_, at) => {
      return keyOf('queue', this.turns - 2, at);
    });
    const all = [...this.values.keys(), ...deleted].toSorted();
    return Array.from({ length: PARTS }, (_, part) => async () => {
      const keys = all.filter((_key, at) => at % PARTS === part);
      await Promise.all(
        keys.map(async (key) => this.check(key, (await this.keys.get(key))?.value)),
      );
      coverage.count(`${this.kind} get`, keys.length);
    });
  }

  /** Gets every key. */
  async read(): Promise<void> {
    for (const part of this.gets()) await part();
  }

  /** Scans all keys, past those that were deleted. Throws if an answer is wrong. */
  async scan(): Promise<void> {
    const prefix = PREFIX.slice(0, 1 + (this.scans++ % PREFIX.length));
    let found = 0;
    for await (const { key, value } of this.space.scan({ prefix })) {
      this.check(Buffer.from(key).toString(), value);
      found += 1;
    }
    if (found !== this.values.size) throw new Error(`${this.kind}: a scan has ${found} records`);
    coverage.count(`${this.kind} scan`);
  }

  private check(key: string, value: Buffer | undefined): void {
    const wanted = this.values.get(key);
    if (value === undefined ? wanted === undefined : wanted?.equals(value) === true) return;
    throw new Error(`${this.kind}: ${key} is not as turn ${this.turns} has left it`);
  }
}

function keyOf(group: Group, turn: number, index: number): string {
  const [ofTurn, own] = [turn, index].map((number) => String(number).padStart(6, '0'));
  return PREFIX + (group === 'queue' ? `${group}/${ofTurn}/${own}` : `${group}/${own}`);
}

async function inParallel(tasks: readonly (() => Promise<void>)[]): Promise<void> {
  const next = tasks.values();
  const work = async (): Promise<void> => {
    for (const task of next) await task();
  };
  await Promise.all(Array.from({ length: IN_FLIGHT }, work));
}
