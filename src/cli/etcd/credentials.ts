import type { OptionValues } from 'commander';

import type { EtcdOptions } from '../../viewstore/etcd-connection.js';
import { CommandError } from '../exit-code.js';

/** Returns what the options `--etcd-…` name. Throws if they contain a password. */
export function etcdOptionsOf(options: OptionValues): EtcdOptions {
  const { etcdCacert: cacert, etcdCert: cert, etcdKey: key, etcdUser: user } = options;
  if (user?.includes(':')) {
    const what = '--etcd-user contains a password, which other users could see in the process list';
    throw CommandError.usage(what, 'give --etcd-password-file, or set ETCDCTL_PASSWORD');
  }
  return { cacert, cert, key, user, passwordFile: options['etcdPasswordFile'] };
}
