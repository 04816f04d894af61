import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import process from 'node:process';

const ROOT = '/sys/fs/cgroup';
const V1_QUOTA = 'cpu.cfs_quota_us';

/** A control group, of version 1 or 2, that limits CPU time as a container does. */
export class CpuCell {
  private readonly path: string;

  /** Has no limit at first. `name` must be unique in this process. Throws without permission. */
  constructor(name: string) {
    try {
      this.path = join(parentHere(), `kvs-${process.pid}-${name}`);
      mkdirSync(this.path);
    } catch (error) {
      const advice = `CPU limits need Linux and the right to write to ${ROOT}; run as root`;
      throw new Error(`${advice} (${(error as Error).message})`, { cause: error });
    }
  }

  /** The command that runs another command inside of the group. */
  get prefix(): readonly string[] {
    return ['sh', '-c', 'echo $$ > "$0" && exec "$@"', join(this.path, 'cgroup.procs')];
  }

  /** Allows `cores` × `periodMs` of CPU time in each period. */
  limit(cores: number, periodMs: number): void {
    const [quota, period] = [Math.round(cores * periodMs * 1000), periodMs * 1000];
    const write = (file: string, text: string) => writeFileSync(join(this.path, file), text);
    if (existsSync(join(this.path, V1_QUOTA))) {
      // The former quota with the new period might exceed the limit of the parent.
      write(V1_QUOTA, '-1');
      write('cpu.cfs_period_us', `${period}`);
      write(V1_QUOTA, `${quota}`);
    } else write('cpu.max', `${quota} ${period}`);
  }

  /** Removes the group. Call it after its processes have ended. */
  remove(): void {
    try {
      rmdirSync(this.path);
    } catch {
      // The kernel may still count a process that has just ended. An empty group costs nothing.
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
