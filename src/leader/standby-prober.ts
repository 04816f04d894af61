import { type ServiceError, status } from '@grpc/grpc-js';

import type { Probe, ProbeResult } from '../core/election/succession.js';
import { leaderChannelOptions } from '../transport/channel.js';
import type { Credentials } from '../transport/security/credentials.js';
import {
  LeaderServiceClient,
  type ListLeadersRequest,
  type ListLeadersResponse,
} from '../wire/gen/kvs/v1/leader.js';

const PROBE_MS = 2000;

/** A standby's connection to the active view leader. */
export class StandbyProber {
  /** The last answer of the view leader that is probed. */
  answer: ListLeadersResponse | null = null;
  answeredMs = 0;
  private client: LeaderServiceClient | null = null;
  private targetId = '';

  constructor(
    private readonly self: ListLeadersRequest,
    private readonly credentials: Credentials,
  ) {}

  /** Calls `done` with the result. Silence is none. */
  probe({ to, isCheck }: Probe, done: (result: ProbeResult) => void): void {
    if (isCheck || to.id !== this.targetId) this.close();
    this.targetId = to.id;
    const { address } = to;
    let client: LeaderServiceClient;
    try {
      client =
        this.client ??
        new LeaderServiceClient(address, this.credentials.channel(address), leaderChannelOptions());
    } catch {
      // The address comes from the store, and may be malformed.
      return;
    }
    this.client = client;
    const onEnd = (error: ServiceError | null, answer: ListLeadersResponse): void => {
      if (error !== null) {
        if (this.client !== client) return;
        // A new connection does not wait for the back-off of this one.
        this.close();
        if (error.code === status.UNAVAILABLE) done('refused');
      } else if (answer.id !== to.id || answer.relayed) done('refused');
      else {
        this.answer = answer;
        this.answeredMs = performance.now();
        done(answer.store?.problem ? 'storeless' : 'healthy');
      }
    };
    client.listLeaders(this.self, { deadline: Date.now() + PROBE_MS } as never, onEnd);
  }

  close(): void {
    this.client?.close();
    this.client = null;
  }
}
