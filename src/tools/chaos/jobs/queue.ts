// What the runs with BullMQ share.
import { setTimeout as pause } from 'node:timers/promises';

import type { ConnectOptions } from '../../../client/index.js';
import { ClientProcess } from '../../harness/client-process.js';
import type { LocalCluster } from '../../harness/local-cluster.js';

export const SERVERS = 3;
export const WORKERS = 4;
/** The namespace that the backend creates. */
export const NAMESPACE = 'bullmq';
export const QUEUE = 'chaos';
export const JOB_OPTIONS = { removeOnComplete: true };
export const QUEUE_OPTIONS = { connection: {}, defaultJobOptions: JOB_OPTIONS };
/** Longest wait for any progress, ms. */
export const PATIENCE_MS = 120_000;

export interface JobData {
  /** Duration of the job, unless it has stalled. */
  readonly busyMs?: number;
  /** Number of attempts that fail. */
  readonly failures?: number;
  readonly text?: string;
}

/** Without a `journal`, each job adds a job like itself, so that the backlog stays. */
export type Task =
  | { readonly type: 'start'; readonly options: ConnectOptions; readonly journal?: string }
  | { readonly type: 'status' | 'memory' | 'close' };

export interface Status {
  readonly completed: number;
  /** Jobs that are in their `busyMs`. */
  readonly busy: number;
  readonly errors: string[];
}

/** The process of a worker. It exits with this one. */
export class WorkerProcess extends ClientProcess<Task> {
  static async start(cluster: LocalCluster, journal?: string): Promise<WorkerProcess> {
    const worker = new WorkerProcess(new URL('worker.js', import.meta.url));
    const options = cluster.clientOptions;
    await worker.ask({ type: 'start', options, ...(journal && { journal }) });
    return worker;
  }

  /** Throws if the process has exited or hangs, or if its worker has reported an error. */
  async status(type: 'status' | 'close' = 'status'): Promise<Status> {
    const timeout = new AbortController();
    const late = pause(PATIENCE_MS, null, { signal: timeout.signal });
    const status = await Promise.race([this.ask<Status>({ type }), late]).finally(() =>
      timeout.abort(),
    );
    if (status === null) throw new Error(`worker ${this.pid} does not answer the task ${type}`);
    if (status.errors.length > 0) throw new Error(`worker ${this.pid}: ${status.errors[0]}`);
    return status;
  }
}
