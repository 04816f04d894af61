import type { Key, Ordinal } from '../common/ids.js';
import { sizeOf } from '../common/operation.js';
import type { CausalMessage } from '../protocol/causal-messages.js';
import { causalStore } from '../protocol/causal-record.js';
import { MANY_ROWS } from '../protocol/fetches.js';
import type { NeededRow } from '../protocol/outbox.js';
import type { HostWith } from '../protocol/server-context.js';

/** Bound of the waiting messages. Further ones count as lost, and their senders repeat them. */
const WAITING_BYTES = 16 * 1024 * 1024;
/** Memory of a message, and of each of its rows, beside keys and values. */
const OBJECT_BYTES = 256;

interface Waiting {
  readonly message: CausalMessage;
  readonly bytes: number;
  isReady: boolean;
}

/**
 * Delays causal messages while their rows are fetched, as a slow link would. Those of one server
 * keep their order, because a push after a gap is ignored.
 */
export class ColdMessages {
  private readonly queues = new Map<Ordinal, Waiting[]>();
  private bytes = 0;

  constructor(
    private readonly host: HostWith<'integrity'>,
    private readonly handle: (from: Ordinal, message: CausalMessage) => void,
  ) {}

  onMessage(from: Ordinal, message: CausalMessage): void {
    const { store, fetches, view } = this.host;
    const records = 'records' in message ? message.records : [];
    const isLarge = message.type !== 'causalPush' || records.length > MANY_ROWS;
    const isKnown = 'bucket' in message && message.bucket < view.rows.length;
    const rows = isKnown && (store.isSlow || isLarge) ? rowsOf(message) : [];
    const cold = rows.filter((row) => !store.warm(store.isSlow ? row : { ...row, isHead: true }));
    if (cold.length === 0 && !this.queues.has(from)) return this.deliver(from, message);
    if (this.bytes >= WAITING_BYTES) return;
    const bytes = rows.reduce(
      (sum, { key }) => sum + key.length + OBJECT_BYTES,
      OBJECT_BYTES + sizeOf(records),
    );
    const waiting = { message, bytes, isReady: cold.length === 0 };
    const queue = this.queues.getOrInsert(from, []);
    queue.push(waiting);
    this.bytes += bytes;
    if (waiting.isReady) return;
    fetches.urgently(cold, () => {
      waiting.isReady = true;
      while (queue[0]?.isReady === true) {
        const next = queue.shift()!;
        this.bytes -= next.bytes;
        this.deliver(from, next.message);
      }
      if (queue.length === 0) this.queues.delete(from);
    });
  }

  private deliver(from: Ordinal, message: CausalMessage): void {
    this.host.integrity.guarded(() => this.handle(from, message));
  }
}

function rowsOf(message: Extract<CausalMessage, { bucket: number }>): NeededRow[] {
  const bucket = causalStore(message.bucket);
  const head = ({ key }: { key: Key }): NeededRow => ({ bucket, key, isHead: true });
  const whole = (key: Key): NeededRow => ({ bucket, key, isHead: false });
  if (message.type === 'causalStamps') return message.stamps.map(({ key }) => whole(key));
  if (message.type !== 'causalPull') return 'records' in message ? message.records.map(head) : [];
  return [...message.records.map(head), ...message.gone.map(head), ...message.wanted.map(whole)];
}
