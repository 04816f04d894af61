import {
  HOLD_MS,
  type KeyRange,
  only,
  PLAIN_READ,
  type Revision,
} from '../../core/common/ordered.js';
import { clock } from '../../runtime/clock.js';
import { ownError } from './errors.js';
import type { EtcdCall } from './etcd-call.js';
import { isRefusal } from './streams/requests.js';

const RENEW_MS = HOLD_MS / 3;
/** A client that does not take one page in this time has stopped reading, ms. */
const UNREAD_MS = 300_000;

export const HOLD_LOST = ownError(
  'UNAVAILABLE',
  'the response was cut off, because its revision was compacted (deleted from the history) ' +
    'during an outage, a pause or a full disk',
  'repeat the call',
);

/** Returns the error of a read at a held revision, where `COMPACTED` would blame the request. */
export function heldErrorOf(error: unknown): unknown {
  return isRefusal(error, 'COMPACTED') ? HOLD_LOST : error;
}

/** Keeps a revision readable until `end`, the end of the call, or its client stops reading. */
export class HistoryHold {
  readonly end: () => void;
  private leftMs = Infinity;

  constructor(call: Pick<EtcdCall, 'ask' | 'signal'>, { start }: KeyRange, revision: Revision) {
    const options = {
      ...PLAIN_READ,
      revision,
      keysOnly: true,
      namesOnly: true,
      holdsHistory: true,
    };
    const renew = (): void => {
      this.leftMs -= RENEW_MS;
      if (this.leftMs > 0) call.ask({ type: 'read', range: only(start), options }).catch(() => 0);
    };
    const timer = clock.setInterval(renew, RENEW_MS).unref();
    this.end = () => {
      clock.clear(timer);
      call.signal.removeEventListener('abort', this.end);
    };
    if (call.signal.aborted) this.end();
    else call.signal.addEventListener('abort', this.end);
  }

  /** Call before a page is sent. Waits for memory or for the primary do not release a hold. */
  awaitClient(): void {
    this.leftMs = UNREAD_MS;
  }

  onRead(): void {
    this.leftMs = Infinity;
  }
}
