import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import process from 'node:process';

const ROOT = '/sys/fs/cgroup';
const V1_QUOTA = 'cpu.cfs_quota_us';
const PERIOD_US = 10_000;

/** A control group, of version 1 or 2, that limits the CPU time of one process's main thread. */
export class CpuCell {
  private readonly path: string;
  private readonly isV1: boolean;
  /** The group of the thread. In version 2, it must be below that of its process. */
  private readonly thread: string;

  /** Has no limit at first. `name` must be unique in this process. Throws without permission. */
  constructor(name: string) {
    try {
      this.path = join(parentHere(), `kvs-${process.pid}-${name}`);
      this.thread = join(this.path, 'thread');
      mkdirSync(this.thread, { recursive: true });
      this.isV1 = existsSync(join(this.path, V1_QUOTA));
    } catch (error) {
      const advice = `CPU limits need Linux and the right to write to ${ROOT}; run as root`;
      throw new Error(`${advice} (${(error as Error).message})`, { cause: error });
    }
  }

  /** Moves the main thread into the group. Threads that it starts later are limited with it. */
  take(pid: number): void {
    const { path, thread } = this;
    if (this.isV1) writeFileSync(join(thread, 'cpu.cfs_period_us'), `${PERIOD_US}`);
    else {
      writeFileSync(join(thread, 'cgroup.type'), 'threaded');
      writeFileSync(join(path, 'cgroup.subtree_control'), '+cpu');
      writeFileSync(join(path, 'cgroup.procs'), `${pid}`);
    }
    writeFileSync(join(thread, this.isV1 ? 'tasks' : 'cgroup.threads'), `${pid}`);
  }

  /** Allows this part of a core, at least 0.1, in each period of 10 ms. */
  limit(cores: number): void {
    const quota = Math.round(cores * PERIOD_US);
    if (this.isV1) writeFileSync(join(this.thread, V1_QUOTA), `${quota}`);
    else writeFileSync(join(this.thread, 'cpu.max'), `${quota} ${PERIOD_US}`);
  }

  /** Removes the group. Call it after its process has exited. */
  remove(): void {
    try {
      rmdirSync(this.thread);
      rmdirSync(this.path);
    } catch {
      // The kernel may still count a process that has just exited. An empty group costs nothing.
    }
  }
}

/**
 * Returns the nearest group around this process whose children can be limited. In version 2, a
 * group that has processes does not pass its controllers on.
 */
function parentHere(): string {
  const groups = readFileSync('/proc/self/cgroup', 'utf8');
  const inV1 = /^\d+:(?:\w+,)*cpu(?:,\w+)*:(.*)/m.exec(groups)?.[1];
  const own = inV1 === undefined ? (/^0::(.*)/m.exec(groups)?.[1] ?? '') : `cpu${inV1}`;
  for (let path = join(ROOT, own); path.startsWith(ROOT); path = dirname(path)) {
    const offered = join(path, 'cgroup.subtree_control');
    if (existsSync(join(path, V1_QUOTA))) return path;
    if (existsSync(offered) && /\bcpu\b/.test(readFileSync(offered, 'utf8'))) return path;
  }
  throw new Error('no control group offers the controller cpu');
}
