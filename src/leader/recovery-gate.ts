import { Buffer } from 'node:buffer';

import type { ErrorCode } from '../runtime/error-code.js';
import { AddressChecks } from './address-checks.js';
import { VIEW_LOST } from '../core/view-leader/founding-guard.js';
import type { ViewRecovery } from '../core/view-leader/view-recovery.js';
import { NO_VIEW, type View } from '../core/view/view.js';
import type { OwnCluster } from '../transport/cluster-id.js';
import type { Logger } from '../runtime/logger.js';
import { viewFromWire } from '../wire/convert-view.js';
import { FIELDS } from '../wire/gen/fields.js';
import { ProtobufReader } from '../wire/protobuf-reader.js';
import { PLAIN } from '../transport/security/credentials.js';
import type { RegisterRequest } from '../wire/gen/kvs/v1/leader.js';
import type { LeaderDriver } from './driver.js';
import type { ElectionDriver } from './election-driver.js';

const NOT_FOUNDED =
  'the view leader has no view of this cluster (its servers and the placement of its data); if ' +
  'the view leader has lost its disk, restart it with --recover';

/** Stands before the active view leader, and answers in its place while its view is lost. */
export class RecoveryGate {
  /** Null until the process listens, because the election needs its address. */
  elected: ElectionDriver | null = null;
  /** For people: what the recovery waits for. */
  waitsFor =
    "the view leader waits for the servers to send their copies of the cluster's " +
    'configuration, in order to rebuild it';

  constructor(
    private readonly recovery: ViewRecovery | null,
    private readonly log: Logger,
    readonly addresses = new AddressChecks(PLAIN),
  ) {}

  get driver(): LeaderDriver | null {
    return this.elected?.driver ?? null;
  }

  /** The newest stored view that this process knows. */
  get view(): View {
    return this.driver?.view ?? this.elected?.election.record.view ?? NO_VIEW;
  }

  /** Why the view leader would serve no clients if it were active; '' if it would. */
  get obstacle(): string {
    if (this.driver !== null) return this.driver.lostView;
    const election = this.elected?.election;
    if (election?.isRecovering === true) return this.waitsFor;
    if (election?.isKnown !== true) {
      return (
        "the view leader waits for its store, which holds the cluster's configuration: " +
        `${election?.problem || 'no answer yet'}`
      );
    }
    if (election.record.loss === '') return '';
    return (
      `the view store has reverted to an older state (${election.record.loss}), so the ` +
      "cluster's configuration cannot change; the servers continue with their own copies; " +
      'restart one view leader with --recover'
    );
  }

  /** The code of refusals for `obstacle`. */
  get code(): ErrorCode {
    return this.elected?.election.isRecovering === true ? 'RECOVERING' : VIEW_LOST;
  }

  get cluster(): OwnCluster {
    const { clusterId: id, rows } = this.view;
    return { id, obstacle: this.obstacle || (rows.length === 0 ? NOT_FOUNDED : '') };
  }

  warn(what: string): void {
    this.log.warn(what);
  }

  /**
   * Returns an encoded `RegisterRequest` without its view, unless a recovery needs that. After one,
   * all servers send theirs at once, and decoding them would delay the registrations by seconds.
   */
  readonly trim = (request: Buffer): Buffer => {
    if (this.elected?.election.isRecovering === true) return request;
    const input = new ProtobufReader(request);
    while (input.at < input.end) {
      const start = input.at;
      const tag = input.varint();
      input.skip(tag);
      if (tag >> 3 !== FIELDS.RegisterRequest.view[0]) continue;
      return Buffer.concat([request.subarray(0, start), request.subarray(input.at)]);
    }
    return request;
  };

  /** Takes the view of a registering server for the recovery, if there is one. */
  offer({ id, clusterId, epoch, view }: RegisterRequest): void {
    const { recovery, elected } = this;
    if (recovery === null || elected?.election.isRecovering !== true) return;
    // The refusal makes the server send its view with the next attempt.
    if (view === undefined && epoch > 0) return;
    const brought = view === undefined ? null : viewFromWire(view);
    const problem = recovery.offer({ id, clusterId, view: brought });
    if (problem !== '')
      this.warn(
        `${recovery.nameOf(id)} cannot help to rebuild the cluster's configuration: ${problem}`,
      );
    const missing = recovery.missing();
    if (missing !== null && missing.length > 0) {
      const names = missing.map((one) => recovery.nameOf(one)).join(', ');
      this.waitsFor =
        `the view leader is rebuilding the cluster's configuration and waits for ${names}; ` +
        'if such a server is gone for good, restart the view leader with --recover-without ID';
    }
    const result = recovery.result(Date.now());
    if (result === null) return;
    elected.election.recover(result);
    elected.flushSoon();
  }
}
