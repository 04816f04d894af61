import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

const ROOT = '/sys/fs/cgroup';

/** File names of the two versions of control groups. */
interface Layout {
  readonly parent: string;
  readonly limit: string;
  /** Limit of memory and swap together, or of swap alone. Missing in some kernels. */
  readonly swap: { readonly file: string; readonly value: (bytes: number) => string };
}

/**
 * A control group with a hard memory limit, for one process. It includes the file system cache,
 * which the kernel shrinks near the limit.
 */
export class MemoryCell {
  private constructor(private readonly path: string) {}

  /** `name` must be unique in this process. Returns null without permission to make a group. */
  static make(limitBytes: number, name: string): MemoryCell | null {
    const layout = layoutHere();
    if (layout === null) return null;
    const path = join(layout.parent, `kvs-${process.pid}-${name}`);
    try {
      mkdirSync(path);
    } catch {
      return null;
    }
    const cell = new MemoryCell(path);
    try {
      writeFileSync(join(path, layout.limit), String(limitBytes));
      const { file, value } = layout.swap;
      if (existsSync(join(path, file))) writeFileSync(join(path, file), value(limitBytes));
      return cell;
    } catch {
      cell.remove();
      return null;
    }
  }

  /** The command that runs another command inside of the group. */
  get prefix(): readonly string[] {
    return ['sh', '-c', 'echo $$ > "$0" && exec "$@"', join(this.path, 'cgroup.procs')];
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

function layoutHere(): Layout | null {
  const file = '/proc/self/cgroup';
  const lines = existsSync(file) ? readFileSync(file, 'utf8').trim().split('\n') : [];
  for (const line of lines) {
    const [, controllers = '', own = '/'] = /^\d+:([^:]*):(.*)$/.exec(line) ?? [];
    if (controllers.split(',').includes('memory')) {
      return {
        parent: join(ROOT, 'memory', own),
        limit: 'memory.limit_in_bytes',
        swap: { file: 'memory.memsw.limit_in_bytes', value: String },
      };
    }
    const parent = join(ROOT, own);
    const offered = join(parent, 'cgroup.subtree_control');
    if (controllers !== '' || !existsSync(offered)) continue;
    if (!readFileSync(offered, 'utf8').includes('memory')) continue;
    const swap = { file: 'memory.swap.max', value: () => '0' };
    return { parent, limit: 'memory.max', swap };
  }
  return null;
}
