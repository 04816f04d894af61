import process from 'node:process';
import { Readable, Writable } from 'node:stream';

import type { KvsClient } from '../../client/index.js';
import type { Surroundings, Target } from '../client/session.js';
import { CommandError } from '../exit-code.js';
import type { Terminal } from '../output.js';
import { unlessEnded } from '../client/run-program.js';

const LINE_END = 10;

/** Keeps one connection open from line to line. */
export class SharedConnection {
  private key = '';
  private client: Promise<KvsClient> | null = null;

  constructor(private readonly surroundings: Surroundings) {}

  /** Returns a client whose `close` does nothing. Other options replace the connection. */
  async connect(options: Target): Promise<KvsClient> {
    const key = JSON.stringify(options);
    if (this.key !== key) this.close();
    this.key = key;
    const connecting = (this.client ??= this.surroundings.connect(options));
    try {
      return withoutClose(await connecting);
    } catch (error) {
      if (this.client === connecting) this.client = null;
      throw error;
    }
  }

  close(): void {
    const { client } = this;
    this.client = null;
    // A connection that failed needs no closing.
    void client?.then((one) => one.close({ timeoutMs: 0 })).catch(() => undefined);
  }
}

/** Returns the client with a `close` that does nothing. */
export function withoutClose(client: KvsClient): KvsClient {
  return new Proxy(client, {
    get(target, name) {
      const member: unknown = name === 'close' ? () => undefined : Reflect.get(target, name);
      // The proxy lacks the private fields of the client.
      return typeof member === 'function' ? member.bind(target) : member;
    },
  });
}

/** The surroundings of one line. After `end`, its command prints nothing more. */
export class LineSurroundings {
  readonly interrupt = new AbortController();
  readonly surroundings: Surroundings;
  private readonly outputs: readonly LineOutput[];
  /**
   * A signal that was passed on to a program. It terminates the shell once the lock is released.
   */
  private ending: NodeJS.Signals | null = null;

  constructor(outer: Surroundings, connection: SharedConnection) {
    const stdout = new LineOutput(outer.stdout);
    const stderr = new LineOutput(outer.stderr);
    this.outputs = [stdout, stderr];
    this.surroundings = {
      ...outer,
      stdin: new Readable({ read: refuse }),
      stdout,
      stderr,
      interrupted: AbortSignal.any([outer.interrupted, this.interrupt.signal]),
      connect: (options) => connection.connect(options),
      runProgram: (argv, options) =>
        unlessEnded(
          () => outer.runProgram(argv, options),
          (name) => (this.ending = name),
        ),
    };
  }

  async end(): Promise<void> {
    await Promise.all(this.outputs.map((output) => output.finish()));
    if (this.ending !== null) process.kill(process.pid, this.ending);
  }
}

/** Standard input of commands: the shell reads its lines from the real one. */
function refuse(this: Readable): void {
  const hint = 'write the value in the line, or use the command outside of the shell';
  this.destroy(
    CommandError.usage(
      'a value cannot be read from standard input, because the shell reads its commands there',
      hint,
    ),
  );
}

/** Passes output on until the command of the line has finished or was interrupted. */
class LineOutput extends Writable {
  readonly isTTY: boolean;
  private isFinished = false;
  private lastByte = LINE_END;

  constructor(private readonly target: Terminal) {
    super();
    this.isTTY = target.isTTY === true;
  }

  override _write(chunk: Uint8Array, _encoding: string, done: () => void): void {
    this.lastByte = chunk.at(-1) ?? this.lastByte;
    if (this.isFinished || this.target.write(chunk)) done();
    else this.target.once('drain', done);
  }

  /** Ends the last line, such as that of a value. Resolves when everything has been passed on. */
  async finish(): Promise<void> {
    await new Promise((resolve) => this.write('', resolve));
    if (this.lastByte !== LINE_END) await new Promise((resolve) => this.write('\n', resolve));
    this.isFinished = true;
  }
}
