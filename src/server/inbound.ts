import type { Ordinal } from '../core/common/ids.js';
import type { PeerMessage } from '../core/protocol/messages.js';
import { type Operation, refused } from '../core/common/operation.js';
import { Code } from '../core/common/codes.js';
import type { View } from '../core/view/view.js';
import type { PeerSink } from '../transport/streams/peer-link.js';
import type { Answers, OperationSink } from '../transport/streams/operation-sink.js';
import type { WireError } from '../wire/binary.js';
import type { Driver } from './driver.js';
import { RequestCounts } from './metrics/request-counts.js';

/**
 * Passes client operations and peer messages from the network to the driver. A server must listen
 * before it can register with the view leader, but has no driver until it has joined a cluster.
 * Until then, operations are refused.
 */
export class Inbound implements OperationSink, PeerSink {
  private driver: Driver | null = null;
  readonly counts = new RequestCounts(() => this.view);
  readonly streams = new Map<Ordinal, () => void>();

  constructor(
    private readonly identity: () => { readonly clusterId: string; readonly ordinal: Ordinal },
    readonly greet: (from: Ordinal) => void,
    readonly complain: (from: Ordinal, error: WireError) => void = () => undefined,
  ) {}

  open(driver: Driver): void {
    this.driver = driver;
  }

  get clusterId(): string {
    return this.identity().clusterId;
  }

  get self(): Ordinal {
    return this.identity().ordinal;
  }

  /** The current view; null before there is one. */
  get view(): View | null {
    return this.driver?.machine.view ?? null;
  }

  certificateOf(server: Ordinal): string | undefined {
    return this.view?.members.get(server)?.certificate;
  }

  get alone(): boolean {
    return this.view?.parameters.replicaCount === 1;
  }

  /**
   * Passes operations to the driver. `isCounted`: false if the caller counts them for the metrics
   * itself.
   */
  submit(
    operations: readonly Operation[],
    ids: readonly number[],
    answers: Answers,
    isCounted = true,
  ): void {
    if (this.driver !== null) {
      this.driver.submit(operations, ids, answers, isCounted);
      return;
    }
    const why = 'this server is starting: it waits for its view leader';
    const refusal = refused(Code.Unavailable, why);
    if (isCounted) for (const operation of operations) this.onRefused(operation, refusal.code);
    for (const id of ids) answers.answer(id, refusal);
  }

  onRefused(operation: Operation | null, code: Code): void {
    this.counts.addRefused(operation, code);
  }

  /** Messages that arrive before the driver runs are dropped; the protocol resends them. */
  receive(from: Ordinal, messages: readonly PeerMessage[]): void {
    this.driver?.receive(from, messages);
  }
}
