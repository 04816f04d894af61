// grpc-js is the independent client with which tests and benchmarks call the daemons.
import { Buffer } from 'node:buffer';
import { checkServerIdentity } from 'node:tls';

import {
  type ChannelCredentials,
  type ChannelOptions,
  credentials,
  Metadata,
  type ServiceError,
  status,
} from '@grpc/grpc-js';

import { parseAddress } from '../../transport/address.js';
import { CODE_FIELD } from '../../transport/grpc/call-error.js';
import { MESSAGE_BYTES } from '../../transport/limits.js';
import { type Credentials, TlsCredentials } from '../../transport/security/credentials.js';

/** Returns options with which a channel does not retry, and accepts the largest messages. */
export function channelOptions(): ChannelOptions {
  return {
    'grpc.enable_retries': 0,
    // Variables such as http_proxy are for traffic that leaves the network.
    'grpc.enable_http_proxy': 0,
    'grpc.max_receive_message_length': MESSAGE_BYTES,
    'grpc.max_send_message_length': MESSAGE_BYTES,
    'grpc.use_local_subchannel_pool': 1,
    // Otherwise Node.js warns when the name is an address. `channelCredentials` check the real one.
    'grpc.ssl_target_name_override': 'kvs',
  };
}

/** Returns the name of a refusal, or else that of the status. */
export function codeOf(error: ServiceError): string {
  return String(error.metadata.get(CODE_FIELD)[0] ?? status[error.code]);
}

export function insecure(): ChannelCredentials {
  return credentials.createInsecure();
}

/** Returns the credentials of a channel to `HOST:PORT` that equal `own`. */
export function channelCredentials(own: Credentials, address: string): ChannelCredentials {
  if (!(own instanceof TlsCredentials)) return insecure();
  const { ca, cert, key } = own.certificates.content;
  const [host] = parseAddress(address, null);
  const channel = credentials.createSsl(pemBuffer(ca), pemBuffer(key), pemBuffer(cert), {
    checkServerIdentity: (_, certificate) => checkServerIdentity(host, certificate),
  });
  if (own.authorization === '') return channel;
  const metadata = new Metadata();
  metadata.set('authorization', own.authorization);
  const call = credentials.createFromMetadataGenerator((_, done) => done(null, metadata));
  return credentials.combineChannelCredentials(channel, call);
}

function pemBuffer(pem: string | undefined): Buffer | null {
  return pem === undefined ? null : Buffer.from(pem);
}
