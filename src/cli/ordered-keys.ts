import type {
  AddOptions,
  Bytes,
  Committed,
  Deleted,
  KvsClient,
  OrderedNamespace,
  OrderedValue,
  RecordRead,
  SetOptions,
  SetrWrite,
  Sum,
  Value,
  WriteOptions,
  Written,
} from '../client/index.js';
import type { LeaseId, Revision, Selection } from '../client/index.js';
import type { WrittenKey } from '../client/ordered/ordered-types.js';
import { writeKeys } from '../client/ordered/write-keys.js';
import { CommandError } from './exit-code.js';

type Records = AsyncGenerator<{
  readonly key: Buffer;
  readonly value: Buffer;
  readonly version: number;
  readonly ttlMs: number;
}>;

interface InHistory {
  /** In an ordered namespace: as this transaction left the keys. */
  readonly at?: Revision;
}

interface WithLease {
  /** In an ordered namespace: the key is deleted when this lease ends. */
  readonly lease?: LeaseId;
}

/** The operations on keys that commands use, in a namespace of any kind. */
export interface Keys extends Pick<KvsClient, 'add' | 'delete' | 'setr' | 'getr' | 'count'> {
  get(key: Bytes, options?: InHistory & { readonly confirm?: boolean }): Promise<Value | null>;
  set(key: Bytes, value: Bytes, options?: SetOptions & WithLease): Promise<Written>;
  export(prefix: Bytes): Records;
}

/** Returns the keys of a namespace. */
export async function keysIn(client: KvsClient, name: string): Promise<Keys> {
  const space = await client.namespace(name);
  if (!space.isOrdered) return space;
  const { bucket, primary: server } = await space.locate(name);
  const { epoch } = await client.view();
  return new OrderedKeys(await client.ordered(name), { bucket, epoch, server });
}

/** Refuses an option that only ordered namespaces have. */
export function refuseUnlessOrdered(keys: object, option: string, value: unknown): void {
  if (value === undefined || keys instanceof OrderedKeys) return;
  const hint = 'name one with --namespace; `kvs-client namespace list` shows them';
  throw CommandError.usage(`${option} goes with an ordered namespace`, hint);
}

/** Returns the field that answers of ordered namespaces have in addition. */
export function revisionField(answer: object): { readonly revision?: string } {
  return 'revision' in answer ? { revision: String(answer.revision) } : {};
}

/** The keys of an ordered namespace. Their versions are the revisions that wrote them. */
class OrderedKeys implements Keys {
  constructor(
    private readonly space: OrderedNamespace,
    private readonly place: Pick<Value, 'bucket' | 'epoch' | 'server'>,
  ) {}

  async get(
    key: Bytes,
    { at, confirm }: InHistory & { readonly confirm?: boolean } = {},
  ): Promise<(Value & { readonly revision: Revision }) | null> {
    if (confirm === true) throw refusedOption('--confirm', 'leave it out');
    const found = await this.space.get(key, at === undefined ? {} : { at });
    if (found === null) return null;
    const { value, modified } = found;
    return { value, version: modified, revision: modified, ...this.place };
  }

  async set(
    key: Bytes,
    value: Bytes,
    { ttlMs, lease = 0, ...conditions }: SetOptions & WithLease = {},
  ): Promise<Written> {
    if (ttlMs !== undefined) throw refusedOption('--ttl', 'use `lease grant` and `set --lease`');
    return this.written(await writeKeys(this.space, [{ key, value, ...conditions }], { lease }));
  }

  async delete(key: Bytes, options: WriteOptions = {}): Promise<Deleted> {
    const written = await writeKeys(this.space, [{ key, delete: true, ...options }], {});
    return { deleted: written.previous > 0, ...this.written(written) };
  }

  async add(key: Bytes, amount?: number, options?: AddOptions): Promise<Sum> {
    const { value, revision, ttlMs } = await this.space.add(key, amount, options);
    return { value, version: revision, ttlMs, ...this.place };
  }

  async setr(writes: readonly SetrWrite[]): Promise<Committed & { readonly revision: Revision }> {
    const { revision } = await writeKeys(this.space, writes, {});
    const { epoch } = this.place;
    return { txid: String(revision), version: revision, revision, participants: 1, epoch };
  }

  async getr(keys: readonly Bytes[]): Promise<(RecordRead | null)[]> {
    const { results } = await this.space.transact({ do: keys.map((get) => ({ get })) });
    return results.map(([found]) => (found === undefined ? null : recordOf(found)));
  }

  async *export(prefix: Bytes): Records {
    for await (const found of this.space.scan({ prefix })) yield recordOf(found);
  }

  count(selection?: Selection): Promise<number> {
    return this.space.count(selection);
  }

  private written({ revision, previous }: WrittenKey): Written & { readonly revision: Revision } {
    return { version: revision, previous, revision, ...this.place };
  }
}

function recordOf({ key, value, modified }: OrderedValue): {
  readonly key: Buffer;
  readonly value: Buffer;
  readonly version: number;
  readonly revision: Revision;
  readonly ttlMs: number;
} {
  return { key, value, version: modified, revision: modified, ttlMs: 0 };
}

function refusedOption(option: string, hint: string): CommandError {
  return CommandError.usage(`${option} is not for ordered namespaces`, hint);
}
