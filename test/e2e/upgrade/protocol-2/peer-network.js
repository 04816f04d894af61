// Passes the active protocol version to the codec.
import { protocolOf } from '../../../../dist/core/view/view.js';
import * as former from '../../../../dist/server/peer-network.js';
import { active } from './peer-codec.js';

export class PeerNetwork extends former.PeerNetwork {
  flush() {
    active.protocol = protocolOf(this.view());
    super.flush();
  }
}
