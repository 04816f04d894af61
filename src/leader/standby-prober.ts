import type { Probe, ProbeResult } from '../core/election/succession.js';
import { CallError, STATUS } from '../transport/grpc/call-error.js';
import type { Channel } from '../transport/grpc/channel.js';
import { GrpcJsChannel } from '../transport/grpc/grpc-js-channel.js';
import type { Credentials } from '../transport/security/credentials.js';
import {
  LeaderServiceService,
  type ListLeadersRequest,
  type ListLeadersResponse,
} from '../wire/gen/kvs/v1/leader.js';

const PROBE_MS = 2000;

/** A standby's connection to the active view leader. */
export class StandbyProber {
  /** The last answer of the view leader that is probed. */
  answer: ListLeadersResponse | null = null;
  answeredMs = 0;
  private channel: Channel | null = null;
  private targetId = '';

  constructor(
    private readonly self: ListLeadersRequest,
    private readonly credentials: Credentials,
  ) {}

  /** Calls `done` with the result. Silence is none. */
  probe({ to, isCheck }: Probe, done: (result: ProbeResult) => void): void {
    const { credentials, channel: present } = this;
    if (isCheck || to.id !== this.targetId || present?.isUsable === false) this.close();
    this.targetId = to.id;
    let channel: Channel;
    try {
      channel = this.channel ?? new GrpcJsChannel(to.address, { credentials });
    } catch {
      // The address comes from the store, and may be malformed.
      return;
    }
    this.channel = channel;
    const onEnd = (answer: ListLeadersResponse | CallError): void => {
      if (answer instanceof CallError) {
        if (this.channel !== channel) return;
        // The packets of this connection may be lost.
        this.close();
        if (answer.status === STATUS.UNAVAILABLE) done('refused');
      } else if (answer.id !== to.id || answer.relayed) done('refused');
      else {
        this.answer = answer;
        this.answeredMs = performance.now();
        done(answer.store?.problem ? 'storeless' : 'healthy');
      }
    };
    channel.unary(LeaderServiceService.listLeaders, this.self, { timeoutMs: PROBE_MS }, onEnd);
  }

  close(): void {
    // Probes that are open still get their answers.
    this.channel?.retire(() => undefined);
    this.channel = null;
  }
}
