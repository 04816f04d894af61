import { isExpected } from '../../core/view/view.js';
import type { ClusterService } from '../../wire/gen/etcd/rpc.js';
import { ownError } from './errors.js';
import type { EtcdHandlers } from './handlers.js';

const BY_VIEW_LEADER = ownError(
  'UNIMPLEMENTED',
  "members cannot be changed through etcd's API",
  'start a kvs-server to add one, or use `kvs-client server drain` to remove one',
);

/** The members are the servers, because each of them takes every request. */
export const CLUSTER: EtcdHandlers<typeof ClusterService> = {
  memberList: (call) => {
    const { server } = call;
    const scheme = server.host.guard.tls === null ? 'http' : 'https';
    const members = Array.from(server.gateway.view!.members.values())
      .filter(isExpected)
      .map(({ ordinal, address }) => {
        const urls = [`${scheme}://${address}`];
        const [ID, name] = [server.memberId(ordinal), `server-${ordinal}`];
        return { ID, name, peerURLs: urls, clientURLs: urls, isLearner: false };
      });
    return { header: call.header(0), members };
  },
  memberAdd: BY_VIEW_LEADER,
  memberRemove: BY_VIEW_LEADER,
  memberUpdate: BY_VIEW_LEADER,
  memberPromote: BY_VIEW_LEADER,
};
