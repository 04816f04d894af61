import { type ChildProcess, fork, type Serializable } from 'node:child_process';
import { once } from 'node:events';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

type Answer<T> = { readonly answer: T } | { readonly problem: string };

/**
 * A process of its own for clients, with its own event loop. It carries out one task at a time, and
 * its program calls `serveTasks`. Tasks and answers are sent as JSON.
 */
export class ClientProcess<Task extends object> {
  private readonly child: ChildProcess;

  /** `nodeOptions`: options of Node.js. */
  constructor(program: URL, nodeOptions: readonly string[] = []) {
    this.child = fork(fileURLToPath(program), { execArgv: [...nodeOptions] });
  }

  get pid(): number {
    return this.child.pid ?? 0;
  }

  get alive(): boolean {
    return this.child.exitCode === null && this.child.signalCode === null;
  }

  /** Rejects if the task fails, or if the process ends before it answers. */
  async ask<T>(task: Task): Promise<T> {
    const answer = await new Promise<Answer<T>>((resolve) => {
      const gone = (): void => resolve({ problem: 'a client process ended' });
      this.child.once('exit', gone);
      this.child.once('message', (said) => {
        this.child.off('exit', gone);
        resolve(said as Answer<T>);
      });
      // A failure to send means that the process is about to end.
      if (this.alive) this.child.send(task as Serializable, () => undefined);
      else gone();
    });
    if ('problem' in answer) throw new Error(answer.problem);
    return answer.answer;
  }

  signal(signal: NodeJS.Signals): void {
    if (this.alive) this.child.kill(signal);
  }

  async kill(): Promise<void> {
    if (!this.alive) return;
    this.child.kill('SIGKILL');
    await once(this.child, 'exit');
  }
}

/** Answers the tasks of the parent process. Ends this process when the parent ends. */
export function serveTasks<Task extends object>(
  carryOut: (task: Task) => Promise<Serializable | null>,
): void {
  process.on('message', (task: Task) => {
    carryOut(task).then(
      (answer) => process.send?.({ answer }),
      (error: unknown) => process.send?.({ problem: String(error) }),
    );
  });
  process.on('disconnect', () => process.exit());
}

/** Returns a monotonic time that all processes of a machine share, ms. */
export function sharedMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}
