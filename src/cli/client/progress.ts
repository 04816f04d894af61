import { escapeLine } from '../../runtime/escapes.js';
import type { Terminal } from '../output.js';

const REDRAW_MS = 100;
const LINE_MS = 2000;

/** Removes a progress line that may be on the terminal. */
export function clearProgress(stderr: Terminal): void {
  if (stderr.isTTY === true) stderr.write('\r\u001b[K');
}

/** Progress of a long task (U2): a redrawn line on a terminal, otherwise occasional lines. */
export class Progress {
  private shownMs = performance.now();
  private drawn = false;

  constructor(
    private readonly stderr: Terminal,
    private readonly label: string,
  ) {}

  /** Cheap to call often, because `text` is called only when it is shown. */
  update(text: () => string): void {
    const now = performance.now();
    const terminal = this.stderr.isTTY === true;
    if (now - this.shownMs < (terminal ? REDRAW_MS : LINE_MS)) return;
    this.shownMs = now;
    this.drawn = terminal;
    const line = escapeLine(`${this.label} ${text()}`);
    this.stderr.write(terminal ? `\r${line}\u001b[K` : `${line}\n`);
  }

  /** Removes the line. */
  end(): void {
    if (this.drawn) clearProgress(this.stderr);
    this.drawn = false;
  }
}
