import type { RefusalCode } from '../common/refusal-codes.js';
import type { Ordinal } from '../common/ids.js';
import type { ViewUpdate } from '../protocol/messages.js';
import type { View, ViewDelta } from '../view/view.js';

export interface LeaderRefusal {
  readonly type: 'refusal';
  readonly code: RefusalCode;
  readonly message: string;
}

/** Message for the log of a server, for its operator. */
export interface LeaderNotice {
  readonly type: 'notice';
  readonly message: string;
}

/** What the view leader sends to a server. */
export type LeaderReply = ViewUpdate | LeaderRefusal | LeaderNotice;

/** Why a connection failed. `refused`: by the port; `certificate`: by the view leader. */
export type ConnectFailure = 'refused' | 'certificate' | 'other';

/** Effects of the view leader's machine. */
export interface LeaderOutbox {
  /**
   * Makes the view durable, and sends it to all servers only after that (V1). `Tenure` queues it,
   * `Election` has it written through `StoreLink`, and `LeaderDriver.publish` sends it.
   */
  publish(delta: ViewDelta, view: View): void;
  /** Sends when everything published so far is durable. */
  send(to: Ordinal, message: LeaderReply): void;
  /** Tries to connect to a server at `address`; `ViewLeader.onTriedToConnect` gets the result. */
  tryConnect(to: Ordinal, address: string): void;
}
