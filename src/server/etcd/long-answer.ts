// Answers of any size in bounded memory (R3). A gRPC message begins with its length, so a list that
// does not fit into memory is read twice: first for its size, and then while it is sent.
import { Buffer } from 'node:buffer';

import { STATUS } from '../../transport/grpc/call-error.js';
import { PartedMessage } from '../../transport/grpc/parted-message.js';
import { EtcdError, etcdErrorOf } from './errors.js';
import type { EtcdCall } from './etcd-call.js';
import type { HistoryHold } from './history-hold.js';
import { fieldHead } from './key-values.js';
import { untilTaken } from './memory-wait.js';

const MiB = 1024 * 1024;
export const ANSWER_BYTES = {
  /** A larger answer is sent in parts, between which other calls have their turn. */
  whole: MiB / 4,
  /** Counted for a page from before it is read: 3 MiB, and the numbers of 10,000 keys. */
  page: 4 * MiB,
  /** An answer up to this size is read only once, if the port has spare memory. */
  onePass: 32 * MiB,
  /** The largest message of etcd. */
  most: 2 ** 31 - 1,
} as const;
/** Without spare memory, a page is read only if this number fits, so small calls have room. */
const FREE_PAGES = 3;
/** Tag of field 15, which no answer has. Repeated, it is also the length and content of one. */
const PADDING = 0x7a;
const FILLER = Buffer.alloc(16 * 1024, PADDING);

/** Yields unknown fields of this size, which clients skip. It is not 1, as no element is. */
function* paddingOf(bytes: number): Generator<Buffer> {
  yield Buffer.of(PADDING, (bytes - 2) % (PADDING + 2));
  for (let left = bytes - 2; left > 0; left -= FILLER.length) yield FILLER.subarray(0, left);
}

/** Encoded elements of a list, and those that follow them. */
export interface ListPage {
  readonly bytes: Buffer;
  readonly rest: ListPages | null;
}

/** The elements of a list from some position on. Each call of `read` returns the same page. */
export interface ListPages {
  read(): Promise<ListPage>;
  /** Resolves to the size of all pages. `sentBytes`: the size of the elements before them. */
  measure(sentBytes: number): Promise<number>;
}

/** A repeated field of an answer: its pages in memory, and the others. */
export class List {
  readonly kept: Buffer[] = [];
  rest: ListPages | null = null;
  restBytes = 0;
  /** True if the second pass may lack elements of the first one. */
  mayShrink = false;
}

/** Encoded fields of a message. */
export type Piece = Buffer | List;

function encodedLength(pieces: readonly Piece[]): number {
  let bytes = 0;
  for (const piece of pieces) {
    bytes += piece instanceof List ? encodedLength(piece.kept) + piece.restBytes : piece.length;
  }
  return bytes;
}

/** Returns a message as a field of another one. */
export function asField(tag: number, pieces: readonly Piece[]): Piece[] {
  return [fieldHead(tag, encodedLength(pieces)), ...pieces];
}

/**
 * Gathers the lists of one answer, and counts their memory for its call. While the call waits for
 * memory, it holds only pages that fitted into the spare half, so calls cannot block each other.
 */
export class LongAnswer {
  /** Keeps the revisions of the lists that are not in memory. */
  hold: HistoryHold | null = null;
  private readonly lists: List[] = [];
  private keptBytes = 0;

  /** `errorOf`: returns what the client receives if a page cannot be read. */
  constructor(
    private readonly call: EtcdCall,
    private readonly errorOf: (error: unknown) => EtcdError = etcdErrorOf,
  ) {}

  /** Adds a list whose first page has arrived. `all` reads it again if it cannot be kept. */
  add({ bytes, rest }: ListPage, all: ListPages): List {
    const list = new List();
    this.lists.push(list);
    this.call.store.connection.release();
    if (rest !== null && !this.takeSpare(bytes.length)) list.rest = all;
    else {
      if (rest === null) this.count(bytes.length);
      list.kept.push(bytes);
      list.rest = rest;
    }
    return list;
  }

  /**
   * Reads the only list into memory, because it may change between two passes. It waits for that
   * memory and holds none meanwhile. On a port that is too small, it takes more than it waits for.
   */
  async keepWhole(list: List, all: ListPages): Promise<void> {
    const { page } = ANSWER_BYTES;
    const mostBytes = Math.max(page, this.call.memory.mostSpare - (FREE_PAGES - 1) * page);
    await this.readAhead(list);
    while (list.rest !== null) {
      const bytes = encodedLength(list.kept) + (await list.rest.measure(0));
      this.count(-this.keptBytes);
      list.kept.length = 0;
      list.rest = all;
      // The list is measured again if it has grown by more than a page.
      let leftBytes = bytes + page;
      await this.awaitCapacity(Math.min(leftBytes, mostBytes));
      this.count(leftBytes - this.keptBytes);
      while (list.rest !== null && leftBytes > 0) {
        const next: ListPage = await list.rest.read();
        list.kept.push(next.bytes);
        list.rest = next.rest;
        leftBytes -= next.bytes.length;
      }
      this.count(-leftBytes);
    }
  }

  /** Reads or measures the lists, and then resolves to the message of `piecesOf`. */
  async finish(piecesOf: () => readonly Piece[]): Promise<PartedMessage | Buffer> {
    try {
      let isInMemory = true;
      for (const list of this.lists) {
        if (isInMemory) await this.readAhead(list);
        isInMemory &&= list.rest === null;
        list.restBytes = (await list.rest?.measure(encodedLength(list.kept))) ?? 0;
      }
    } catch (error) {
      this.hold?.end();
      throw this.errorOf(error);
    }
    const pieces = piecesOf();
    const bytes = encodedLength(pieces);
    if (bytes > ANSWER_BYTES.most) {
      const sizes = `${bytes} vs. ${ANSWER_BYTES.most}`;
      const why = `grpc: trying to send message larger than max (${sizes})`;
      throw this.errorOf(new EtcdError(STATUS.RESOURCE_EXHAUSTED, why));
    }
    if (bytes > ANSWER_BYTES.whole || this.lists.some(({ rest }) => rest !== null)) {
      return new PartedMessage(bytes, this.partsOf(pieces, bytes));
    }
    return Buffer.concat(pieces.flatMap((piece) => (piece instanceof List ? piece.kept : piece)));
  }

  private async readAhead(list: List): Promise<void> {
    const { page, onePass } = ANSWER_BYTES;
    while (list.rest !== null && this.keptBytes < onePass && this.takeSpare(page)) {
      const { bytes, rest } = await this.read(list.rest);
      list.kept.push(bytes);
      list.rest = rest;
    }
  }

  /** Joins small pieces, because each part takes a write to the socket. */
  private async *partsOf(pieces: readonly Piece[], bytes: number): AsyncGenerator<Buffer> {
    let small: Buffer[] = [];
    let smallBytes = 0;
    let left = bytes;
    try {
      for (const piece of pieces) {
        for await (const part of piece instanceof List ? this.pagesOf(piece) : [piece]) {
          this.hold?.awaitClient();
          const isLarge = part.length > ANSWER_BYTES.whole;
          if (small.length > 0 && (isLarge || smallBytes > ANSWER_BYTES.whole)) {
            yield Buffer.concat(small);
            [small, smallBytes] = [[], 0];
          }
          if (isLarge) yield part;
          else {
            small.push(part);
            smallBytes += part.length;
          }
          this.hold?.onRead();
          left -= part.length;
          // The last part is sent after the end of this generator.
          if (piece instanceof List && left > 0) this.count(-part.length);
        }
      }
      this.hold?.end();
      yield Buffer.concat(small);
    } catch (error) {
      throw this.errorOf(error);
    }
  }

  /** Yields pages that are counted. With spare memory, the next one is read while one is sent. */
  private async *pagesOf(list: List): AsyncGenerator<Buffer> {
    while (list.kept.length > 0) yield list.kept.shift()!;
    let ahead: Promise<ListPage> | null = null;
    while (list.rest !== null) {
      if (ahead === null) await this.awaitCapacity(ANSWER_BYTES.page);
      const { bytes, rest }: ListPage = await (ahead ?? this.read(list.rest));
      list.rest = rest;
      ahead = rest !== null && this.takeSpare(ANSWER_BYTES.page) ? this.read(rest) : null;
      // Nothing waits for it if the client is gone.
      ahead?.catch(() => undefined);
      list.restBytes -= bytes.length;
      yield bytes;
    }
    for (const part of list.mayShrink && list.restBytes > 0 ? paddingOf(list.restBytes) : []) {
      this.count(part.length);
      yield part;
    }
  }

  /** The caller has counted a whole page. */
  private async read(pages: ListPages): Promise<ListPage> {
    const page = await pages.read();
    this.count(page.bytes.length - ANSWER_BYTES.page);
    return page;
  }

  private async awaitCapacity(bytes: number): Promise<void> {
    const { memory, signal } = this.call;
    const freeBytes = bytes + (FREE_PAGES - 1) * ANSWER_BYTES.page;
    if (this.takeSpare(bytes)) return;
    await untilTaken(memory, signal, () => {
      if (this.takeSpare(bytes)) return true;
      if (!memory.take(freeBytes)) return false;
      memory.add(-freeBytes);
      this.count(bytes);
      return true;
    });
    signal.throwIfAborted();
  }

  private takeSpare(bytes: number): boolean {
    if (!this.call.memory.hasSpare(bytes)) return false;
    this.count(bytes);
    return true;
  }

  private count(bytes: number): void {
    this.keptBytes += bytes;
    this.call.keep(bytes);
  }
}

export interface CursorPage<Cursor> {
  readonly bytes: Buffer;
  /** Undefined after the last page. */
  readonly next: Cursor | undefined;
}

/** Pages of a list that has no revision. */
export class CursorPages<Cursor> implements ListPages {
  constructor(
    private readonly readAfter: (after: Cursor) => Promise<CursorPage<Cursor>>,
    private readonly after: Cursor,
  ) {}

  async read(): Promise<ListPage> {
    return this.pageOf(await this.readAfter(this.after));
  }

  /**
   * Resolves to the message of the fields in `head` and the list that begins with `first`. A list
   * that only `shrinks` may be read twice. One that is `bounded` by a limit is kept in memory.
   */
  answer(
    call: EtcdCall,
    head: Buffer,
    first: CursorPage<Cursor>,
    kind: 'shrinks' | 'bounded',
  ): Promise<PartedMessage | Buffer> {
    const answer = new LongAnswer(call);
    const list = answer.add(this.pageOf(first), this);
    const finish = () => answer.finish(() => [head, list]);
    list.mayShrink = kind === 'shrinks';
    return list.mayShrink ? finish() : answer.keepWhole(list, this).then(finish);
  }

  private pageOf({ bytes, next }: CursorPage<Cursor>): ListPage {
    return { bytes, rest: next === undefined ? null : new CursorPages(this.readAfter, next) };
  }

  async measure(): Promise<number> {
    let sum = 0;
    for (let after: Cursor | undefined = this.after; after !== undefined;) {
      const page = await this.readAfter(after);
      sum += page.bytes.length;
      after = page.next;
    }
    return sum;
  }
}
