import { type ChildProcess, spawn } from 'node:child_process';

/** Reads lists of process ids until its input closes, and acts on the last one. */
const SCRIPT = `trap '' HUP INT QUIT TERM
while read line; do pids=$line; done
[ -z "$pids" ] || { kill -s KILL $pids; sleep 0.2; }
rm -rf -- "$1" || { sleep 2; rm -rf -- "$1"; }`;

/**
 * A shell that kills processes and removes their directory when this process exits, even by
 * SIGKILL. The processes cannot do that themselves, because they may be paused.
 */
export class Janitor {
  private readonly shell: ChildProcess;
  private readonly ended: Promise<unknown>;

  constructor(directory: string) {
    const shell = spawn('/bin/sh', ['-c', SCRIPT, 'kvs-janitor', directory], {
      stdio: ['pipe', 'ignore', 'ignore'],
      detached: true,
      cwd: '/',
      env: { PATH: `/usr/bin:/bin:${process.env['PATH'] ?? ''}` },
    });
    this.shell = shell;
    // A system without a shell still runs the processes.
    this.ended = new Promise((resolve) => shell.on('exit', resolve).on('error', resolve));
    shell.stdin?.on('error', () => undefined);
  }

  /** Replaces the list. Call it after each exit, too, because process ids are reused. */
  watch(pids: readonly number[]): void {
    this.shell.stdin?.write(`${pids.join(' ')}\n`);
  }

  /** Stops the shell without any cleanup. */
  async close(): Promise<void> {
    this.shell.kill('SIGKILL');
    await this.ended;
  }
}
