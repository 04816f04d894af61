/** The options of a server that concern etcd's API. */
export interface EtcdSettings {
  /** Largest encoded request. */
  readonly requestBytes: number;
  /** Interval of progress notifications to a watch without events. */
  readonly progressMs: number;
  /** Most calls of one user to the JSON gateway that run at once; 0: unlimited. */
  readonly jsonCalls: number;
}

/** The defaults of etcd. */
export const ETCD_DEFAULTS: EtcdSettings = {
  requestBytes: 1.5 * 1024 * 1024,
  progressMs: 600_000,
  jsonCalls: 0,
};

/**
 * The version that servers report. Kubernetes sends progress requests from 3.5.13 on, and kubeadm
 * 1.34 refuses an external etcd below 3.5.24.
 */
export const ETCD_VERSION = '3.5.24';
