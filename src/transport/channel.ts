import { type ChannelCredentials, type ChannelOptions, credentials } from '@grpc/grpc-js';

import { MESSAGE_BYTES } from './limits.js';

/**
 * Options of a channel between servers. The callers retry, not gRPC. A silent cut heals without a
 * reset, so pings are sent more often than a lease expires. A restarted server is found quickly.
 */
export function channelOptions(): ChannelOptions {
  return {
    'grpc.enable_retries': 0,
    // Variables such as http_proxy are for traffic that leaves the network.
    'grpc.enable_http_proxy': 0,
    'grpc.keepalive_time_ms': 300,
    'grpc.keepalive_timeout_ms': 700,
    'grpc.initial_reconnect_backoff_ms': 50,
    'grpc.min_reconnect_backoff_ms': 50,
    'grpc.max_reconnect_backoff_ms': 500,
    'grpc.max_receive_message_length': MESSAGE_BYTES,
    'grpc.max_send_message_length': MESSAGE_BYTES,
    'grpc.use_local_subchannel_pool': 1,
    // Otherwise Node.js warns when the name is an address. `Credentials` check the real one.
    'grpc.ssl_target_name_override': 'kvs',
  };
}

/**
 * Options of a channel to the view leader. Its timeouts are longer, because computing a view of
 * many buckets for many servers can keep it busy and no operation waits for it.
 */
export function leaderChannelOptions(): ChannelOptions {
  return {
    ...channelOptions(),
    'grpc.keepalive_time_ms': 1000,
    'grpc.keepalive_timeout_ms': 5000,
  };
}

/**
 * Options of a client's channel for views. It sends few pings, because those of hundreds of idle
 * clients keep a machine busy. A client also learns of new views from the answers of servers.
 */
export function viewChannelOptions(): ChannelOptions {
  return { ...leaderChannelOptions(), 'grpc.keepalive_time_ms': 10_000 };
}

export function insecure(): ChannelCredentials {
  return credentials.createInsecure();
}
