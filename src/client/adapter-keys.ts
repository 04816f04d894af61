// The keys of adapters. Their packages take any key, but kvs takes only 4 KiB of UTF-8. Another key
// is stored under its hash, after a byte that UTF-8 does not have, so it equals no ordinary key.
import { createHash } from 'node:crypto';

import { LIMITS } from '../core/common/limits.js';
import { type AnyNamespace, wholeMs } from './adapter-parts.js';
import { check, TEXT } from './arguments.js';
import type { Bytes, Namespace } from './index.js';
import { type HandleParts, PARTS } from './internal.js';

/** Begins a hashed key, and a value that is the JSON of its key and its text. */
const MARK = 0xfe;

function partsOf(handle: object): HandleParts {
  return Reflect.get(handle, PARTS);
}

/** Returns the key in `handle` for a key of a package. A number stands for its text. */
export function storedKey(handle: object, given: unknown): Bytes {
  const key = String(given);
  const prefix = (partsOf(handle) as HandleParts | undefined)?.format.key('') ?? '';
  const bytes = prefix.length + Buffer.byteLength(key);
  if (bytes > 0 && bytes <= LIMITS.keyBytes && key.isWellFormed()) return key;
  // UTF-16 keeps lone surrogates apart.
  return marked(createHash('sha256').update(key, 'utf16le').digest('base64url'));
}

/**
 * Any text under any key. A value is stored as it is, unless it has a lone surrogate, or must name
 * its hashed key for listings.
 */
export class AdapterKeys {
  readonly #values: Namespace;

  constructor(namespace: AnyNamespace, prefix: string) {
    const { format, derived } = partsOf(namespace.text(prefix));
    this.#values = derived(format.nested('bytes', '')) as Namespace;
  }

  async get(key: string): Promise<string | undefined> {
    const entry = await this.#values.get(this.#stored(key));
    return entry === null ? undefined : unpacked(key, entry.value)[1];
  }

  /** Returns the time left in ms; 0: unlimited; null: the key is absent. */
  ttl(key: string): Promise<number | null> {
    return this.#values.ttl(this.#stored(key));
  }

  /** Deletes the key if `ttlMs` is not above 0. */
  async set(key: string, text: string, ttlMs: number | undefined): Promise<void> {
    check('value', text, TEXT);
    if (ttlMs !== undefined && ttlMs <= 0) await this.delete(key);
    else {
      const stored = this.#stored(key);
      const options = ttlMs === undefined ? {} : { ttlMs: wholeMs(ttlMs) };
      await this.#values.set(stored, packed(stored, key, text), options);
    }
  }

  /** Replaces a text atomically, unless `change` returns undefined. */
  async update(
    key: string,
    change: (text: string | undefined) => string | undefined,
    ttlMs: number,
  ): Promise<void> {
    const stored = this.#stored(key);
    const next = (value: Buffer | undefined): Bytes | undefined => {
      const text = change(value && unpacked(key, value)[1]);
      return text === undefined ? undefined : packed(stored, key, text);
    };
    await this.#values.update(stored, next, { ttlMs: wholeMs(ttlMs) });
  }

  async expire(key: string, ttlMs: number): Promise<void> {
    await this.#values.expire(this.#stored(key), wholeMs(ttlMs));
  }

  async delete(key: string): Promise<boolean> {
    return (await this.#values.delete(this.#stored(key))).deleted;
  }

  count(): Promise<number> {
    return this.#values.count();
  }

  async clear(prefix = ''): Promise<void> {
    if (prefix === '') return void (await this.#values.clear({ all: true }));
    if (prefix.isWellFormed()) await this.#values.clear({ prefix });
    for (const key of (await this.#hashed()).values()) {
      if (key.startsWith(prefix)) await this.delete(key);
    }
  }

  async *entries(): AsyncGenerator<[key: string, text: string], void> {
    for await (const { key, value } of this.#values.scan()) yield unpacked(key, value);
  }

  async keys(prefix: string): Promise<string[]> {
    const scan = this.#values.scan({ prefix: prefix.toWellFormed() }, { keysOnly: true });
    const [entries, hashed] = await Promise.all([scan.toArray(), this.#hashed()]);
    const keys = [...entries.map(({ key }) => key), ...hashed.values()];
    return keys.filter((key) => typeof key === 'string' && key.startsWith(prefix)) as string[];
  }

  /** Resolves once the watch has begun. The changes end when it is closed. */
  async watch(): Promise<TextChanges> {
    const watch = await this.#values.watch();
    const close = (): Promise<void> => watch.close();
    // A deletion has no value, so the watch must know the hashed keys.
    const hashed = await this.#hashed().catch(async (error: unknown) => {
      await close();
      throw error;
    });
    async function* changes(): TextChanges['changes'] {
      for await (const event of watch) {
        for (const { key, value } of event.changes) {
          if (typeof key === 'string') yield { key, isDeleted: value === undefined };
          else {
            const hash = key.toString('latin1');
            const name = value === undefined ? hashed.get(hash) : unpacked(key, value)[0];
            if (name === undefined) continue;
            if (value === undefined) hashed.delete(hash);
            else hashed.set(hash, name);
            yield { key: name, isDeleted: value === undefined };
          }
        }
      }
    }
    return { changes: changes(), close };
  }

  #stored(key: string): Bytes {
    return storedKey(this.#values, key);
  }

  /** Returns the keys that are hashed, by their stored keys. */
  async #hashed(): Promise<Map<string, string>> {
    const keys = new Map<string, string>();
    for await (const { key, value } of this.#values.scan({ prefix: marked('') })) {
      keys.set(key.toString('latin1'), unpacked(key, value)[0]);
    }
    return keys;
  }
}

export interface TextChanges {
  readonly changes: AsyncGenerator<{ readonly key: string; readonly isDeleted: boolean }, void>;
  readonly close: () => Promise<void>;
}

function marked(text: string): Buffer {
  return Buffer.concat([Uint8Array.of(MARK), Buffer.from(text)]);
}

function packed(stored: Bytes, key: string, text: string): Bytes {
  if (typeof stored === 'string' && text.isWellFormed()) return text;
  return marked(JSON.stringify([String(key), text]));
}

function unpacked(key: string | Buffer, value: Buffer): [key: string, text: string] {
  if (value[0] === MARK) return JSON.parse(value.toString('utf8', 1));
  return [String(key), value.toString()];
}
