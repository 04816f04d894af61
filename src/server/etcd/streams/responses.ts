import type { Buffer } from 'node:buffer';

import type { KeyRange, Revision } from '../../../core/common/ordered.js';
import { PartedMessage } from '../../../transport/grpc/parted-message.js';
import type { MemoryShare } from '../../../transport/http2/memory.js';
import type { Quota } from '../../../transport/security/client-limits.js';
import type { ResponseHeader } from '../../../wire/gen/etcd/rpc.js';
import { etcdErrorOf, ownError } from '../errors.js';
import type { Send } from '../etcd-call.js';
import type { EtcdSettings } from '../settings.js';
import {
  eventBytesAtMost,
  type Delivery,
  encodeEvents,
  encodeWatch,
  FIELD_BYTES,
  Fragments,
  type Response,
  responseOf,
} from './events.js';
import type { LargeRevision, Measured } from './large-revision.js';
import { isRefusal } from './requests.js';

/** A stream whose client has not read this number of bytes takes no events and no requests. */
export const UNSENT_BYTES = 4 * 1024 * 1024;
/** A fragment may exceed the largest request by this size, as in etcd. */
const FRAGMENT_EXTRA_BYTES = 512 * 1024;
/** Clients resume after this status, and then learn why the watcher cannot continue. */
const BROKEN_OFF = ownError(
  'UNAVAILABLE',
  'the watch was interrupted, because the revision that it was sending was compacted (deleted ' +
    'from the history), or a permission was revoked',
  'resume the watch',
);

/** What the responses need of their call. */
export interface ResponseHost {
  readonly settings: EtcdSettings;
  readonly signal: AbortSignal;
  readonly memory: Pick<MemoryShare, 'add' | 'hasCapacity'>;
  readonly quota: Pick<Quota, 'take' | 'waitMs'> | null;
  readonly send: Send<Response>;
  header(revision: Revision): ResponseHeader;
  mayRead(range: KeyRange): boolean;
}

/** The watcher that a response is for. */
export interface Recipient {
  readonly id: string;
  readonly range: KeyRange;
  readonly wantsFragments: boolean;
  /** True once its last response is queued. */
  isEnded: boolean;
}

/** Sends the responses of one `Watch` call in order, and bounds those that wait. */
export class Responses {
  private queue: Response[] = [];
  private queuedBytes = 0;
  private unsentBytes = 0;
  /** True between two fragments, where the Go client would drop other responses. */
  private isHeld = false;
  private waiting: (() => void)[] = [];

  constructor(
    private readonly host: ResponseHost,
    /** Called when `isFull` has become false. */
    private readonly onCapacity: () => void,
  ) {}

  get isFull(): boolean {
    return this.unsentBytes + this.queuedBytes >= UNSENT_BYTES;
  }

  /** True if events of this size may be added. `extraBytes`: allowed beyond `UNSENT_BYTES`. */
  accepts(bytes: number, extraBytes = 0): boolean {
    const { memory, quota } = this.host;
    const heldBytes = this.unsentBytes + this.queuedBytes + bytes;
    if (this.isFull && heldBytes > UNSENT_BYTES + extraBytes) return false;
    // Each stream gets a copy, and a connection that exceeds its share of memory is closed.
    if (!memory.hasCapacity(bytes + UNSENT_BYTES)) return false;
    return this.queue.length > 0 || (quota?.waitMs ?? 0) === 0;
  }

  add(response: Response): void {
    this.queue.push(response);
    this.countQueued(FIELD_BYTES);
  }

  addEvents(to: Recipient, { revision, events, bytes }: Delivery): void {
    const { host } = this;
    const response = responseOf(host.header(revision), to.id, events);
    this.countQueued(bytes);
    if (!to.wantsFragments || bytes <= host.settings.requestBytes) return this.add(response);
    const fragments = this.fragmentsOf(response);
    for (const some of fragments.add(events))
      this.add({ ...response, events: some, fragment: true });
    this.add({ ...response, events: fragments.rest });
  }

  flush(): void {
    const { queue, queuedBytes } = this;
    if (queue.length === 0 || this.isHeld) return;
    this.queue = [];
    this.countQueued(-queuedBytes);
    this.send(queue, queuedBytes);
  }

  /** Resolves when the client has read enough, or the call has closed. */
  async drained(): Promise<void> {
    if (this.isFull) this.flush();
    await this.until(() => !this.isFull);
  }

  /**
   * Sends the events as one response. If that fails in the middle, the transport closes the call.
   */
  sendWhole(to: Recipient, large: LargeRevision, measured: Measured): Promise<void> {
    const { host } = this;
    const head = encodeWatch(responseOf(host.header(large.change.revision), to.id));
    async function* parts(): AsyncGenerator<Buffer, void> {
      let leftBytes = measured.bytes;
      yield head;
      try {
        for await (const page of measured.parts ?? large.pages()) {
          const part = 'byteLength' in page ? page : encodeEvents(page);
          leftBytes -= part.length;
          if (!host.mayRead(to.range)) throw BROKEN_OFF;
          host.quota?.take(0, part.length);
          yield part;
        }
      } catch (error) {
        throw etcdErrorOf(brokenOff(error));
      }
      // A compaction has removed replaced values.
      if (leftBytes !== 0) throw BROKEN_OFF;
    }
    this.flush();
    const message = new PartedMessage(head.length + measured.bytes, parts());
    return new Promise((resolve) => host.send([message], () => resolve()));
  }

  /** Sends the events while it reads them. If it rejects after a fragment, the call must close. */
  async sendFragments(to: Recipient, large: LargeRevision): Promise<void> {
    const { host } = this;
    const response = responseOf(host.header(large.change.revision), to.id);
    const fragments = this.fragmentsOf(response);
    const send = async (events: Response['events'], fragment: boolean): Promise<void> => {
      this.flush();
      this.isHeld = true;
      await this.until(() => this.unsentBytes < UNSENT_BYTES);
      if (!host.mayRead(to.range)) throw BROKEN_OFF;
      this.send([{ ...response, events, fragment }], eventBytesAtMost(events));
    };
    try {
      // After the first fragment, the response to a cancel request waits for the last one.
      for await (const page of large.pages()) {
        if (to.isEnded && !this.isHeld) return;
        for (const events of fragments.add(page)) await send(events, true);
      }
      if (to.isEnded && !this.isHeld) return;
      await send(fragments.rest, false);
    } catch (error) {
      throw this.isHeld ? brokenOff(error) : error;
    }
    this.isHeld = false;
    this.flush();
  }

  close(): void {
    this.queue = [];
    this.countQueued(-this.queuedBytes);
    this.wake();
  }

  private fragmentsOf(response: Response): Fragments {
    const head = { ...response, events: [], fragment: true };
    return new Fragments(head, this.host.settings.requestBytes + FRAGMENT_EXTRA_BYTES);
  }

  private send(responses: readonly Response[], bytes: number): void {
    const { host } = this;
    if (host.signal.aborted) return;
    this.unsentBytes += bytes;
    host.quota?.take(0, bytes);
    host.send(responses, () => {
      const wasFull = this.isFull;
      this.unsentBytes -= bytes;
      this.wake();
      if (wasFull && !this.isFull) this.onCapacity();
    });
  }

  private countQueued(bytes: number): void {
    this.queuedBytes += bytes;
    this.host.memory.add(bytes);
  }

  private async until(isMet: () => boolean): Promise<void> {
    while (!isMet() && !this.host.signal.aborted) {
      await new Promise<void>((resolve) => this.waiting.push(resolve));
    }
  }

  private wake(): void {
    if (this.waiting.length > 0) for (const resolve of this.waiting.splice(0)) resolve();
  }
}

/** Returns the error that closes a call that has sent a part of a revision. */
function brokenOff(error: unknown): unknown {
  return isRefusal(error, 'COMPACTED') || isRefusal(error, 'NOT_ALLOWED') ? BROKEN_OFF : error;
}
