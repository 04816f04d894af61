// Stand-ins for many servers, so that one real view leader can be tested on a small machine. Each
// has a port that answers the view leader's checks, and a real `LeaderLink` that registers and
// sends heartbeats. They hold no data, and exchange no messages with each other.
import { randomUUID } from 'node:crypto';

import { pino } from 'pino';

import { BUILD } from '../../core/common/build.js';
import { Heartbeat } from '../../core/protocol/messages.js';
import { DEFAULT_SERVER_SETTINGS } from '../../core/protocol/server-context.js';
import type { View } from '../../core/view/view.js';
import { type Description, LeaderLink } from '../../server/leader-link.js';
import { CallError } from '../../transport/grpc/call-error.js';
import type { Channel } from '../../transport/grpc/channel.js';
import { Listener } from '../../transport/listener.js';
import { PEER_METHODS, type PeerHandlers } from '../../transport/methods.js';
import { PLAIN } from '../../transport/security/credentials.js';
import { LeaderServiceService, RegisterResponse } from '../../wire/gen/kvs/v1/leader.js';

const SILENT = pino({ level: 'silent' });
/** Skips the view in the answer, whose decoding would take most of the time of a test. */
const JOIN = {
  ...LeaderServiceService.register,
  responseDeserialize: () => RegisterResponse.create(),
};
/** Reported so that the view leader estimates the free space, as for real servers. */
const EMPTY_DISK = { dataBytes: 0, logBytes: 0, reserveBytes: 0, freeBytes: 1e12, minFreeBytes: 0 };

export class StandIn {
  private readonly id = randomUUID();
  private readonly listener = new Listener([], { maxConnections: 64 });
  private address = '';
  private link: LeaderLink | null = null;
  private ticker: NodeJS.Timeout | undefined;

  /** `start`: see `Registrant.start`. */
  constructor(private readonly start: number) {
    const peer: PeerHandlers = {
      send: (call, done) => void call.on('end', () => done(null, {})),
      identify: (_call, done) => done(null, { id: this.id, start }),
    };
    this.listener.addService(PEER_METHODS, peer);
  }

  get isRegistered(): boolean {
    return this.link?.problem === '';
  }

  /** Becomes a member of the cluster, but sends no heartbeats yet. */
  async join(leader: Channel): Promise<void> {
    this.address = await this.listener.listen('127.0.0.1:0');
    const request = { ...this.describe(null), epoch: 0, view: undefined };
    const outcome = await new Promise((resolve) => {
      leader.unary(JOIN, request, { timeoutMs: 30_000 }, resolve);
    });
    if (outcome instanceof CallError) throw outcome;
  }

  /** Registers as a server that has stored this view, and sends heartbeats until `stop`. */
  run(leader: string, view: View): void {
    let [ordinal, epoch] = [0, view.epoch];
    const link = new LeaderLink(
      [leader],
      PLAIN,
      () => this.describe(view),
      SILENT,
      (answer) => void ([ordinal, epoch] = [answer.ordinal, answer.view.epoch]),
      (update) => void (epoch = update.delta?.toEpoch ?? update.view!.epoch),
      (refusal) => {
        throw refusal;
      },
    );
    // `join` has done that. A new process with the same incarnation would have an outdated disk.
    link.registered = true;
    this.link = link;
    link.start();
    const disk = { ...EMPTY_DISK, fileSystem: this.id };
    const beat = (): void => link.send(Heartbeat.of({ ordinal, incarnation: 1, epoch, disk }));
    // The intervals differ a little, because real servers do not send together.
    const intervalMs = DEFAULT_SERVER_SETTINGS.heartbeatIntervalMs - 5 + (this.start % 11);
    this.ticker = setInterval(beat, intervalMs);
  }

  stop(): void {
    clearInterval(this.ticker);
    this.link?.close();
    this.listener.cut();
  }

  private describe(view: View | null): Description {
    const { id, address, start } = this;
    const place = { address, zone: '', machine: id, weight: 1 };
    const clusterId = view?.clusterId ?? '';
    return { id, ...place, incarnation: 1, start, build: BUILD, clusterId, view };
  }
}
