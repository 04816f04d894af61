import { createInterface, type Interface } from 'node:readline/promises';
import type { Readable } from 'node:stream';

import type { Command } from 'commander';

import type { Session, Surroundings } from '../client/session.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';
import { linesOf } from '../files/import-file.js';
import { keysIn } from '../client/keys.js';
import { escapeLine } from '../../runtime/escapes.js';
import { complete, type Completions } from './completer.js';
import { History, HISTORY_LINES, historyFile } from './history.js';
import { LineSurroundings, SharedConnection } from './line-surroundings.js';
import { wordsOf } from './words.js';

/** Lines of a terminal or a script. */
interface Lines extends AsyncIterable<string> {
  close(): void;
  prompt(): void;
  setPrompt(text: string): void;
}

/** Runs one command line; resolves to its exit code. */
export type RunLine = (argv: string[], surroundings: Surroundings) => Promise<number>;

/** Reads command lines until the end of standard input, and runs one after the other. */
export class Shell {
  private readonly connection: SharedConnection;
  private readonly isInteractive: boolean;
  private history: History | null = null;
  private running: LineSurroundings | null = null;

  constructor(
    private readonly program: Command,
    private readonly session: Session,
    private readonly runLine: RunLine,
  ) {
    const { surroundings } = session;
    this.connection = new SharedConnection(surroundings);
    this.isInteractive = (surroundings.stdin as { isTTY?: boolean }).isTTY === true;
  }

  /** Resolves to the exit code of the first line that failed; 0 on a terminal. */
  async run(keepsHistory: boolean): Promise<number> {
    if (this.isInteractive && keepsHistory) this.history = this.openHistory();
    const lines = this.openLines();
    const { interrupted } = this.session.surroundings;
    const close = (): void => lines.close();
    interrupted.addEventListener('abort', close);
    let first: number = Exit.Done;
    try {
      this.prompt(lines);
      for await (const line of lines) {
        if (/^\s*(?:exit|quit)\s*$/.test(line) || interrupted.aborted) break;
        const code = await this.take(line);
        if (first === Exit.Done) first = code;
        this.prompt(lines);
      }
    } finally {
      interrupted.removeEventListener('abort', close);
      lines.close();
      this.connection.close();
    }
    return this.isInteractive ? Exit.Done : first;
  }

  private prompt(lines: Lines): void {
    const { namespace } = this.session;
    lines.setPrompt(namespace === undefined ? 'kvs> ' : `kvs:${escapeLine(namespace)}> `);
    lines.prompt();
  }

  /**
   * Chooses the namespace of the following lines. It does so also if that does not exist, because
   * otherwise the rest of a script would write to the former one.
   */
  private async use([name, ...rest]: readonly string[]): Promise<void> {
    if (name === undefined || rest.length > 0) {
      throw CommandError.usage('`use` takes the name of one namespace', 'see `namespace list`');
    }
    this.program.setOptionValueWithSource('namespace', name, 'cli');
    await keysIn(await this.connection.connect(this.session.target), name);
  }

  private openHistory(): History | null {
    try {
      return History.open(historyFile());
    } catch (error) {
      this.session.output.note(`the command history is not saved: ${failureOf(error).message}`);
      return null;
    }
  }

  private keep(line: string): void {
    try {
      this.history?.add(line);
    } catch (error) {
      this.history = null;
      this.session.output.note(
        `the command history is no longer saved: ${failureOf(error).message}`,
      );
    }
  }

  private openLines(): Lines {
    const { stdin, stderr } = this.session.surroundings;
    if (!this.isInteractive) {
      return {
        close: () => void stdin.destroy(),
        prompt: () => undefined,
        setPrompt: () => undefined,
        [Symbol.asyncIterator]: () => textsOf(stdin),
      };
    }
    const lines = createInterface({
      input: stdin,
      // Only results go to standard output.
      output: stderr,
      terminal: stderr.isTTY === true,
      history: this.history?.lines.map(escapeLine) ?? [],
      historySize: HISTORY_LINES,
      removeHistoryDuplicates: true,
      completer: (line: string) => this.complete(line),
    });
    lines.on('SIGINT', () => this.interrupt(lines));
    // Ctrl-D leaves the cursor behind the prompt.
    lines.on('close', () => stderr.write('\n'));
    return lines;
  }

  private complete(line: string): Completions | Promise<Completions> {
    // Another connection would close that of the running command.
    if (this.running !== null) return [[], line];
    return complete(
      this.program,
      line,
      () => this.connection.connect(this.session.target),
      this.session.namespace,
    );
  }

  /** Ctrl-C cancels the running command, or clears the line. */
  private interrupt(lines: Interface): void {
    if (this.running !== null) {
      this.running.interrupt.abort();
      return;
    }
    this.session.surroundings.stderr.write('^C\n');
    lines.write(null, { ctrl: true, name: 'e' });
    lines.write(null, { ctrl: true, name: 'u' });
    lines.prompt();
  }

  private async take(line: string): Promise<number> {
    if (/^\s*(?:#|$)/.test(line)) return Exit.Done;
    this.keep(line);
    let words: string[];
    try {
      words = wordsOf(line);
      // Examples in the help begin with the name of the program.
      if (words[0] === this.program.name()) words.shift();
      if (words[0]?.toLowerCase() === 'use') {
        await this.use(words.slice(1));
        return Exit.Done;
      }
    } catch (error) {
      const failure = failureOf(error);
      this.session.output.fail(failure);
      return failure.exitCode;
    }
    const running = new LineSurroundings(this.session.surroundings, this.connection);
    this.running = running;
    const code = await this.runLine(words, running.surroundings);
    this.running = null;
    await running.end();
    // Otherwise the operations of the command would continue in the background.
    if (running.interrupt.signal.aborted) this.connection.close();
    return code;
  }
}

/** Yields the lines of a script. A carriage return within one belongs to it. */
async function* textsOf(stdin: Readable): AsyncGenerator<string> {
  try {
    for await (const line of linesOf(stdin.setEncoding('utf8'))) yield line.replace(/\r$/, '');
  } catch (error) {
    // The input is closed after Ctrl-C.
    if ((error as NodeJS.ErrnoException).code !== 'ERR_STREAM_PREMATURE_CLOSE') throw error;
  }
}
