import { execFileSync } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import type { Place } from './local-cluster.js';

const SOURCE = `
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

ssize_t pread64(int fd, void *to, size_t bytes, off_t at) {
  char link[32], path[1024] = "";
  sprintf(link, "/proc/self/fd/%d", fd);
  if (access(SWITCH, F_OK) == 0 && readlink(link, path, sizeof path - 1) > 0) {
    if (strstr(path, "/values/") || strstr(path, ".ldb")) usleep(1000);
  }
  return syscall(SYS_pread64, fd, to, bytes, at);
}

ssize_t pread(int fd, void *to, size_t bytes, off_t at) { return pread64(fd, to, bytes, at); }
`;

/**
 * Delays each read of a table or a value file by 1 ms, like a network disk without a page cache.
 * Needs Linux and `cc`.
 */
export class SlowDisk {
  private readonly library: string;
  private readonly switchFile: string;

  constructor(directory: string) {
    this.library = join(directory, 'slow-disk.so');
    this.switchFile = join(directory, 'slow-disk.on');
    const define = `-DSWITCH=${JSON.stringify(this.switchFile)}`;
    execFileSync('cc', ['-shared', '-fPIC', define, '-xc', '-', '-o', this.library], {
      input: SOURCE,
    });
  }

  /** For `LocalClusterOptions`. */
  readonly place = (): Place => ({
    prefix: ['env', `LD_PRELOAD=${this.library}`],
    host: '127.0.0.1',
  });

  setDelayed(isDelayed: boolean): void {
    if (isDelayed) writeFileSync(this.switchFile, '');
    else rmSync(this.switchFile, { force: true });
  }
}
