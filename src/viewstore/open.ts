import process from 'node:process';

import { Code } from '../core/common/codes.js';
import { parseAddresses } from '../transport/address.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { EtcdOptions } from './etcd-connection.js';
import type { KubernetesOptions } from './kubernetes-access.js';
import type { ViewStore } from './port.js';

const ETCD_PORT = 2379;
const ETCD_URL = /^etcd:\/\/([\w.,:[\]-]+)\/([\w.-]+)$/;
const KUBERNETES_URL = /^kubernetes:\/\/([a-z\d-]*)\/([a-z\d][a-z\d.-]*)$/;

export interface ViewStoreOptions {
  readonly etcd?: EtcdOptions;
  readonly kubernetes?: KubernetesOptions;
  /** The cluster's certificates. Its `etcd-…` files are the default credentials for etcd. */
  readonly certsDir?: string;
  /** Lets a cluster with certificates use a store that strangers can write. */
  readonly insecureViewStore?: boolean;
  /** Gets warnings, such as that it cannot be tried whether the store admits strangers. */
  readonly warn?: (text: string) => void;
  /** Source of `ETCDCTL_…`, `KUBECONFIG` and the like. Default: that of this process. */
  readonly env?: NodeJS.ProcessEnv;
}

/** True if a store that strangers can write is refused with `VIEW_STORE_INSECURE` (S3). */
export function needsAuthentication({ certsDir, insecureViewStore }: ViewStoreOptions): boolean {
  return certsDir !== undefined && insecureViewStore !== true;
}

/**
 * Opens a shared store, and loads only its code. Rejects if the URL or the credentials cannot be
 * read. It does not wait for the store, so a view leader can start while the store is away.
 */
export async function openViewStore(
  url: string,
  options: ViewStoreOptions = {},
): Promise<ViewStore> {
  const { env = process.env, certsDir, warn = () => undefined } = options;
  const mustAuthenticate = needsAuthentication(options);
  const etcd = ETCD_URL.exec(url);
  if (etcd !== null) {
    const place = { addresses: parseAddresses(etcd[1]!, ETCD_PORT), name: etcd[2]! };
    const { EtcdViewStore } = await import('./etcd.js');
    return EtcdViewStore.open(
      url,
      place,
      { ...options.etcd, certsDir, mustAuthenticate, warn },
      env,
    );
  }
  const kubernetes = KUBERNETES_URL.exec(url);
  if (kubernetes !== null) {
    const place = { namespace: kubernetes[1]!, name: kubernetes[2]! };
    const { KubernetesViewStore } = await import('./kubernetes.js');
    return KubernetesViewStore.open(url, place, { ...options.kubernetes, mustAuthenticate }, env);
  }
  // The message omits the URL, which may contain a password.
  throw KvsError.ofCode(
    Code.Invalid,
    'the URL of the view store is malformed',
    'write etcd://HOST[:PORT],…/NAME or kubernetes://NAMESPACE/NAME, without credentials',
  );
}
