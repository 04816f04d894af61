import type { Buffer } from 'node:buffer';
import { randomBytes, randomInt } from 'node:crypto';

import type { CausalKeys, Entry, Namespace } from '../../../client/index.js';

const KEYS = 1000;
/** Keys of one step. Their calls run at once. */
const STEP = { writes: 20, gets: 100 } as const;
/** Half of the writes are for this part of the keys, so that a snapshot keeps many versions. */
const HOT_PART = 0.1;
const DELETED_PART = 0.2;
/** Values that servers store in value files. */
const LARGE = { part: 0.05, bytes: 3000 } as const;
const VALUE_BYTES = 1500;

export interface OwnedKeys {
  /** A namespace, or a session of a causal one. */
  readonly keys: CausalKeys;
  readonly ranges: Pick<Namespace, 'scan' | 'count'>;
  /** True if a scan or count may lack the latest writes. */
  readonly isCausal: boolean;
}

/**
 * The only writer of its keys, so it knows the right answer to every read. The keys exceed the
 * caches of servers with `KVS_TEST_SIZES`. Each method throws if an answer is wrong.
 */
export class Owner {
  private readonly entries = new Map<string, { value: Buffer; version: number }>();
  /** The first bytes of each value that a key has had. Only a causal scan may return older ones. */
  private readonly former = new Map<string, Set<string>>();

  constructor(private readonly owned: OwnedKeys) {}

  async write(): Promise<void> {
    const keys = new Set(Array.from({ length: STEP.writes }, keyToWrite));
    await Promise.all(Array.from(keys, (key) => this.writeOne(key)));
  }

  async get(): Promise<void> {
    const keys = Array.from({ length: STEP.gets }, () => keyOf(randomInt(KEYS)));
    await Promise.all(keys.map((key) => this.getOne(key)));
  }

  /** Scans and counts a tenth of the keys. */
  async scan(): Promise<void> {
    const prefix = `owned/${randomInt(10)}`;
    if (!this.owned.isCausal) return this.compareRange(prefix);
    for await (const { key, value } of this.owned.ranges.scan({ prefix })) {
      if (this.former.get(String(key))?.has(markOf(value)) === true) continue;
      throw new Error(`D5: a scan gave a value that ${String(key)} never had`);
    }
  }

  /** Reads each key. */
  async getAll(): Promise<void> {
    await Promise.all(Array.from({ length: KEYS }, (_, at) => this.getOne(keyOf(at))));
  }

  /** In a causal namespace this passes only when the replicas have converged. */
  async compareRange(prefix = 'owned/'): Promise<void> {
    const { ranges } = this.owned;
    const wanted = Array.from(this.entries.keys()).filter((key) => key.startsWith(prefix));
    const found: string[] = [];
    for await (const entry of ranges.scan({ prefix })) {
      this.compare('a scan', String(entry.key), entry);
      found.push(String(entry.key));
    }
    const count = await ranges.count({ prefix });
    if (found.join() === wanted.toSorted().join() && count === wanted.length) return;
    const answers = `a scan gave ${found.length} keys and a count ${count}`;
    throw new Error(`D1: ${prefix} has ${wanted.length} keys, but ${answers}`);
  }

  private async writeOne(key: string): Promise<void> {
    const { keys, isCausal } = this.owned;
    const version = this.entries.get(key)?.version;
    // A condition makes the primary read the row, too.
    const condition = version === undefined ? { ifAbsent: true } : { ifVersion: version };
    const options = isCausal || Math.random() < 0.5 ? {} : condition;
    if (Math.random() < DELETED_PART) {
      const { deleted } = await keys.delete(key);
      if (deleted === this.entries.delete(key) || isCausal) return;
      throw new Error(`D1: a delete of ${key} gave deleted: ${deleted}`);
    }
    const value = randomBytes(Math.random() < LARGE.part ? LARGE.bytes : VALUE_BYTES);
    if (isCausal) this.former.set(key, (this.former.get(key) ?? new Set()).add(markOf(value)));
    this.entries.set(key, { value, ...(await keys.set(key, value, options as object)) });
  }

  private async getOne(key: string): Promise<void> {
    this.compare('a get', key, await this.owned.keys.get(key));
  }

  private compare(what: string, key: string, found: Entry | null): void {
    const wanted = this.entries.get(key);
    const isRight = found && wanted ? found.value.equals(wanted.value) : !found && !wanted;
    if (isRight && found?.version === wanted?.version) return;
    const [one, other] = [found, wanted].map((it) => (it ? `version ${it.version}` : 'nothing'));
    const promise = this.owned.isCausal ? 'D5' : 'D1';
    throw new Error(`${promise}: ${what} of ${key} gave ${one} instead of ${other}`);
  }
}

/** Neighbours have different last digits, so the hot keys are spread over all tables. */
function keyOf(index: number): string {
  return `owned/${index % 10}/${index}`;
}

function keyToWrite(): string {
  return keyOf(randomInt(Math.random() < 0.5 ? HOT_PART * KEYS : KEYS));
}

function markOf(value: Buffer): string {
  return value.toString('latin1', 0, 6);
}
