import { Spawned } from './spawned.js';

/** Runs `work` beside `count` processes that want all of the CPU. */
export async function besideBusyLoops<T>(count: number, work: () => Promise<T>): Promise<T> {
  // The loops also end if this process is killed.
  const loop = ['-c', 'while kill -0 $PPID; do :; done'];
  const loops = Array.from({ length: count }, () => new Spawned('sh', loop));
  try {
    return await work();
  } finally {
    await Promise.all(loops.map((one) => one.stop('SIGKILL')));
  }
}
