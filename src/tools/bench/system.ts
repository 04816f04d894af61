// The sides, loads and events of a comparison, and what it needs of a system.
import type { Mix } from '../../cli/workload/mix.js';
import type { KvsClient } from '../../client/index.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import type { NewCluster } from '../harness/temporary-clusters.js';
import type { Report } from './figures.js';
import type { BenchOptions } from './library.js';

/** A cluster that is measured. */
export interface Side {
  readonly name: string;
  /** Default: kvs. The client of `valkey` runs in Node.js, those of the other peers in Go. */
  readonly peer?: 'etcd' | 'redis' | 'valkey';
  /** Number of records. Default 10,000. */
  readonly records?: number;
  /** Number of kvs servers. Default 3. */
  readonly servers?: number;
  /** Default: the namespace `default`. */
  readonly namespace?: 'ordered';
  readonly hasTls?: boolean;
  /** Further options of the kvs library. */
  readonly clientOptions?: Pick<BenchOptions, 'callOrder' | 'timeoutMs' | 'hasDefaultTimeout'>;
  /** Directory of the built checkout whose daemons and library run. Default: this one. */
  readonly checkout?: string;
}

/** A closed loop: each caller begins its next operation when its last one is answered. */
export interface Load {
  readonly name: string;
  readonly mix: Mix;
  /** Number of callers, in all processes together. */
  readonly inFlight: number;
  /** Number of client processes. Default 1. */
  readonly processes?: number;
  /** Number of clients of the kvs library, in all processes. Default 1. */
  readonly clients?: number;
  /** Number of records that the load uses. Default: all of the side. More are added for good. */
  readonly records?: number;
  /** True if h2load makes one gRPC call for each operation, always with the same key. */
  readonly isUnary?: boolean;
  /** If set, the callers contend for one lock with this API, and the mix is not used. */
  readonly lock?: 'library' | 'etcd';
  /** If set, the callers buy from one stock, on etcd always with its STM. `records` are buyers. */
  readonly buysWith?: 'steps' | 'update';
  /** Names of the sides that get this load. Default: all that serve it. */
  readonly sides?: readonly string[];
  /** Multiplies the time of the warm-up. Default 1. */
  readonly warmUps?: number;
  /** True if the records of earlier loads are deleted first, on the systems that have `clear`. */
  readonly startsEmpty?: boolean;
  /** True if the systems `rest` after the fill. */
  readonly startsRested?: boolean;
}

/** Something that happens to a kvs cluster under a steady, checked load. */
export interface ClusterEvent {
  readonly name: string;
  /** Resolves when the event is over. */
  readonly happen: (cluster: LocalCluster, client: KvsClient) => Promise<unknown>;
}

/** A load on one side, for a limited time. */
export interface Turn extends Load {
  readonly records: number;
  readonly seconds: number;
  /** Time before `seconds` that does not count. */
  readonly leadSeconds: number;
}

/** A side that runs. */
export interface System {
  /** Versions of the programs that are no part of kvs. */
  readonly versions: readonly string[];
  /** True if the system has the operations of the load. */
  serves(load: Load): boolean;
  /** Returns the process ids of the servers, without view leaders. */
  servers(): number[];
  /** Writes every record once. */
  fill(mix: Mix, records: number): Promise<void>;
  /** Returns the report of each client process. */
  load(turn: Turn): Promise<Report[]>;
  /** Deletes all records, and their history. */
  clear?(): Promise<void>;
  /** Resolves when earlier writes no longer slow the reads. */
  rest?(): Promise<void>;
}

/** A system whose use of the disk can be measured. */
export interface DiskSystem extends System {
  /** Returns the process ids of all daemons. */
  pids(): number[];
  /** The data directory of each replica. */
  readonly directories: readonly string[];
  /** Writes `records` times, each time to a random record. Drops the history, if there is any. */
  overwrite(load: Load & { readonly records: number }): Promise<void>;
  clear(): Promise<void>;
}

/** Where the systems of a scenario run. */
export interface Surroundings {
  readonly create: NewCluster;
  /** A temporary directory for this system alone. */
  readonly directory: string;
  /** Registers work for the end, whatever the outcome. The last one runs first. */
  readonly defer: (cleanup: () => unknown) => void;
}
