import { posix } from 'node:path';

import { readSystemFile } from '../runtime/system-files.js';

const ROOT = '/sys/fs/cgroup';

/**
 * Returns the CPU limit of this process in cores, or Infinity: the lowest quota of its cgroup
 * and the groups above it (cgroups(7), versions 1 and 2). `read` returns '' for a missing file.
 */
export function cpuLimit(read: (path: string) => string = readSystemFile): number {
  const groups = read('/proc/self/cgroup');
  const first = /^\d+:(?:\w+,)*cpu(?:,\w+)*:(\/.*)$/m.exec(groups)?.[1];
  let cores = Infinity;
  // A container may see its own group at the root, although its path is that of the host.
  for (let path = first ?? /^0::(\/.*)$/m.exec(groups)?.[1] ?? '/'; ; path = posix.dirname(path)) {
    const [quota, period] =
      first === undefined
        ? read(posix.join(ROOT, path, 'cpu.max')).split(' ')
        : ['quota', 'period'].map((one) =>
            read(posix.join(ROOT, 'cpu', path, `cpu.cfs_${one}_us`)),
          );
    if (Number(quota) > 0) cores = Math.min(cores, Number(quota) / Number(period));
    if (path === '/') return cores;
  }
}
